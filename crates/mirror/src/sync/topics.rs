//! New topics, new partitions and topic configs of a mirror.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{anyhow, bail};
use ottla_metadata::config::mirrors::{
    EXCLUSIONS, FOLLOWED_KEYS, MirrorState, NAME, SOURCE, SourceId, TOPIC_KEYS, either,
};
use ottla_metadata::config::queues::DELAY_TARGET;
use ottla_metadata::config::{ConfigSource, topic_def};
use ottla_metadata::image::{self, ConfigResourceType};
use ottla_metadata::inventory::StateKind;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use ottla_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;

use super::cluster::{Cluster, Metadata, TIMEOUT_MS, To, Topic};
use super::host::{Host, check, code_of};
use super::retention::Holds;
use super::round::{Round, select};

/// Maximum number of topics in one request.
const TOPICS_MAX: usize = 100;
/// Maximum number of partitions in one request that creates several topics.
const NEW_PARTITIONS_MAX: usize = 2_000;
/// The configs of a copy whose source does not reveal its own. They delete nothing.
const UNKNOWN_CONFIGS: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];

/// The configs of a topic at the source.
#[derive(Default)]
pub struct SourceConfigs {
    /// The valid values of the [`FOLLOWED_KEYS`], also the defaults.
    pub followed: BTreeMap<String, String>,
    /// The other keys that are set on the topic.
    pub others: Vec<String>,
    /// `true` if it has a delay target.
    pub is_delay_topic: bool,
    /// The cluster whose topic it is a copy of.
    origin: Option<String>,
}

/// Returns the source's topics that match a pattern and not its exceptions. Internal topics never do.
pub async fn matching(
    host: &dyn Host,
    source: &Metadata,
    patterns: [&str; 2],
) -> anyhow::Result<Vec<Arc<Topic>>> {
    let topics = source.topics.values().filter(|topic| !topic.is_internal && !topic.name.starts_with("__"));
    let topics: Vec<Arc<Topic>> = topics.filter(|topic| !topic.partitions.is_empty()).cloned().collect();
    select(host, topics, |topic| &topic.name, patterns).await
}

/// Returns the configs of `topics` by name. With `keys`, the source returns only those.
pub async fn describe(
    source: Cluster<'_>,
    topics: &[&str],
    keys: Option<&[&str]>,
) -> anyhow::Result<BTreeMap<String, Result<SourceConfigs, ErrorCode>>> {
    let mut all = BTreeMap::new();
    for topics in topics.chunks(TOPICS_MAX) {
        let described = source.describe_configs(ConfigResourceType::Topic, topics, keys).await?;
        all.extend(described.into_iter().map(|(name, entries)| (name, entries.map(source_configs))));
    }
    Ok(all)
}

/// Sorts the entries of one topic into followed configs and others. The source is not trusted, so their
/// number and their sizes are bounded.
fn source_configs(entries: Vec<DescribeConfigsResourceResult>) -> SourceConfigs {
    let mut configs = SourceConfigs::default();
    for entry in entries.into_iter().take(TOPICS_MAX) {
        let value = entry.value.as_deref().unwrap_or_default();
        configs.is_delay_topic |= entry.name == DELAY_TARGET && !value.is_empty();
        if entry.name == SOURCE {
            configs.origin = SourceId::parse(value).map(|id| id.cluster_id);
        }
        if TOPIC_KEYS.contains(&&*entry.name) || super::topic_features::KEYS.contains(&&*entry.name) {
            continue;
        }

        let is_followed = FOLLOWED_KEYS.contains(&&*entry.name);
        let def = if is_followed { topic_def(&entry.name) } else { None };
        let is_valid = |value: &String| value.len() < 64 && def.is_some_and(|def| def.parse(value).is_ok());
        match entry.value.filter(is_valid) {
            Some(value) => drop(configs.followed.insert(entry.name, value)),
            None if entry.config_source == ConfigSource::Topic as i8 && entry.name.len() < 100 => {
                configs.others.push(entry.name);
            }
            None => {}
        }
    }
    configs
}

