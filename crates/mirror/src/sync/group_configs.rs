//! The configs of the source's groups, with their links to dead-letter topics
//! (docs/design/copies.md#mirrored-queues).
//!
//! Only the groups of the copies follow, so that the source configures no id that this cluster may use for
//! something else. That includes a queue's group that has never consumed: without its
//! `share.auto.offset.reset`, it would skip the jobs that wait for it.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::ensure;
use futures_util::stream::{self, StreamExt};
use ottla_metadata::config::flows::FLOW_USER;
use ottla_metadata::config::followed::{FOLLOWED, Followed, GROUPS_MAX, mirror_in};
use ottla_metadata::config::mirrors::MIRROR_CLIENT_ID;
use ottla_metadata::config::queues::SHARE_EXPIRED;
use ottla_metadata::config::{
    ConfigSource, ConfigType, DEAD_LETTER_COPY, DEAD_LETTER_TOPIC, group_defs, is_service_id,
};
use ottla_metadata::features::SHARE_VERSION;
use ottla_metadata::image::{ConfigMap, ConfigResource, ConfigResourceType};
use ottla_metadata::inventory::{StateKind, Verdict};
use ottla_protocol::api::ApiKey;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::messages::list_config_resources_request::ListConfigResourcesRequest;

use super::cluster::{Cluster, To};
use super::group_defaults;
use super::host::{check, code_of};
use super::links::{self, Values};
use super::round::{Extent, Round, select};

const KIND: StateKind = StateKind::GroupConfigs;
/// Number of groups that are synchronized at a time.
const CONCURRENCY: usize = 16;
/// Maximum size in bytes of the id of a group.
const ID_SIZE_MAX: usize = 1_000;
/// Maximum size in bytes of all keys and values of one group's configs.
const VALUES_SIZE_MAX: usize = 8_000;
/// The prefix of the group configs that describe the mirrors of one cluster.
const MIRROR_KEY_PREFIX: &str = "ottla.mirror.";
/// The config that decides whether a new share group gets the jobs that wait for it.
const OFFSET_RESET: &str = "share.auto.offset.reset";
/// The `share.version` from which dead letters are written.
pub const DEAD_LETTERS_LEVEL: i16 = 2;

type Remarks = Vec<(Verdict, String)>;

pub(super) async fn synchronize(round: &mut Round<'_>) -> anyhow::Result<()> {
    if round.settings.groups.is_empty() || round.topics.is_empty() {
        round.report.verdicts.compared(KIND);
        return Ok(());
    }
    if round.ends.is_empty() {
        // No copy is confirmed against the source, so the verdict on group configs stays unknown.
        return Ok(());
    }

    let groups = read(round).await?;
    let following = stream::iter(groups).map(async |(id, wanted): (String, Values)| {
        follow(round, &id, wanted).await.unwrap_or_else(|error| {
            vec![(Verdict::Unknown, format!("cannot synchronize the configs of the group {id}: {error:#}"))]
        })
    });
    let remarks: Vec<Remarks> = following.buffered(CONCURRENCY).collect().await;

    for (verdict, text) in remarks.into_iter().flatten() {
        round.report.verdicts.add(KIND, verdict, &text);
    }
    round.report.verdicts.compared(KIND);
    Ok(())
}

