//! The queries about a source that change nothing: `ottla mirror check`, and the ends for a promotion.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, ensure};
use futures_util::stream::{self, TryStreamExt};
use ottla_client::{AclFilter, Client, IsolationLevel, ListedOffset, OffsetSpec, Topic, TopicPartition};
use ottla_metadata::config::mirrors::{MirrorSettings, SOURCE, SourceId, either};
use ottla_metadata::config::{DEAD_LETTER_TOPIC, is_service_id};
use ottla_metadata::features::SHARE_VERSION;
use ottla_metadata::image::{ConfigResource, ConfigResourceType};
use ottla_metadata::inventory::{Operation, Verdicts};
use ottla_mirror::sync::{Cluster, DEAD_LETTERS_LEVEL, Host, Side, select, topics};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::list_config_resources_request::ListConfigResourcesRequest;
use ottla_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use ottla_registry::RequestPath;
use ottla_reports::format::{counted, list_partitions};
use ottla_reports::report::{CheckedTopic, MirrorSelection, PartitionEnd, SourceCheck};

use super::host::ClientHost;
use super::{Mirror, describe, schemas, unselected};

/// The bit of the operation READ in a topic's authorized operations.
const READ: i32 = 1 << 3;
/// Number of brokers that are asked at a time.
const CONCURRENCY: usize = 16;

/// Checks that this broker can log in to every broker of the source, and fetch from it.
pub(super) async fn reach(mirror: &Mirror) -> anyhow::Result<()> {
    mirror.reload().await;
    let source = &mirror.source_with_topics().await?;
    let brokers = stream::iter(source.cluster().brokers.keys().copied().map(Ok).collect::<Vec<_>>());
    let connect = async |id| {
        let version = source.connection(id).await?.versions().pick_within::<FetchRequest>(11, i16::MAX);
        version.map(drop).with_context(|| format!("broker {id} of the source is older than Kafka 2.4"))
    };
    brokers.try_for_each_concurrent(CONCURRENCY, connect).await
}