/// Creates the copies of newly selected topics, adds partitions, and updates configs. Returns `true` if it
/// has added topics or partitions, or has failed to.
pub(super) async fn synchronize(round: &mut Round<'_>, holds: &mut Holds) -> anyhow::Result<bool> {
    holds.prune(round);

    let image = Arc::clone(&round.image);
    let own: Vec<_> =
        image.configs.mirror_topics().keys().filter_map(|name| Some((name, round.state_of(name)?))).collect();
    let is_paused = !own.is_empty() && own.iter().all(|(_, state)| *state == MirrorState::Paused);
    let count: usize =
        own.iter().filter_map(|(name, _)| Some(image.topics.by_name(name)?.partitions.len())).sum();
    let mut room = round.options.partition_count_max.saturating_sub(count);

    // `topics` have a copy that is being mirrored. `others` are selected, and have none yet.
    let mut topics = round.topics.clone();
    topics.retain(|topic| round.state_of(&topic.name) == Some(MirrorState::Mirroring));
    let mirror = &round.options.name;
    let excluded = either(&round.settings.excluded_topics, &round.settings.promoted_topics);
    let mut others = matching(round.host, &round.metadata, [&round.settings.topics, &excluded]).await?;
    others.retain(|topic| round.state_of(&topic.name).is_none());
    if let Some(scope) = &round.options.scope {
        others = select(round.host, others, |topic| &topic.name, [scope, ""]).await?;
    }

    let limit = round.options.partition_count_max;
    anyhow::ensure!(
        others.len() <= limit,
        "more than {limit} topics match: raise mirror.partitions.max in the mirror's file"
    );

    let keys = [&FOLLOWED_KEYS[..], &[SOURCE, DELAY_TARGET]].concat();
    let names: Vec<_> = topics.iter().chain(&others).map(|topic| &*topic.name).collect();
    let mut configs = describe(round.source, &names, Some(&keys)).await?;

    for topic in others {
        let origin = configs.get(&*topic.name).and_then(|configs| configs.as_ref().ok()?.origin.as_ref());
        match image.topics.by_name(&topic.name) {
            // A mirror in the other direction has made it.
            _ if origin == Some(&round.options.cluster_id) => {}
            None if is_paused => {}
            None => topics.push(topic),
            Some(_) => round.report.verdicts.differs(StateKind::Topics, anyhow!(
                "the topic {} is not mirrored, because this cluster has one of that name: add it to the pattern of \
                 `ottla mirror start {mirror} --exclude`, or delete it if its records are not needed",
                topic.name
            )),
        }
    }

    // Leave out the topics whose new partitions would exceed the limit.
    let added = |topic: &Topic| {
        let copied_count = image.topics.by_name(&topic.name).map_or(0, |copy| copy.partitions.len());
        topic.partitions.len().saturating_sub(copied_count)
    };
    let before = topics.len();
    topics.retain(|topic| {
        let fits = added(topic) <= room;
        if fits {
            room -= added(topic);
        }
        fits
    });
    if topics.len() < before {
        round.report.verdicts.differs(
            StateKind::Topics,
            anyhow!("the mirror would exceed {limit} partitions: raise mirror.partitions.max in its file"),
        );
    }

    // Existing copies are updated one by one, and new ones are collected and created together.
    let mut new = Vec::new();
    for topic in &topics {
        let configs = configs.remove(&*topic.name).unwrap_or(Err(ErrorCode::UNKNOWN_SERVER_ERROR));
        let name = &topic.name;
        let is_new = image.topics.by_name(&topic.name).is_none();
        let result = match (wanted_configs(round, topic, configs, is_new), is_new) {
            (Ok(configs), true) => {
                new.push((new_topic(round, topic, configs), topic.partitions.len()));
                continue;
            }
            (Ok(mut configs), false) => {
                holds.apply(round, name, &mut configs);
                update(round, topic, configs, added(topic) > 0).await
            }
            (Err(error), _) => Err(error),
        };
        if let Err(error) = result {
            round.report.verdicts.unknown(
                StateKind::TopicConfigs,
                error.context(format!("cannot synchronize the topic {name}")),
            );
        }
    }

    create(round, new).await?;
    Ok(topics.iter().any(|topic| added(topic) > 0))
}

/// Returns the configs that the copy of `topic` should have: the source's, with the mirror's overrides.
fn wanted_configs(
    round: &mut Round<'_>,
    topic: &Topic,
    configs: Result<SourceConfigs, ErrorCode>,
    is_new: bool,
) -> anyhow::Result<BTreeMap<String, String>> {
    let is_delay_topic = configs.as_ref().is_ok_and(|configs| configs.is_delay_topic);
    let mut wanted = match configs {
        Ok(configs) if configs.followed.contains_key("cleanup.policy") => configs.followed,
        Ok(_) | Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
            let name = &topic.name;
            round.report.verdicts.unknown(
                StateKind::TopicConfigs,
                anyhow!("the configs of {name} do not follow, so its copy may grow without limit: the source's user \
                     needs DescribeConfigs"),
            );
            if is_new {
                BTreeMap::from(UNKNOWN_CONFIGS.map(|(key, value)| (key.to_owned(), value.to_owned())))
            } else {
                BTreeMap::new()
            }
        }
        Err(code) => bail!("the source responds with {}", code.name()),
    };

    wanted.extend(round.settings.topic_configs.clone());
    if is_delay_topic {
        // The source reports its defaults, which do not apply to a delay topic, and would delete pending
        // records.
        wanted.extend(UNKNOWN_CONFIGS.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }

    // Neither a delay topic nor a compacted one can be tiered.
    if is_delay_topic || wanted.get("cleanup.policy").is_some_and(|policy| policy.contains("compact")) {
        wanted.retain(|key, _| !key.starts_with("remote.") && !key.starts_with("local.retention."));
    }
    Ok(wanted)
}