/// Returns the source's values of each selected group that has configs in either cluster.
async fn read(round: &mut Round<'_>) -> anyhow::Result<Vec<(String, Values)>> {
    let Some(mut ids) = list(round).await? else { return Ok(Vec::new()) };

    // If the brokers' defaults differ, a share group without configs at the source needs some here.
    let defaults = group_defaults::differing(round).await?;
    let mut share_groups = BTreeSet::new();
    if !defaults.is_empty() {
        let listed = round.source.list_groups().await?;
        share_groups.extend(listed.into_iter().filter(|group| group.is_share_group).map(|group| group.id));
    }
    ids.extend(share_groups.iter().cloned());

    // Only the source's own description shows that the configs of a group were deleted.
    let local = round.image.configs.iter().filter(|(resource, _)| resource.kind == ConfigResourceType::Group);
    let local_ids = local.map(|(resource, _)| resource.name.to_string()).collect_set();
    ids.extend(local_ids.iter().cloned());
    ids.retain(|id| {
        (1..=ID_SIZE_MAX).contains(&id.len()) && !is_service_id(id) && *id != round.options.registry_group
    });
    let ids =
        select(round.host, ids.into_iter().collect(), String::as_str, [&round.settings.groups, ""]).await?;
    let ids: Vec<_> = ids.iter().map(String::as_str).collect();

    let mut groups = Vec::new();
    let mut denied = BTreeSet::new();
    for (id, entries) in round.source.describe_configs(ConfigResourceType::Group, &ids, None).await? {
        match entries {
            Ok(entries) => {
                let mut values = links::set_values(entries, ConfigSource::Group, &round.options.principals);
                values.retain(|key, _| !key.starts_with(MIRROR_KEY_PREFIX));
                if share_groups.contains(&id) || group_defaults::has_share_configs(&values) {
                    for (key, value) in &defaults {
                        values.entry(key.clone()).or_insert_with(|| value.clone());
                    }
                }
                if !values.is_empty() || local_ids.contains(&id) {
                    groups.push((id, values));
                }
            }
            Err(ErrorCode::GROUP_AUTHORIZATION_FAILED) => _ = denied.insert(id),
            Err(code) => {
                let text = format!(
                    "cannot read the configs of the group {id}: the source responds with {}",
                    code.name()
                );
                round.report.verdicts.unknown(KIND, text);
            }
        }
    }

    report_denied(round, &denied).await?;
    ensure!(
        groups.len() <= GROUPS_MAX,
        "more than {GROUPS_MAX} groups have configs: select fewer with --group"
    );
    Ok(groups)
}

/// Returns the source's groups that may have configs, or `None` if it does not support any.
async fn list(round: &mut Round<'_>) -> anyhow::Result<Option<BTreeSet<String>>> {
    let request = ApiVersionsRequest {
        client_software_name: MIRROR_CLIENT_ID.to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    };
    let asking = round
        .source
        .call(To::Any, request, |response| check(response.error_code, None).map(|()| response.api_keys));
    let apis = asking.await?;
    let has_version_1 =
        |key: ApiKey| apis.iter().any(|api| api.api_key == key as i16 && api.max_version >= 1);

    // Kafka 4.0 has added both group configs and this version. An older broker would log each request for
    // them as an error.
    if !has_version_1(ApiKey::ConsumerGroupDescribe) {
        return Ok(None);
    }

    if has_version_1(ApiKey::ListConfigResources) {
        let request = ListConfigResourcesRequest { resource_types: vec![ConfigResourceType::Group.id()] };
        let listing = round.source.call(To::Any, request, |response| {
            check(response.error_code, None).map(|()| response.config_resources)
        });
        match listing.await {
            Ok(listed) => return Ok(Some(listed.into_iter().map(|group| group.resource_name).collect_set())),
            Err(error) if code_of(&error) != Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                return Err(error);
            }
            Err(_) if round.extent == Extent::Everything => round.report.verdicts.harmful(
                KIND,
                "the configs of groups that have never consumed do not follow, so they may skip jobs: \
                 give the source's user DescribeConfigs on the cluster",
            ),
            Err(_) => {}
        }
    }
    Ok(Some(round.source.list_groups().await?.into_iter().map(|group| group.id).collect_set()))
}

/// Reports the groups whose configs the source hides. Only those of a share group that reads a copy
/// decide about its records.
async fn report_denied(round: &mut Round<'_>, denied: &BTreeSet<String>) -> anyhow::Result<()> {
    if denied.is_empty() {
        return Ok(());
    }

    let listed = round.source.list_groups().await?;
    let share_groups =
        listed.iter().filter(|group| group.is_share_group).map(|group| &group.id).collect_set();
    for id in denied {
        let text = format!(
            "the configs of the group {id} do not follow: the source's user needs DescribeConfigs on it"
        );
        if share_groups.contains(id) && !topics_of(round.source, id).await?.is_disjoint(&round.copies) {
            round.report.verdicts.unknown(KIND, text);
        } else if round.extent == Extent::Everything {
            round.report.verdicts.stays_behind(KIND, text);
        }
    }
    Ok(())
}