/// Reports what a mirror with `selection` would copy, and the problems that it would have.
///
/// Errors: the source does not respond, or more partitions match than the mirror's file allows.
pub(super) async fn check(mirror: &Mirror, selection: &MirrorSelection) -> anyhow::Result<SourceCheck> {
    let source = mirror.source_with_topics().await?;
    let definition = mirror.definition()?;
    let cluster = source.cluster();
    let sources = mirror.node.sources();

    let excluded = either(&selection.excluded_topics, &selection.promoted_topics);
    let host = ClientHost::new(mirror);
    let remote = Cluster::new(&host, Side::Source);
    let selected = topics::matching(&host, &remote.metadata().await?, [&selection.topics, &excluded]).await?;
    let selected: Vec<_> = selected.iter().map(|topic| &*topic.name).collect();
    let matching: Vec<_> = selected.iter().filter_map(|name| cluster.topics.get(*name).cloned()).collect();

    let count: usize = matching.iter().map(|topic| topic.partitions.len()).sum();
    let limit = definition.partition_count_max;
    ensure!(
        count <= limit,
        "{count} partitions match, but mirror.partitions.max in the mirror's file is {limit}"
    );

    let mut report = SourceCheck {
        cluster_id: cluster.cluster_id.clone().unwrap_or_default(),
        broker_count: cluster.brokers.len(),
        ..SourceCheck::default()
    };
    let SourceCheck { problems, notes, .. } = &mut report;
    let image = sources.image();
    let mut configs = topics::describe(remote, &selected, None).await?;

    let is_taken = |topic: &&Arc<Topic>| {
        image.topics.by_name(&topic.name).is_some()
            && image.configs.mirror_topics().get(&topic.name).is_none_or(|name| **name != *mirror.name)
    };
    let mut add = |topics: Vec<String>, problem: &str| {
        if !topics.is_empty() {
            problems.push(format!("{problem}: {}", list_partitions(&topics)));
        }
    };
    let names =
        |topics: &mut dyn Iterator<Item = &Arc<Topic>>| topics.map(|topic| topic.name.to_string()).collect();

    add(
        names(&mut matching.iter().filter(is_taken)),
        "topics of these names exist here, and will be left alone",
    );
    add(unreadable(&source, &matching).await?, "the source's user needs the operation Read on these topics");
    add(
        names(&mut matching.iter().filter(|topic| !configs.get(&*topic.name).is_some_and(Result::is_ok))),
        "the source's user needs the operation DescribeConfigs on these topics, or their copies keep all records",
    );

    let copies = image.configs.mirror_topics().iter().filter(|(_, name)| ***name == *mirror.name);
    let lost =
        copies.map(|(topic, _)| topic.to_string()).filter(|topic| !cluster.topics.contains_key(&**topic));
    add(lost.collect(), "the source no longer has these mirrored topics");

    if matching.is_empty() {
        let count = counted(cluster.topics.len(), "topic");
        problems.push(format!(
            "no topic matches; the source shows {count}, which are those that its user may read"
        ));
    }
    if !definition.unused_keys.is_empty() {
        notes.push(format!("these keys of the file have no effect: {}", definition.unused_keys.join(", ")));
    }

    check_access(mirror, &source, selection, &mut report).await?;
    if image.features.level(SHARE_VERSION) < DEAD_LETTERS_LEVEL {
        let groups = groups_with_dead_letters(&host, &source, &selection.groups).await?;
        if !groups.is_empty() {
            report.problems.push(format!(
                "groups have dead-letter topics, which need {SHARE_VERSION} {DEAD_LETTERS_LEVEL} here: run \
                 `ottla cluster upgrade --feature share.version=2`, for: {}",
                list_partitions(&groups)
            ));
        }
    }
    match schemas::review(mirror, &source).await {
        Ok(remarks) => report.notes.extend(remarks),
        Err(error) => {
            report.notes.push(format!("the source's schemas were not checked: {}", describe(&error)))
        }
    }
    report.notes.extend(left_behind(mirror, selection).await?);

    let record_counts = record_counts(&source, &matching).await;
    let sizes = sizes(&source).await;
    report.topics.extend(matching.iter().map(|topic| CheckedTopic {
        name: topic.name.to_string(),
        partition_count: topic.partitions.len(),
        record_count: record_counts.get(&topic.name).copied().flatten(),
        size_bytes: sizes.as_ref().map(|sizes| sizes.get(&topic.name).copied().unwrap_or(0)),
        cleanup_policy:
            configs.remove(&*topic.name).and_then(|configs| configs.ok()?.followed.remove("cleanup.policy")),
    }));
    Ok(report)
}

/// Returns one line for each part of the source that would stay behind with `selection`.
async fn left_behind(mirror: &Mirror, selection: &MirrorSelection) -> anyhow::Result<Vec<String>> {
    let MirrorSelection { topics, excluded_topics, promoted_topics, groups, has_acls } = selection.clone();
    let current = mirror.settings.borrow().clone();
    let settings = MirrorSettings { topics, excluded_topics, promoted_topics, groups, has_acls, ..current };

    let mut verdicts = Verdicts::default();
    unselected::add_remarks(mirror, &settings, &mut verdicts).await?;

    let mut lines = verdicts.warnings();
    lines.push(Operation::Mirror.note());
    Ok(lines)
}

