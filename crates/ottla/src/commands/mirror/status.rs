//! `ottla mirror status`.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_reports::Cluster;
use ottla_reports::format::{self, counted, list_partitions};
use ottla_reports::mirrors::{Mirror, Status};
use tokio::time::{Instant, sleep};

use super::print_lines;
use crate::commands::explain::print_notice;
use crate::commands::output::{align_right, bytes, print, print_json, print_table, table};
use crate::commands::terminal::printable;

/// Time between two checks of a mirror that is awaited, and between two lines about it.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const NOTICE_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of problems that are printed for one mirror.
const PROBLEMS_MAX: usize = 20;

/// Prints the mirror `name`, or all mirrors. Returns `false` if the wait has failed, a synchronization has an
/// obstacle, or a topic is hidden from the user, stalled or in a worse state.
pub(super) async fn run(
    cluster: &Cluster,
    name: Option<&str>,
    has_partitions: bool,
    wait: Option<Duration>,
    is_json: bool,
) -> anyhow::Result<bool> {
    let is_caught_up = match name.zip(wait) {
        Some((name, wait)) => await_copy(cluster, name, wait).await?,
        None => true,
    };

    let mut all = ottla_operations::mirror::load(cluster).await?;
    if let Some(name) = name {
        all.mirrors = vec![super::load(cluster, name).await?];
    }

    if is_json {
        print_json(&serde_json::to_value(&all)?)?;
    } else {
        all.mirrors.iter().try_for_each(|mirror| print_mirror(mirror, has_partitions))?;
        for broker in &all.unavailable {
            eprintln!("warning: broker {} did not report: {}", broker.node, broker.reason);
        }
        if all.mirrors.is_empty() {
            eprintln!("note: there is no mirror; `ottla mirror start --help` shows how to start one");
        }
    }

    let is_synchronized =
        all.mirrors.iter().filter_map(|mirror| mirror.sync.as_ref()).all(|sync| sync.obstacle_count == 0);
    let has_hidden_topics = all.mirrors.iter().any(|mirror| mirror.has_hidden_topics);
    Ok(is_caught_up
        && is_synchronized
        && !has_hidden_topics
        && all.mirrors.iter().flat_map(|mirror| &mirror.topics).all(|topic| topic.status > Status::Stalled))
}

/// Waits until every partition has the records that the source had when it first responded after this call.
async fn await_copy(cluster: &Cluster, name: &str, wait: Duration) -> anyhow::Result<bool> {
    let started = Instant::now();
    let mut targets = BTreeMap::new();
    let mut notice_at = started + NOTICE_INTERVAL;
    loop {
        // The brokers report a few times a second, and their long polls take up to half a second.
        sleep(if targets.is_empty() { 4 * POLL_INTERVAL } else { POLL_INTERVAL }).await;
        let mirror = super::load(cluster, name).await?;

        // The target of a partition is the first end of the source that is seen. It stays fixed, so that the
        // wait ends even while producers go on writing.
        let mut is_done =
            mirror.sync.as_ref().is_some_and(|sync| sync.is_complete && sync.obstacle_count == 0);
        for topic in &mirror.topics {
            is_done &= topic.status == Status::Mirroring;
            for partition in &topic.partitions {
                let key = (partition.topic.clone(), partition.partition);
                let target = partition.source_end.map(|end| *targets.entry(key).or_insert(end));
                is_done &= target.is_some() && partition.committed_end >= target;
            }
        }

        let obstacle =
            mirror.sync.as_ref().and_then(|sync| sync.problems.iter().take(sync.obstacle_count).next());
        if is_done
            || started.elapsed() >= wait
            || mirror.topics.iter().any(|topic| topic.status == Status::Failed)
        {
            if !is_done {
                let cause = obstacle.map(|obstacle| format!(": {}", printable(obstacle))).unwrap_or_default();
                eprintln!("error: the mirror {name} has not caught up{cause}");
            }
            return Ok(is_done);
        }

        if notice_at <= Instant::now() {
            notice_at += NOTICE_INTERVAL;
            let lag = mirror.topics.iter().filter_map(|topic| topic.lag).fold(0, u64::saturating_add);
            match obstacle {
                _ if lag > 0 => print_notice(&format!("the copy lacks {}", format::plural(lag, "record"))),
                Some(obstacle) => print_notice(&printable(obstacle)),
                None => print_notice("not all topics and groups are synchronized yet"),
            }
        }
    }
}