/// Gives the local group `id` the `wanted` values, as far as the mirror may.
async fn follow(round: &Round<'_>, id: &str, mut wanted: Values) -> anyhow::Result<Remarks> {
    let size: usize = wanted.iter().map(|(key, value)| key.len() + value.len()).sum();
    ensure!(size <= VALUES_SIZE_MAX, "they exceed {VALUES_SIZE_MAX} bytes");

    let configs = round.host.image().configs.get_or_empty(&ConfigResource::group(id));
    let local = view(round, &configs);
    if let Some(topic) = exposed_topic(round, local, id).await? {
        // The link stays, because its scope protects that topic. Without the link, the group would drop the
        // records that wait for the operator.
        let link = [DEAD_LETTER_COPY, DEAD_LETTER_TOPIC, FLOW_USER]
            .into_iter()
            .filter_map(|key| Some((key.to_owned(), configs.get(key)?.to_string())))
            .collect_map();
        write(round, id, configs, &link).await?;

        let text = format!(
            "the configs of the group {id} no longer follow, because it reads the local topic {topic}"
        );
        return Ok(vec![(Verdict::Harmful, text)]);
    }

    let is_only_local = wanted.is_empty() && !configs.contains_key(FOLLOWED);
    let exclusion = exclusion(round, local, id, &wanted);
    let mut remarks = restrict(round, local, id, &mut wanted);
    let plan = local.plan(&keys(), &wanted);

    let subject = format!("the group {id}");
    remarks.extend(links::own_configs_remark(&subject, &plan.kept_keys).map(|text| (Verdict::Harmful, text)));
    remarks.extend(links::rights_remark(round, &subject, &wanted).map(|text| (Verdict::StaysBehind, text)));
    if plan.changes.is_empty() && remarks.is_empty() {
        return Ok(remarks);
    }

    // Only a group that reads a copy at the source follows. One without offsets there needs another sign.
    let source_topics = topics_of(round.source, id).await?;
    if source_topics.is_empty()
        && let Some(remarks) = exclusion
    {
        return Ok(remarks);
    }

    let is_related = if source_topics.is_empty() {
        // After some topics were promoted, a group that the source has dropped may be one that has moved
        // here.
        let may_have_moved = wanted.is_empty() && !round.settings.promoted_topics.is_empty();
        !is_only_local && !may_have_moved
    } else {
        !source_topics.is_disjoint(&round.copies)
    };
    if !is_related {
        return Ok(Remarks::new());
    }

    if !plan.changes.is_empty() {
        if let Some(reason) = other_use(round, id, &configs).await? {
            let text = format!("the configs of the group {id} do not follow, because it {reason}");
            return Ok(vec![(Verdict::Harmful, text)]);
        }
        remarks.extend(write(round, id, configs, &wanted).await?);
    }
    Ok(remarks)
}

/// Decides about the group `id` in case that it has no offsets at the source. Returns `None` if its `wanted`
/// values follow, and otherwise the remarks on it.
fn exclusion(round: &Round<'_>, local: Followed<'_>, id: &str, wanted: &Values) -> Option<Remarks> {
    let is_copy = |topic: &str| round.state_of(topic).is_some();
    let link = wanted.get(DEAD_LETTER_TOPIC);

    // `ottla queue create` names a group after its topic, and links it to a dead-letter topic.
    let is_of_a_copy = is_copy(id) || link.is_some_and(|topic| is_copy(topic));
    let has_followed = local.configs.get(FOLLOWED).is_some_and(|list| mirror_in(list) == local.mirror);
    if round.settings.has_group_pattern || is_of_a_copy || has_followed {
        return None;
    }
    if round.extent != Extent::Everything || wanted.is_empty() {
        return Some(Remarks::new());
    }

    // A group whose dead-letter topic stays behind belongs to a queue that does so too.
    let may_skip_jobs = wanted.contains_key(OFFSET_RESET) && link.is_none();
    let verdict = if may_skip_jobs { Verdict::Harmful } else { Verdict::StaysBehind };
    let text = format!(
        "the configs of the group {id} do not follow, because it has never consumed: if it is meant for a \
         mirrored topic, select it with `ottla mirror start {} --group`",
        local.mirror
    );
    Some(vec![(verdict, text)])
}