/// Returns the source's groups that match `pattern`, and show a dead-letter topic to the mirror's user.
async fn groups_with_dead_letters(
    host: &dyn Host,
    source: &Client,
    pattern: &str,
) -> anyhow::Result<Vec<String>> {
    let remote = Cluster::new(host, Side::Source);
    let listed = remote.list_groups().await?;
    let mut ids: Vec<_> =
        listed.into_iter().filter(|group| group.is_share_group).map(|group| group.id).collect();

    // A queue that no worker has joined has only configs. An old source cannot list them, and has none.
    let request = ListConfigResourcesRequest { resource_types: vec![ConfigResourceType::Group.id()] };
    if let Ok(response) = source.send_to_any(&request).await {
        ids.extend(response.config_resources.into_iter().map(|group| group.resource_name));
    }
    ids.sort();
    ids.dedup();

    let ids = select(host, ids, String::as_str, [pattern, ""]).await?;
    let ids: Vec<_> = ids.iter().map(String::as_str).collect();
    if ids.is_empty() {
        return Ok(Vec::new());
    }

    let keys = [DEAD_LETTER_TOPIC];
    let mut described = remote.describe_configs(ConfigResourceType::Group, &ids, Some(&keys[..])).await?;
    described.retain(|_, entries| {
        entries.iter().flatten().any(|entry| {
            entry.name == DEAD_LETTER_TOPIC && entry.value.as_deref().is_some_and(|topic| !topic.is_empty())
        })
    });
    Ok(described.into_keys().collect())
}

/// Checks the groups, the ACLs and the registry.
async fn check_access(
    mirror: &Mirror,
    source: &Client,
    selection: &MirrorSelection,
    SourceCheck { group_count, problems, notes, exposes_records, .. }: &mut SourceCheck,
) -> anyhow::Result<()> {
    // The groups in which nodes keep the progress of delay topics and mirrors do not count. Of the others,
    // `select` keeps those that match the first pattern; the second, empty one excludes none.
    let mut groups = source.admin().list_groups().await?;
    groups.retain(|group| !is_service_id(&group.id));
    *group_count =
        select(&ClientHost::new(mirror), groups, |group| &group.id, [&selection.groups, ""]).await?.len();
    if *group_count == 0 && !selection.groups.is_empty() {
        notes.push("no group matches; the source shows only those that its user may describe".to_owned());
    }

    // A source that hides its ACLs has an authorizer too.
    let acls = source.admin().describe_acls(&AclFilter::default()).await;
    let is_restricted = match &acls {
        Ok(acls) => !acls.is_empty(),
        Err(error) => error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
    };
    let has_authorizer = mirror.node.sources().config.authorizer.is_enabled;
    *exposes_records = is_restricted && !has_authorizer;

    if selection.has_acls {
        if let Err(error) = acls {
            let error = describe(&error.into());
            problems.push(format!(
                "the source's user needs the operation Describe on the cluster for ACLs: {error}"
            ));
        } else if !has_authorizer {
            problems.push("ACLs cannot follow, because this cluster has no authorizer".to_owned());
        }
    }

    if let Some(registry) = &mirror.definition()?.registry
        && let Err(error) = registry.get::<serde_json::Value>(&RequestPath::new(&["config"])).await
    {
        problems.push(describe(&error.into()));
    }
    Ok(())
}

/// Returns the names of those of `topics` that the source's user may not read.
async fn unreadable(source: &Client, topics: &[Arc<Topic>]) -> anyhow::Result<Vec<String>> {
    let topic = |topic: &Arc<Topic>| MetadataRequestTopic {
        name: Some(topic.name.to_string()),
        ..Default::default()
    };
    let request = MetadataRequest {
        topics: Some(topics.iter().map(topic).collect()),
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: true,
        ..Default::default()
    };

    // A source that does not report the operations sends the lowest number.
    let is_denied = |operations: i32| operations != i32::MIN && operations & READ == 0;
    let topics = source.send_to_any(&request).await?.topics.into_iter();
    Ok(topics
        .filter(|topic| is_denied(topic.topic_authorized_operations))
        .filter_map(|topic| topic.name)
        .collect())
}

fn partitions(topics: &[Arc<Topic>], spec: OffsetSpec) -> Vec<(TopicPartition, OffsetSpec)> {
    let of = |topic: &Arc<Topic>| {
        let name = Arc::clone(&topic.name);
        (0..topic.partition_count()).map(move |index| (TopicPartition::new(Arc::clone(&name), index), spec))
    };
    topics.iter().flat_map(of).collect()
}

