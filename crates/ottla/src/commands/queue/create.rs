//! `ottla queue create`. Every step is harmless when it is repeated, so a second run completes a failed one.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use ottla_client::{
    Admin, AutoCreate, Client, ConfigChange, ConfigResource, Error, IsolationLevel, OffsetSpec,
    TopicPartition, UpgradeType,
};
use ottla_metadata::config::followed::LINK_SCOPE;
use ottla_metadata::config::queues::{
    BACKOFF_MODE, DELAY_DEFAULT_MS, DELAY_MAX_MS, QUEUE_JOBS, SHARE_EXPIRED, SHARE_ORDERING,
};
use ottla_metadata::config::{DEAD_LETTER_COPY, DEAD_LETTER_TOPIC};
use ottla_metadata::features::SHARE_VERSION;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_reports::queues::{broker_configs, dead_letter_prefix, readers_by_topic};
use serde_json::json;

use super::topics::{self, TopicPlan};
use crate::cli::{Confirmation, QueueCreateOptions, Span};
use crate::commands::cluster::features::add_remedy;
use crate::commands::output::print_json;
use crate::commands::terminal;

/// The level of `share.version` that has dead letters.
const SHARE_LEVEL: i16 = 2;
const DELIVERY_LIMIT: &str = "share.delivery.count.limit";
const DELIVERY_LIMIT_MAX: &str = "group.share.max.delivery.count.limit";
const OFFSET_RESET: &str = "share.auto.offset.reset";
/// The configs that a group gets unless it has its own values.
const GROUP_DEFAULTS: [(&str, &str); 4] = [
    (OFFSET_RESET, "earliest"),
    ("share.isolation.level", "read_committed"),
    (DEAD_LETTER_COPY, "true"),
    (BACKOFF_MODE, "exponential"),
];
/// The `max.message.bytes` of a new dead-letter topic. A copy is larger than its record, and must fit without
/// compression.
const DEAD_LETTER_SIZE_MAX: usize = 16 << 20;
/// The default of `ottla.delay.max.ms`.
const DEFAULT_DELAY_MAX_MS: i64 = 7 * 86_400_000;
/// Maximum number of attempts to use a new topic that a broker does not know yet, and the time between them.
const ATTEMPTS_MAX: usize = 100;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Sets up the topics and the share group of a queue. Everything is planned and validated before the first
/// change.
pub(super) async fn run(client: &Client, options: &QueueCreateOptions, is_json: bool) -> anyhow::Result<()> {
    let admin = client.admin();
    let mode = options.confirmation.mode;
    let name = &options.name;
    let group = options.group.as_ref().unwrap_or(name);
    let resource = ConfigResource::Group(group.clone());

    check_group_type(&admin, group).await?;
    let own_configs = own_configs(&admin, &resource).await?;
    let dead_letter_topic = dead_letter_topic(client, options, &own_configs).await?;
    let delay_topic = options.delay.is_some().then(|| format!("{name}.later"));
    let mut plans = plan_topics(&admin, options, &dead_letter_topic, delay_topic.as_deref()).await?;
    let configs = group_configs(options, &dead_letter_topic, &own_configs);
    let changes: Vec<_> = configs.iter().map(|(key, value)| ConfigChange::set(*key, value)).collect();

    let is_new_queue = !own_configs.contains_key(DEAD_LETTER_TOPIC);
    if is_new_queue && options.group.is_none() {
        check_no_other_group(&admin, &plans[0], &plans[1]).await?;
    }
    let unlimited =
        if is_new_queue { lift_default_retention(&admin, options, &mut plans).await? } else { Vec::new() };

    topics::validate(&admin, &plans).await?;
    if let Err(error) = admin.validate_configs(&resource, &changes).await {
        return Err(explain_retry_limit(client, options.retries, error).await);
    }

    let is_upgraded = maybe_upgrade(&admin, options.confirmation).await?;
    if !mode.is_dry_run {
        // The group comes first. A worker that already waits for the topic would otherwise start at its end.
        admin.alter_configs(&resource, &changes).await?;
        topics::apply(&admin, &plans).await?;
        if own_configs.get(OFFSET_RESET).is_none_or(|reset| reset == "earliest") {
            start_group(client, group, name).await?;
        }
    }

    let created = topics::created(&plans);
    if is_json {
        print_json(&json!({
            "topic": name,
            "group": group,
            "dead_letter_topic": dead_letter_topic,
            "delay_topic": delay_topic,
            "group_configs": configs,
            "created": created,
            "unlimited": unlimited,
            "is_upgraded": is_upgraded,
        }))?;
    } else {
        let mut out = terminal::stdout();
        if is_upgraded {
            writeln!(out, "{} {SHARE_VERSION} to {SHARE_LEVEL}", mode.select("upgraded", "would upgrade"))?;
        }
        for topic in &created {
            writeln!(out, "{} topic {topic}", mode.select("created", "would create"))?;
        }

        for topic in &unlimited {
            writeln!(
                out,
                "{} the brokers' default retention for {topic}",
                mode.select("turned off", "would turn off")
            )?;
        }

        let reads = mode.select("reads", "would read");
        writeln!(out, "share group {group} {reads} {name}, with its dead letters in {dead_letter_topic}")?;
        for (key, value) in &configs {
            writeln!(out, "  {key} = {value}")?;
        }
        if let Some(source) = delay_topic {
            let appear = mode.select("appear", "would appear");
            writeln!(out, "the records of {source} {appear} in {name} when they are due")?;
        }

        if created.contains(&name.as_str()) && options.retention.is_none() {
            writeln!(out, "{name} keeps all jobs, also finished ones; --retention sets a limit")?;
        } else {
            writeln!(out, "any retention of {name} also deletes jobs that are not done")?;
        }
    }

    mode.finish();
    Ok(())
}