/// Removes a link to a topic outside the mirror from `wanted`, and names all that will not work here.
fn restrict(round: &Round<'_>, local: Followed<'_>, id: &str, wanted: &mut Values) -> Remarks {
    let image = round.host.image();
    let mut remarks = Remarks::new();

    let keys = keys();
    for key in wanted.keys().filter(|key| !keys.contains(&key.as_str())) {
        remarks.push((
            Verdict::StaysBehind,
            format!("the group {id} has the config {key}, which Ottla does not know"),
        ));
    }

    let Some(topic) = wanted.get(DEAD_LETTER_TOPIC).cloned() else { return remarks };
    if !links::may_link(&image, local, DEAD_LETTER_TOPIC, &topic) {
        wanted.remove(DEAD_LETTER_TOPIC);
        wanted.remove(FLOW_USER);

        // Sending expired records to the dead-letter topic needs the link too. They are delivered instead,
        // because only the operator may decide to drop them.
        let mut consequence = "drop failed records";
        if wanted.get(SHARE_EXPIRED).is_some_and(|value| value.trim() == "dead-letter") {
            wanted.remove(SHARE_EXPIRED);
            consequence = "drop failed records, and deliver expired ones";
        }
        let text = format!(
            "the group {id} gets no {DEAD_LETTER_TOPIC}, because {topic} is not mirrored, so it will {consequence}: \
             mirror that topic too"
        );
        remarks.push((Verdict::Harmful, text));
    } else if image.features.level(SHARE_VERSION) < DEAD_LETTERS_LEVEL {
        let text = format!(
            "the group {id} has a dead-letter topic, which needs {SHARE_VERSION} {DEAD_LETTERS_LEVEL}: run `ottla \
             cluster upgrade --feature share.version=2`"
        );
        remarks.push((Verdict::Differs, text));
    } else if round.state_of(&topic).is_some() && !round.copies.contains(topic.as_str()) {
        let text = format!("the group {id} can write no dead letters until {topic} is promoted too");
        remarks.push((Verdict::StaysBehind, text));
    }
    remarks
}

/// Returns the reason why the local group `id` is not the source's alone. Its configs would let the source
/// drop or copy the records of other topics.
async fn other_use(round: &Round<'_>, id: &str, configs: &ConfigMap) -> anyhow::Result<Option<String>> {
    if let Some(other) = configs.get(FOLLOWED).map(|list| mirror_in(list))
        && other != round.options.name
        && round.image.configs.mirrors().contains(other)
    {
        return Ok(Some(format!("follows the mirror {other}")));
    }

    let topics = topics_of(round.local, id).await?;
    let own = topics.iter().find(|topic| round.state_of(topic).is_none());
    Ok(own.map(|topic| format!("also reads {topic} here, which is no copy")))
}