pub(super) fn print_mirror(mirror: &Mirror, has_partitions: bool) -> std::io::Result<()> {
    let mut settings = vec![format!("topics `{}`", mirror.selection.topics)];
    if !mirror.selection.excluded_topics.is_empty() {
        settings.push(format!("except `{}`", mirror.selection.excluded_topics));
    }
    if !mirror.selection.promoted_topics.is_empty() {
        settings.push(format!("promoted `{}`", mirror.selection.promoted_topics));
    }
    settings.extend(mirror.bytes_per_second.map(|rate| format!("at most {}/s per broker", bytes(rate))));
    settings.extend(mirror.topic_configs.iter().map(|(key, value)| format!("{key}={value}")));
    print(&format!("mirror {}: {}\n", mirror.name, settings.join(", ")))?;

    let unknown = || "?".to_owned();
    let lags = |lag: Option<u64>, seconds: Option<f64>| {
        [
            lag.map_or_else(unknown, format::count),
            seconds.map_or_else(unknown, |seconds| format::duration(seconds.round())),
        ]
    };
    let mut rows = if has_partitions {
        table(&["TOPIC", "PARTITION", "END", "SOURCE END", "LAG", "BEHIND"])
    } else {
        table(&["TOPIC", "STATE", "PARTITIONS", "LAG", "BEHIND"])
    };
    for topic in &mirror.topics {
        if has_partitions {
            for partition in &topic.partitions {
                let ends = [partition.committed_end, partition.source_end]
                    .map(|end| end.map_or_else(unknown, |end| end.to_string()));
                let cells = [topic.name.clone(), partition.partition.to_string()].into_iter().chain(ends);
                rows.add_row(cells.chain(lags(partition.lag(), partition.lag_seconds)));
            }
        } else {
            let cells =
                [topic.name.clone(), topic.status.name().to_owned(), topic.partition_count.to_string()];
            rows.add_row(cells.into_iter().chain(lags(topic.lag, topic.lag_seconds)));
        }
    }

    align_right(&mut rows, if has_partitions { &[1, 2, 3, 4, 5] } else { &[2, 3, 4] });
    if !mirror.topics.is_empty() {
        print_table(&rows)?;
    }

    if let Some(sync) = &mirror.sync {
        let mut counts = vec![format!("the offsets of {}", counted(sync.group_count, "group"))];
        counts.extend(sync.acl_count.map(|count| counted(count, "ACL")));
        counts.extend(sync.schema_count.map(|count| counted(count, "schema version")));
        let age = sync.synced_at.map(|at| format::duration(((format::now() - at).max(0) / 1_000) as f64));
        let lines = age.map(|age| {
            if sync.problems.is_empty() {
                format!("synchronized {age} ago: {}", counts.join(", "))
            } else {
                format!("offsets were last synchronized {age} ago")
            }
        });
        print_lines("", lines.as_slice())?;
        if !sync.local_groups.is_empty() {
            print(&format!(
                "groups that consume here, and keep their own offsets: {}\n",
                sync.local_groups.join(", ")
            ))?;
        }
    }

    print_lines("note: ", &cleanup_holds(mirror))?;
    print_lines("problem: ", &problems(mirror))?;
    let remedies = mirror.topics.iter().filter_map(|topic| topic.remedy(&mirror.name));
    print_lines("remedy: ", &remedies.take(3).collect::<Vec<_>>())
}

/// Returns one line for each reason why copies delete nothing.
fn cleanup_holds(mirror: &Mirror) -> Vec<String> {
    let mut by_reason = BTreeMap::<_, Vec<_>>::new();
    for topic in &mirror.topics {
        if let Some(reason) = &topic.cleanup_hold {
            by_reason.entry(reason).or_default().push(topic.name.clone());
        }
    }

    let lines = by_reason.iter().map(|(reason, names)| {
        format!("retention and compaction are on hold, because {reason}; topics: {}", list_partitions(names))
    });
    lines.take(PROBLEMS_MAX).collect()
}

/// Returns one line for each problem of `mirror`. Partitions with the same problem share a line.
fn problems(mirror: &Mirror) -> Vec<String> {
    let mut by_reason = BTreeMap::<_, Vec<_>>::new();
    for topic in &mirror.topics {
        for (reason, indexes) in topic.problems() {
            by_reason
                .entry(reason)
                .or_default()
                .extend(indexes.iter().map(|index| format!("{}-{index}", topic.name)));
        }
    }

    // An error in the mirror's file is listed for its broker, so omit the partitions' reasons that quote it.
    // The first 100 bytes of the error are enough for a match.
    let of_files = mirror.definition_errors.values().collect_set();
    by_reason.retain(|reason, _| {
        !of_files.iter().any(|error| reason.contains(&error[..error.floor_char_boundary(100)]))
    });

    let of_partitions = by_reason.iter().map(|(reason, names)| match &names[..] {
        [name] => format!("{name}: {reason}"),
        names => format!("{reason}; partitions: {}", list_partitions(names)),
    });
    let of_brokers = mirror.definition_errors.iter().map(|(node, error)| format!("broker {node}: {error}"));
    let of_sync = mirror.sync.iter().flat_map(|sync| sync.problems.iter().cloned());
    let of_rights = mirror.hidden_topics_problem().into_iter();
    of_rights.chain(of_brokers).chain(of_partitions.take(PROBLEMS_MAX)).chain(of_sync).collect()
}
