//! `ottla mirror check` and `ottla mirror start`.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::future::join_all;
use ottla_client::{ConfigChange, ConfigResource};
use ottla_metadata::config::mirrors as keys;
use ottla_operations::mirror::{Control, select};
use ottla_reports::format::{self, counted};
use ottla_reports::mirrors::{Mirror, Status};
use ottla_reports::report::{MirrorSelection, SourceCheck, SourceReply, SourceTask};
use tokio::time::{Instant, sleep};

use super::{print_lines, status};
use crate::cli::{SelectionOptions, StartOptions};
use crate::commands::output::{align_right, bytes, print, print_json, print_table, table};
use crate::commands::terminal::printable;

/// Maximum time to wait for the first topics.
const START_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn check(
    control: &Control<'_>,
    options: &SelectionOptions,
    is_json: bool,
) -> anyhow::Result<bool> {
    let report = examine(control, selection(control.find().await?.as_ref(), options)).await?;
    if is_json {
        print_json(&serde_json::to_value(&report)?)?
    } else {
        print_check(&report)?
    }
    Ok(report.problems.is_empty())
}

/// Returns the selection of `mirror`, or the default one, with the changes of `options`.
fn selection(mirror: Option<&Mirror>, options: &SelectionOptions) -> MirrorSelection {
    let all = || ".*".to_owned();
    let known = mirror.map_or_else(
        || MirrorSelection { topics: all(), groups: all(), ..Default::default() },
        |mirror| mirror.selection.clone(),
    );
    MirrorSelection {
        topics: options.topic.clone().unwrap_or(known.topics),
        excluded_topics: options.exclude.clone().unwrap_or(known.excluded_topics),
        promoted_topics: known.promoted_topics,
        groups: options.group.clone().unwrap_or(known.groups),
        has_acls: options.acls.unwrap_or(known.has_acls),
    }
}

/// Errors: some broker cannot reach the source.
async fn examine(control: &Control<'_>, selection: MirrorSelection) -> anyhow::Result<SourceCheck> {
    // Users often write a glob or a list, such as `orders*` or `a,b`, in place of a regular expression.
    let pattern = selection.topics.as_bytes();
    let is_glob = |at: usize| pattern[at] == b'*' && (at == 0 || !b".)]".contains(&pattern[at - 1]));
    if (0..pattern.len()).any(is_glob) || (pattern.contains(&b',') && !pattern.contains(&b'{')) {
        eprintln!(
            "note: --topic is a regular expression for whole names, such as '.*' or 'orders-.*|payments'"
        );
    }

    let brokers = control.cluster.brokers().await?;
    let results = join_all(brokers.iter().map(|node| control.ask(*node, SourceTask::Reach))).await;
    let errors = brokers
        .iter()
        .zip(results)
        .filter_map(|(node, result)| Some(format!("\n  broker {node}: {:#}", result.err()?)));
    let errors: String = errors.collect();
    ensure!(errors.is_empty(), "cannot use the source of the mirror {}{errors}", control.name);

    match control.ask(control.broker(None).await?, SourceTask::Check(selection)).await? {
        SourceReply::Checked(report) => Ok(report),
        reply => bail!("unexpected reply {reply:?}"),
    }
}

fn print_check(report: &SourceCheck) -> std::io::Result<()> {
    let SourceCheck { cluster_id, topics, .. } = report;
    print(&format!("reached the cluster {cluster_id}, with {}\n", counted(report.broker_count, "broker")))?;

    let mut rows = table(&["TOPIC", "PARTITIONS", "RECORDS", "SIZE", "CLEANUP"]);
    let unknown = || "?".to_owned();
    for topic in topics {
        rows.add_row([
            topic.name.clone(),
            topic.partition_count.to_string(),
            topic.record_count.map_or_else(unknown, format::count),
            topic.size_bytes.map_or_else(unknown, bytes),
            topic.cleanup_policy.clone().unwrap_or_else(unknown),
        ]);
    }
    align_right(&mut rows, &[1, 2, 3]);
    if !topics.is_empty() {
        print_table(&rows)?;
    }

    let size = topics.iter().try_fold(0u64, |sum, topic| Some(sum.saturating_add(topic.size_bytes?)));
    let size = size.map_or("sizes need the operation Describe on the source cluster".to_owned(), |size| {
        format!("{} for each replica", bytes(size))
    });
    print(&format!(
        "{} and {} match; {size}\n",
        counted(topics.len(), "topic"),
        counted(report.group_count, "group")
    ))?;
    print_lines("note: ", &report.notes)?;
    print_lines("problem: ", &report.problems)
}