/// Adds the highest valid `--retries` to an error about that limit, if the user may describe the brokers.
async fn explain_retry_limit(client: &Client, retries: Option<u16>, error: Error) -> anyhow::Error {
    if !error.to_string().contains(DELIVERY_LIMIT) {
        return error.into();
    }

    let config = broker_configs(client).await.into_iter().find(|config| config.name == DELIVERY_LIMIT_MAX);
    match config.and_then(|config| config.value?.parse::<u32>().ok()?.checked_sub(1)) {
        Some(max) if retries.is_some_and(|retries| u32::from(retries) > max) => {
            anyhow!("{error}\n  Use --retries {max} or less, or raise {DELIVERY_LIMIT_MAX} on the brokers.")
        }
        _ => error.into(),
    }
}

async fn check_group_type(admin: &Admin, id: &str) -> anyhow::Result<()> {
    let groups = admin.list_groups().await?;
    if groups.iter().any(|group| group.id == id && !group.group_type.eq_ignore_ascii_case("share")) {
        bail!("group {id} exists, and is not a share group\n  Choose another id with --group.");
    }
    Ok(())
}

/// Checks that a run without `--group` adds no second group to the queue `jobs`. That group would have the
/// topic's name, and get all jobs again.
async fn check_no_other_group(admin: &Admin, jobs: &TopicPlan, dead: &TopicPlan) -> anyhow::Result<()> {
    let name = &jobs.name;
    if !jobs.exists {
        return Ok(());
    }

    let mut groups = admin.list_groups().await?;
    groups.retain(|group| group.group_type.eq_ignore_ascii_case("share"));
    let readers = readers_by_topic(admin, &groups).await?.remove(name.as_str()).unwrap_or_default();
    if readers.contains(name) {
        return Ok(());
    }

    // A group that is hidden from this user shows only by its dead-letter topic.
    let sign = match readers.first() {
        Some(other) => format!("the share group {} reads {name}", terminal::printable(other)),
        None if dead.exists => format!("{} exists, and may belong to a group that reads {name}", dead.name),
        None => return Ok(()),
    };
    bail!(
        "{sign}\n  To change that queue, name its group with --group. To add a second group, which gets all jobs \
         again, use --group {name}."
    )
}

/// Returns the configs that are set on the group itself.
async fn own_configs(admin: &Admin, group: &ConfigResource) -> Result<BTreeMap<String, String>, Error> {
    let own = admin.describe_configs(group).await?.into_iter().filter(|config| config.is_override());
    let values = own.filter_map(|config| Some((config.name, config.value?)));
    Ok(values.filter(|(_, value)| !value.is_empty()).collect_map())
}

/// Returns the name of the dead-letter topic: that of the option, else the group's current one, else the
/// queue's name after the prefix that the brokers require.
async fn dead_letter_topic(
    client: &Client,
    options: &QueueCreateOptions,
    own_configs: &BTreeMap<String, String>,
) -> anyhow::Result<String> {
    let prefix = dead_letter_prefix(client).await;
    let topic = match options.dead_letter_topic.as_ref().or(own_configs.get(DEAD_LETTER_TOPIC)) {
        Some(topic) => topic.clone(),
        None if prefix.is_empty() => format!("dlq.{}", options.name),
        None => format!("{prefix}{}", options.name),
    };

    ensure!(
        topic.starts_with(&prefix),
        "the name of a dead-letter topic must start with `{prefix}`, as in {prefix}{topic}"
    );
    ensure!(topic != options.name, "a queue cannot be its own dead-letter topic");
    Ok(topic)
}