/// Returns a topic of this cluster that the group `id` has begun to read under configs which the source has
/// chosen, and which copy or drop records.
async fn exposed_topic(round: &Round<'_>, local: Followed<'_>, id: &str) -> anyhow::Result<Option<Arc<str>>> {
    let settings = &round.settings;
    if settings.topics.is_empty()
        || !(local.has_written(DEAD_LETTER_TOPIC) || local.has_written(SHARE_EXPIRED))
    {
        return Ok(None);
    }

    let mut topics = Vec::from_iter(topics_of(round.local, id).await?);
    topics.retain(|topic| round.state_of(topic).is_none() && round.image.topics.by_name(topic).is_some());
    if topics.is_empty() {
        return Ok(None);
    }

    // A group must keep its configs when its topic is promoted, so promoted topics do not count. Nor do those
    // that the mirror still selects, as it does if their promotion was interrupted.
    let topics = select(round.host, topics, |name| name, [".*", &settings.promoted_topics]).await?;
    let selected =
        select(round.host, topics.clone(), |name| name, [&settings.topics, &settings.excluded_topics])
            .await?;
    Ok(topics
        .into_iter()
        .find(|topic| !selected.contains(topic) || !round.metadata.topics.contains_key(topic)))
}

/// Returns the topics in which the group `id` has offsets, whatever its type is.
async fn topics_of(cluster: Cluster<'_>, id: &str) -> anyhow::Result<BTreeSet<Arc<str>>> {
    let mut topics = cluster.offsets(id).await?.into_keys().map(|partition| partition.topic).collect_set();
    if topics.is_empty() {
        match cluster.share_offsets(id).await {
            Ok(offsets) => topics.extend(offsets.into_keys().map(|partition| partition.topic)),
            Err(error) if code_of(&error) == Some(ErrorCode::UNSUPPORTED_VERSION) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(topics)
}

/// Writes `wanted`, and returns a remark for each number that is outside this cluster's bounds.
async fn write(
    round: &Round<'_>,
    id: &str,
    mut configs: ConfigMap,
    wanted: &Values,
) -> anyhow::Result<Remarks> {
    match apply(round, id, &mut configs, wanted).await {
        Err(error) if code_of(&error) == Some(ErrorCode::INVALID_CONFIG) => {}
        result => return result.map(|()| Remarks::new()),
    }

    // One such number must not cost the group its order or its dead letters in a failover. So the other
    // values are written first, and then one number at a time.
    let numbers = group_defs().filter(|def| def.value_type == ConfigType::Int);
    let numbers: Vec<_> = numbers.filter_map(|def| wanted.get_key_value(def.name)).collect();
    let mut accepted = wanted.clone();
    for &(key, _) in &numbers {
        match configs.get(key.as_str()) {
            Some(old) => accepted.insert(key.clone(), old.to_string()),
            None => accepted.remove(key),
        };
    }
    apply(round, id, &mut configs, &accepted).await?;

    let mut remarks = Remarks::new();
    for (key, value) in numbers {
        let mut next = accepted.clone();
        next.insert(key.clone(), value.clone());
        match apply(round, id, &mut configs, &next).await {
            Ok(()) => accepted = next,
            Err(error) if code_of(&error) == Some(ErrorCode::INVALID_CONFIG) => {
                let text = format!(
                    "this cluster refuses {key}={value} for the group {id}: {error}; change its bounds, or set \
                     another value here with `ottla group alter`"
                );
                remarks.push((Verdict::Differs, text));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(remarks)
}

/// Writes `wanted` in one request, and then updates `configs`, because the image may lag.
async fn apply(round: &Round<'_>, id: &str, configs: &mut ConfigMap, wanted: &Values) -> anyhow::Result<()> {
    let plan = view(round, configs).plan(&keys(), wanted);
    round.local.alter_configs(ConfigResourceType::Group, id, plan.changes.clone()).await?;

    for (key, value) in plan.changes {
        match value {
            Some(value) => configs.insert(key.into(), value.into()),
            None => configs.remove(key.as_str()),
        };
    }
    Ok(())
}

fn view<'a>(round: &Round<'a>, configs: &'a ConfigMap) -> Followed<'a> {
    Followed { mirror: &round.options.name, kind: ConfigResourceType::Group, configs }
}

/// Returns the group configs that follow.
fn keys() -> Vec<&'static str> {
    group_defs().map(|def| def.name).filter(|key| !key.starts_with(MIRROR_KEY_PREFIX)).collect()
}