pub(super) async fn start(
    control: &Control<'_>,
    options: &StartOptions,
    is_json: bool,
) -> anyhow::Result<bool> {
    let name = control.name;
    let known = control.find().await?;
    let is_new = known.as_ref().is_none_or(|mirror| mirror.selection.topics.is_empty());
    ensure!(
        options.selection.topic.as_ref().map_or(!is_new, |pattern| !pattern.is_empty()),
        "--topic must select the topics; --topic '.*' selects all\n  `ottla mirror check {name}` lists them."
    );

    let changes = changes(known.as_ref(), options)?;
    let group = ConfigResource::Group(keys::group_id(name));
    control.cluster.admin().validate_configs(&group, &changes).await.context("cannot start the mirror")?;
    // Examine the source only if the selection changes, because the throttle of a mirror must be changeable
    // while its source is unreachable.
    let SelectionOptions { topic, exclude, group, acls } = &options.selection;
    let is_reselected = topic.is_some() || exclude.is_some() || group.is_some() || acls.is_some();
    let mut expected = Vec::new();
    if is_reselected {
        let report = examine(control, selection(known.as_ref(), &options.selection)).await?;
        if options.mode.is_dry_run && !is_json {
            print_check(&report)?;
        }

        // The operator of a running mirror has made this choice already.
        let expects_acls = acls.unwrap_or(is_new);
        ensure!(
            !(report.exposes_records && expects_acls),
            "the source has ACLs, but this cluster has no authorizer, so every client could read the copies\n  \
             Turn on authorization here, or add --acls=false."
        );

        if !options.mode.is_dry_run {
            for note in &report.notes {
                eprintln!("note: {}", printable(note));
            }
            for problem in &report.problems {
                eprintln!("warning: {}", printable(problem));
            }
        }
        expected = report.topics;
    }

    if options.mode.is_dry_run {
        options.mode.finish();
        return Ok(true);
    }

    control.configure(&changes).await?;

    // Wait until the mirror has the expected topics or reports a problem, so that the printed status is
    // useful.
    let deadline = Instant::now() + START_TIMEOUT;
    let mirror = loop {
        sleep(Duration::from_millis(200)).await;
        let is_settled = |mirror: &Mirror| {
            let has_problem = mirror.sync.as_ref().is_some_and(|sync| !sync.problems.is_empty());
            let has_all = expected
                .iter()
                .all(|topic| mirror.topics.binary_search_by(|own| own.name.cmp(&topic.name)).is_ok());
            let is_complete = !is_reselected || mirror.sync.as_ref().is_some_and(|sync| sync.is_complete);
            ((has_all && is_complete) || has_problem)
                && mirror.topics.iter().all(|topic| topic.status != Status::Unknown)
        };
        match control.find().await? {
            Some(mirror) if is_settled(&mirror) || Instant::now() >= deadline => break mirror,
            None if Instant::now() >= deadline => bail!("the brokers do not report the mirror {name} yet"),
            _ => {}
        }
    };

    print_leftovers(&mirror, options);
    if is_json {
        print_json(&serde_json::to_value(&mirror)?)?;
    } else {
        status::print_mirror(&mirror, false)?;
    }
    Ok(true)
}

/// Names the changes that apply only to later topics.
fn print_leftovers(mirror: &Mirror, options: &StartOptions) {
    if let Some(pattern) =
        options.selection.exclude.as_deref().filter(|pattern| select(mirror, Some(pattern)).is_ok())
    {
        let name = &mirror.name;
        eprintln!(
            "note: existing copies are still mirrored; `ottla mirror delete {name} --topic '{pattern}'` deletes them"
        );
    }
    for config in options
        .configs
        .iter()
        .filter(|config| config.value.is_empty() && !keys::FOLLOWED_KEYS.contains(&&*config.key))
    {
        eprintln!(
            "note: existing copies keep {0}; `ottla topic alter TOPIC --delete {0}` removes it",
            config.key
        );
    }
}

fn changes(known: Option<&Mirror>, options: &StartOptions) -> anyhow::Result<Vec<ConfigChange>> {
    let mut configs = known.map(|mirror| mirror.topic_configs.clone()).unwrap_or_default();
    for config in &options.configs {
        ensure!(!config.value.contains(';'), "the value of {} must not contain `;`", config.key);
        configs.insert(config.key.clone(), config.value.clone());
    }

    let configs =
        configs.iter().filter(|(_, value)| !value.is_empty()).map(|(key, value)| format!("{key}={value}"));
    let SelectionOptions { topic, exclude, group, acls } = &options.selection;
    let values = [
        (keys::TOPICS, topic.clone()),
        (keys::EXCLUDED_TOPICS, exclude.clone()),
        (keys::GROUPS, group.clone()),
        (keys::ACLS, acls.map(|has_acls| has_acls.to_string())),
        (keys::BYTES_PER_SECOND, options.throttle.map(|rate| rate.0.to_string())),
        (keys::REPLICATION_FACTOR, options.replication_factor.map(|factor| factor.to_string())),
        (keys::TOPIC_CONFIGS, Some(configs.collect::<Vec<_>>().join(";"))),
    ];
    Ok(values.into_iter().filter_map(|(key, value)| Some(ConfigChange::set(key, value?))).collect())
}