/// Returns the plans of the topic for the jobs, the dead-letter topic and any delay topic, in this order.
async fn plan_topics(
    admin: &Admin,
    options: &QueueCreateOptions,
    dead_letter_topic: &str,
    delay_topic: Option<&str>,
) -> anyhow::Result<Vec<TopicPlan>> {
    let name = &options.name;
    let mut jobs = TopicPlan::find(admin, name).await?;
    let partitions = options.partitions.or(jobs.partitions);
    let replication_factor = options.replication_factor.or(jobs.replication_factor);
    if jobs.exists && (partitions != jobs.partitions || replication_factor != jobs.replication_factor) {
        bail!(
            "topic {name} exists with another number of partitions or replicas\n  Omit that option, or first \
             change the topic with `ottla topic alter {name}`."
        );
    }

    jobs.partitions = partitions;
    jobs.replication_factor = replication_factor;
    keep_records(&mut jobs);
    if let Some(Span(retention_ms)) = options.retention {
        jobs.set("retention.ms", &retention_ms.to_string());
    }

    // The controller keeps the retention of a queue's topic, which it otherwise recognizes by these names.
    let has_other_group = options.group.as_ref().is_some_and(|group| group != name);
    let has_other_dead_letters =
        options.dead_letter_topic.is_some() || !dead_letter_topic.ends_with(name.as_str());
    if has_other_group && has_other_dead_letters {
        jobs.set(QUEUE_JOBS, "true");
    }

    let mut dead = jobs.find_similar(admin, dead_letter_topic).await?;
    dead.set("errors.deadletterqueue.group.enable", "true");
    keep_records(&mut dead);
    dead.set_if_new("max.message.bytes", &DEAD_LETTER_SIZE_MAX.to_string());

    let Some(delay_topic) = delay_topic else { return Ok(vec![jobs, dead]) };
    let mut later = jobs.add_delay_topic(admin, delay_topic).await?;
    if let Some(Span(default_ms)) = options.delay.flatten() {
        later.set(DELAY_DEFAULT_MS, &default_ms.to_string());

        // The limit needs a margin, because a delay counts from a timestamp of the producer's clock.
        let max_ms = default_ms.saturating_mul(2);
        if max_ms > DEFAULT_DELAY_MAX_MS {
            later.set_if_new(DELAY_MAX_MS, &max_ms.to_string());
        }
    }
    Ok(vec![jobs, dead, later])
}

/// Turns off the broker's default cleanup for a new topic, because it would delete jobs that are not done.
fn keep_records(plan: &mut TopicPlan) {
    plan.set_if_new("cleanup.policy", "delete");
    plan.set_if_new("retention.ms", "-1");
    plan.set_if_new("retention.bytes", "-1");
}

/// Turns off the brokers' default retention for those of the queue's topics that exist, because it would
/// delete jobs and dead letters. A topic's own retention is a choice of its owner, and stays. Returns the
/// changed topics.
async fn lift_default_retention(
    admin: &Admin,
    options: &QueueCreateOptions,
    plans: &mut [TopicPlan],
) -> Result<Vec<String>, Error> {
    let mut changed = Vec::new();
    // A delay topic, which is the third, has no retention.
    for plan in plans.iter_mut().take(2) {
        let has_retention_option = plan.name == options.name && options.retention.is_some();
        let keys: &[&str] =
            if has_retention_option { &["retention.bytes"] } else { &["retention.bytes", "retention.ms"] };
        if plan.lift_default_limits(admin, keys).await? {
            changed.push(plan.name.clone());
        }
    }
    Ok(changed)
}