/// Returns the number of offsets of each topic, or `None` if a partition does not respond.
async fn record_counts(source: &Client, topics: &[Arc<Topic>]) -> BTreeMap<Arc<str>, Option<u64>> {
    let list = async |spec| {
        source.admin().list_offsets(&partitions(topics, spec), IsolationLevel::ReadUncommitted).await
    };
    let (starts, ends) = tokio::join!(list(OffsetSpec::Earliest), list(OffsetSpec::Latest));

    let mut counts = BTreeMap::new();
    for ((partition, start), (_, end)) in starts.into_iter().zip(ends) {
        let sum = counts.entry(partition.topic).or_insert(Some(0u64));
        let start = start.ok().and_then(|listed| listed.offset);
        let end = end.ok().and_then(|listed| listed.offset);
        *sum = match (*sum, start, end) {
            (Some(sum), Some(start), Some(end)) => Some(sum.saturating_add(end.0.abs_diff(start.0))),
            _ => None,
        };
    }
    counts
}

/// Returns the size of one replica of each topic, if the user may describe the cluster.
async fn sizes(source: &Client) -> Option<BTreeMap<Arc<str>, u64>> {
    let cluster = source.cluster();
    let mut sizes = BTreeMap::<_, u64>::new();
    for id in cluster.brokers.keys() {
        let dirs = source.admin().describe_log_dirs(*id).await.ok().filter(|dirs| !dirs.is_empty())?;
        for replica in dirs.into_iter().flat_map(|dir| dir.replicas).filter(|replica| !replica.is_future) {
            let TopicPartition { topic, partition } = replica.partition;
            if cluster.leader(&topic, partition).is_some_and(|leader| leader.id == *id) {
                let sum = sizes.entry(topic).or_default();
                *sum = sum.saturating_add(u64::try_from(replica.size_bytes).unwrap_or(0));
            }
        }
    }
    Some(sizes)
}

/// Returns both ends of all partitions of the source's topics `names`.
///
/// Errors: one is unknown, or a copy was made from another topic than the source has now.
pub(super) async fn ends(mirror: &Mirror, names: &[String]) -> anyhow::Result<Vec<PartitionEnd>> {
    let source = mirror.source_with_topics().await?;
    let topics: Vec<_> =
        names.iter().map(|name| source_topic(mirror, &source, name)).collect::<Result<_, _>>()?;
    let earliest = partitions(&topics, OffsetSpec::Earliest);
    let latest = partitions(&topics, OffsetSpec::Latest);
    ensure!(latest.len() <= mirror.definition()?.partition_count_max, "the topics have too many partitions");

    let admin = source.admin();
    let starts = admin.list_offsets(&earliest, IsolationLevel::ReadUncommitted).await;
    let stable_ends = admin.list_offsets(&latest, IsolationLevel::ReadCommitted).await;
    let ends = admin.list_offsets(&latest, IsolationLevel::ReadUncommitted).await;

    let offset = |listed: ListedOffset| listed.offset.context("the source returned no offset");
    let mut all = Vec::new();
    for (((id, start), (_, stable_end)), (_, end)) in starts.into_iter().zip(stable_ends).zip(ends) {
        all.push(PartitionEnd {
            topic: id.topic.to_string(),
            partition: id.partition,
            start: Some(offset(start?)?.0),
            end: offset(end?)?.0,
            stable_end: offset(stable_end?)?.0,
        });
    }
    Ok(all)
}

/// Returns the source's topic `name`. Errors: it has none, or not the one that the copy was made from.
pub(super) fn source_topic(mirror: &Mirror, source: &Client, name: &str) -> anyhow::Result<Arc<Topic>> {
    let cluster = source.cluster();
    let image = mirror.node.sources().image();
    let topic = cluster.topics.get(name).with_context(|| format!("the source has no topic {name}"))?;

    let copied = image
        .configs
        .get(&ConfigResource::topic(name))
        .and_then(|configs| SourceId::parse(configs.get(SOURCE)?));
    let is_same =
        copied.is_none_or(|id| id.is_of(cluster.cluster_id.as_deref().unwrap_or_default(), topic.id));
    ensure!(is_same, "the source's topic {name} is not the one that was mirrored");
    Ok(Arc::clone(topic))
}