fn new_topic(round: &Round<'_>, topic: &Topic, mut configs: BTreeMap<String, String>) -> CreatableTopic {
    let source = SourceId { cluster_id: round.metadata.cluster_id.clone(), topic_id: topic.id };
    configs.insert(NAME.to_owned(), round.options.name.clone());
    configs.insert(SOURCE.to_owned(), source.to_string());
    configs.extend(round.settings.exclusions_digest().map(|digest| (EXCLUSIONS.to_owned(), digest)));

    let configs = configs.into_iter().map(|(name, value)| CreatableTopicConfig { name, value: Some(value) });
    CreatableTopic {
        name: topic.name.to_string(),
        num_partitions: topic.partition_count(),
        replication_factor: round.settings.replication_factor.unwrap_or(-1),
        assignments: Vec::new(),
        configs: configs.collect(),
    }
}

/// Creates topics, each of which is given with its number of partitions.
async fn create(round: &mut Round<'_>, topics: Vec<(CreatableTopic, usize)>) -> anyhow::Result<()> {
    let mut rest = topics.into_iter().peekable();
    while rest.peek().is_some() {
        let mut group = Vec::new();
        let mut size = 0;
        while let Some((topic, count)) = rest.next_if(|(_, count)| {
            group.is_empty() || (group.len() < TOPICS_MAX && size + count <= NEW_PARTITIONS_MAX)
        }) {
            group.push(topic);
            size += count;
        }

        let request = CreateTopicsRequest { topics: group, timeout_ms: TIMEOUT_MS, validate_only: false };
        for result in round.local.call(To::Any, request, Ok).await?.topics {
            let topic = result.name;
            match check(result.error_code, result.error_message) {
                Ok(()) => tracing::info!(mirror = round.options.name, topic, "mirror topic created"),
                Err(error) if code_of(&error) == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {}
                Err(error) => {
                    let error = error.context(format!("cannot create the topic {topic}"));
                    round.report.verdicts.differs(StateKind::Topics, error);
                }
            }
        }
    }
    Ok(())
}

/// Adds the new partitions to the copy of `topic`, and sets those of the `wanted` configs that differ.
async fn update(
    round: &Round<'_>,
    topic: &Topic,
    wanted: BTreeMap<String, String>,
    has_new_partitions: bool,
) -> anyhow::Result<()> {
    let known = round.image.configs.get_or_empty(&image::ConfigResource::topic(&topic.name));
    if has_new_partitions {
        create_partitions(round.local, topic).await?;
    }

    let changed =
        wanted.into_iter().filter(|(key, value)| known.get(&**key).is_none_or(|known| **known != **value));
    let changes = changed.map(|(key, value)| (key, Some(value))).collect();
    change_configs(round, &topic.name, changes).await
}

/// Changes the configs of a copy. The source's are changed all or not at all: a short `retention.ms` is
/// harmless with `cleanup.policy=compact`, but not if that policy is refused.
async fn change_configs(
    round: &Round<'_>,
    name: &str,
    mut changes: Vec<(String, Option<String>)>,
) -> anyhow::Result<()> {
    let error = match round.local.alter_configs(ConfigResourceType::Topic, name, changes.clone()).await {
        Err(error) if code_of(&error) == Some(ErrorCode::INVALID_CONFIG) => error,
        result => return result,
    };

    // The mirror's overrides are tried again on their own. The operator uses them to limit a copy whose
    // cleanup is on hold, so they must not wait until the source's configs are accepted.
    changes.retain(|(key, _)| round.settings.topic_configs.contains_key(key));
    round.local.alter_configs(ConfigResourceType::Topic, name, changes).await?;

    let mirror = &round.options.name;
    Err(error.context(format!(
        "its configs are refused (override one with `ottla mirror start {mirror} --config`, or delete the copy)"
    )))
}

/// Gives the copy of `topic` as many partitions as `topic` has.
async fn create_partitions(local: Cluster<'_>, topic: &Topic) -> anyhow::Result<()> {
    let entry = CreatePartitionsTopic {
        name: topic.name.to_string(),
        count: topic.partition_count(),
        assignments: None,
    };
    let request =
        CreatePartitionsRequest { topics: vec![entry], timeout_ms: TIMEOUT_MS, validate_only: false };
    let creating = local.call(To::Any, request, |response| {
        response.results.into_iter().try_for_each(|result| check(result.error_code, result.error_message))
    });
    creating.await
}