/// Returns the configs to set on the group: those that the options name, and the defaults that it lacks.
fn group_configs(
    options: &QueueCreateOptions,
    dead_letter_topic: &str,
    own_configs: &BTreeMap<String, String>,
) -> BTreeMap<&'static str, String> {
    let defaults = GROUP_DEFAULTS.into_iter().filter(|(key, _)| !own_configs.contains_key(*key));
    let mut values = defaults.map(|(key, value)| (key, value.to_owned())).collect_map();

    // A mirror can limit the group's dead-letter topic to some of its topics (`LINK_SCOPE`). Setting the
    // dead-letter topic again would extend it to all topics, so that happens only if the user names it.
    let has_scoped_link = own_configs.contains_key(DEAD_LETTER_TOPIC) && own_configs.contains_key(LINK_SCOPE);
    if options.dead_letter_topic.is_some() || !has_scoped_link {
        values.insert(DEAD_LETTER_TOPIC, dead_letter_topic.to_owned());
    }

    // The limit counts the first delivery too.
    if let Some(retries) = options.retries {
        values.insert(DELIVERY_LIMIT, (u32::from(retries) + 1).to_string());
    }
    match options.backoff {
        Some(Span(0)) => {
            values.insert(BACKOFF_MODE, "off".to_owned());
        }
        Some(Span(first_ms)) => {
            values.insert(BACKOFF_MODE, "exponential".to_owned());
            values.insert("share.release.backoff.ms", first_ms.to_string());
        }
        None => {}
    }
    if options.is_ordered {
        values.insert(SHARE_ORDERING, "key".to_owned());
    }
    if let Some(action) = &options.expired {
        values.insert(SHARE_EXPIRED, action.clone());
    }

    values
}

/// Raises `share.version` if it has no dead letters. Returns `true` in that case, also in a dry run.
///
/// Errors: the user has not agreed. Unlike for other confirmations, a script needs `--yes` too, because the
/// command's name does not suggest a change of the whole cluster.
async fn maybe_upgrade(admin: &Admin, confirmation: Confirmation) -> anyhow::Result<bool> {
    let features = admin.describe_features().await?;
    if features.iter().any(|feature| feature.name == SHARE_VERSION && feature.level >= SHARE_LEVEL) {
        return Ok(false);
    }

    let levels = [(SHARE_VERSION, SHARE_LEVEL)];
    let need = format!(
        "{SHARE_VERSION} {SHARE_LEVEL}, with which Kafka 4.3 cannot join this cluster or take it over"
    );
    let explain =
        |error| add_remedy(error, UpgradeType::Upgrade).context(format!("dead letters need {need}"));
    admin.validate_features(&levels, UpgradeType::Upgrade).await.map_err(explain)?;
    if confirmation.mode.is_dry_run {
        return Ok(true);
    }

    ensure!(
        confirmation.is_confirmed || confirmation.is_needed(),
        "dead letters need {need}\n  Add --yes to upgrade that feature level. Nothing was changed."
    );
    confirmation.confirm(&format!("Dead letters need {need}. Upgrade?"))?;
    admin.update_features(&levels, UpgradeType::Upgrade).await.map_err(explain)?;
    Ok(true)
}

/// Creates the group at the beginning of `topic`, so that its jobs are counted before the first worker joins.
async fn start_group(client: &Client, group: &str, topic: &str) -> Result<(), Error> {
    let mut attempt_count = 0;
    loop {
        attempt_count += 1;
        let Err(error) = set_missing_offsets(client, group, topic).await else { return Ok(()) };
        match error.code() {
            // The group already has workers, or this user may not set its offsets. Neither is a failure,
            // because the group's config gives the workers the same start.
            Some(ErrorCode::NON_EMPTY_GROUP | ErrorCode::GROUP_AUTHORIZATION_FAILED) => return Ok(()),
            Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) if attempt_count < ATTEMPTS_MAX => {
                tokio::time::sleep(RETRY_DELAY).await
            }
            _ => return Err(error),
        }
    }
}

/// Sets the group's offsets to the beginning of `topic`. It never moves a group that has a position in
/// `topic`, because that would repeat its finished jobs.
async fn set_missing_offsets(client: &Client, group: &str, topic: &str) -> Result<(), Error> {
    let admin = client.admin();
    let known = match admin.list_complete_share_group_offsets(group).await {
        Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => BTreeMap::new(),
        result => result?,
    };
    if known.keys().any(|partition| &*partition.topic == topic) {
        return Ok(());
    }

    client.refresh(&[topic], AutoCreate::Forbidden).await?;
    let count = client.find_topic(topic, AutoCreate::Forbidden).await?.partition_count();
    let wanted: Vec<_> =
        (0..count).map(|index| (TopicPartition::new(topic, index), OffsetSpec::Earliest)).collect();

    let mut offsets = Vec::new();
    for (partition, listed) in admin.list_offsets(&wanted, IsolationLevel::ReadUncommitted).await {
        offsets.push((partition, listed?.offset.unwrap_or_default()));
    }

    let results = admin.alter_share_group_offsets(group, &offsets).await?;
    results.into_iter().try_for_each(|(_, result)| result)
}
