//! The topic configs of durability, protection, delays, dead letters, conditional append and validation
//! (docs/design/copies.md#mirrored-queues).
//!
//! They are written apart from the configs of retention, so that a refusal of either does not hold up the
//! other, and after the creation of the topics, because a link needs both its ends.

use std::collections::BTreeMap;

use ottla_metadata::config::flows::FLOW_USER;
use ottla_metadata::config::followed::Followed;
use ottla_metadata::config::mirrors::{MirrorState, PROTECTED};
use ottla_metadata::config::protection::DELETE_PROTECTION;
use ottla_metadata::config::queues::{
    CONDITIONAL_APPEND, DELAY_DEFAULT_MS, DELAY_MAX_MS, DELAY_PAUSED, DELAY_RETENTION_MS, DELAY_SOURCE,
    DELAY_TARGET, QUEUE_JOBS, needs_ottla, topic_names,
};
use ottla_metadata::config::{ConfigSource, schemas};
use ottla_metadata::image::{ConfigResource, ConfigResourceType, MetadataImage};
use ottla_metadata::inventory::{StateKind, Verdicts};
use ottla_metadata::topic_name::SCHEMAS;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;

use super::delays::DelayLink;
use super::links::{self, Values};
use super::min_isr;
use super::round::Round;

/// The configs that follow if they are set on the source's topic. [`min_isr`] has a rule of its own.
pub(super) const KEYS: [&str; 20] = [
    "ack.durability",
    "confluent.key.schema.validation",
    "confluent.key.subject.name.strategy",
    "confluent.value.schema.validation",
    "confluent.value.subject.name.strategy",
    "errors.deadletterqueue.group.enable",
    "flush.messages",
    "flush.ms",
    min_isr::KEY,
    "ottla.key.schema.validation",
    "ottla.value.schema.validation",
    CONDITIONAL_APPEND,
    DELAY_DEFAULT_MS,
    DELAY_MAX_MS,
    DELAY_RETENTION_MS,
    DELAY_SOURCE,
    DELAY_TARGET,
    FLOW_USER,
    PROTECTED,
    QUEUE_JOBS,
];
/// Those that only a delay topic may have.
const DELAY_KEYS: [&str; 5] = [DELAY_DEFAULT_MS, DELAY_MAX_MS, DELAY_RETENTION_MS, DELAY_TARGET, FLOW_USER];

/// Gives each copy the source's values of [`KEYS`]. Returns the source's delay topics whose link follows.
pub(super) async fn synchronize(round: &mut Round<'_>) -> anyhow::Result<Vec<DelayLink>> {
    let names = round.topics.iter().map(|topic| &*topic.name);
    let names: Vec<_> = names.filter(|name| round.state_of(name) == Some(MirrorState::Mirroring)).collect();
    let requested = [&KEYS[..], &[DELAY_PAUSED, DELETE_PROTECTION]].concat();
    let described =
        round.source.describe_configs(ConfigResourceType::Topic, &names, Some(&requested)).await?;

    let mut delay_links = Vec::new();
    let mut sources_by_target = BTreeMap::new();
    for (name, entries) in described {
        match entries {
            Ok(entries) => {
                let min_isr = min_isr::wanted(round, &name, &entries);
                let mut wanted = links::set_values(entries, ConfigSource::Topic, &round.options.principals);
                wanted.remove(min_isr::KEY);
                wanted.extend(min_isr.map(|value| (min_isr::KEY.to_owned(), value)));

                if wanted
                    .get(DELETE_PROTECTION)
                    .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
                {
                    wanted.insert(PROTECTED.to_owned(), true.to_string());
                }

                if let Some(sources) = wanted.get(DELAY_SOURCE) {
                    sources_by_target.insert(name.clone(), sources.clone());
                }
                delay_links.extend(follow(round, name, wanted).await);
            }
            // The synchronization of the topics has reported the missing right.
            Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {}
            Err(code) => {
                let text =
                    format!("cannot read the configs of {name}: the source responds with {}", code.name());
                round.report.verdicts.unknown(StateKind::TopicConfigs, text);
            }
        }
    }

    for link in &mut delay_links {
        let sources = sources_by_target.get(&link.target);
        link.is_sole_source = sources.is_some_and(|list| topic_names(list).all(|name| name == link.topic));
    }
    Ok(delay_links)
}

/// Gives the copy `name` the `wanted` values, and returns its link if it is a delay topic.
async fn follow(round: &mut Round<'_>, name: String, mut wanted: Values) -> Option<DelayLink> {
    // This image also has the copies that the round has created.
    let image = round.host.image();
    let options = round.options;
    let configs = image.configs.get_or_empty(&ConfigResource::topic(&name));
    let local = Followed { mirror: &options.name, kind: ConfigResourceType::Topic, configs: &configs };
    restrict_links(&image, local, &name, &mut wanted, &mut round.report.verdicts);

    let mut keys: Vec<_> =
        KEYS.into_iter().filter(|key| !round.settings.topic_configs.contains_key(*key)).collect();

    // A table stores its user under the same key as a delay topic. Each cluster has its own tables, so the
    // user of the source's does not follow, and that of the copy's stays.
    if !wanted.contains_key(DELAY_TARGET) {
        wanted.remove(FLOW_USER);
    }
    if image.configs.tables().contains_key(&*name) {
        keys.retain(|key| *key != FLOW_USER);
    }

    let plan = local.plan(&keys, &wanted);
    if let Err(error) = round.local.alter_configs(ConfigResourceType::Topic, &name, plan.changes).await {
        let error = error.context(format!("cannot change the configs of {name}"));
        round.report.verdicts.differs(StateKind::TopicConfigs, error);
    }

    // The mirror has created the copy, so a config that it has not written is the operator's choice.
    let subject = format!("the topic {name}");
    let mut warnings = Vec::from_iter(links::own_configs_remark(&subject, &plan.kept_keys));
    warnings.extend(links::rights_remark(round, &subject, &wanted));
    let has_schemas = options.imports_schemas || image.topics.by_name(SCHEMAS).is_some();
    if validates(&wanted) && !has_schemas {
        warnings.push(format!(
            "{name} validates its records, and will refuse all until this cluster has their schemas"
        ));
    }
    for warning in warnings {
        round.report.verdicts.stays_behind(StateKind::TopicConfigs, warning);
    }

    let is_paused = wanted.get(DELAY_PAUSED).is_some_and(|value| value == "true");
    Some(DelayLink { topic: name, target: wanted.remove(DELAY_TARGET)?, is_paused, is_sole_source: false })
}

/// Removes the links to topics outside the mirror from the `wanted` values of the topic `name`.
fn restrict_links(
    image: &MetadataImage,
    local: Followed<'_>,
    name: &str,
    wanted: &mut Values,
    verdicts: &mut Verdicts,
) {
    let mirror = local.mirror;
    if let Some(target) = wanted.get(DELAY_TARGET)
        && !links::may_link(image, local, DELAY_TARGET, target)
    {
        let text = format!(
            "the copy of the delay topic {name} would release nothing, because its target {target:.249} is not \
             mirrored: mirror that too, or run `ottla mirror delete {mirror} --topic {name}`"
        );
        verdicts.differs(StateKind::DelayCheckpoints, text);
        wanted.retain(|key, _| !DELAY_KEYS.contains(&key.as_str()));
    }

    let Some(list) = wanted.remove(DELAY_SOURCE) else { return };
    let (linked, others): (Vec<&str>, Vec<&str>) = topic_names(&list)
        .collect_set()
        .into_iter()
        .partition(|topic| links::may_link(image, local, DELAY_SOURCE, topic));
    if !linked.is_empty() {
        wanted.insert(DELAY_SOURCE.to_owned(), linked.join(","));
    }
    if !others.is_empty() {
        let text = format!(
            "{name} will not get the pending records of delay topics that are not mirrored: {}; mirror those too",
            others.join(", ")
        );
        verdicts.harmful(StateKind::DelayCheckpoints, text);
    }
}

fn validates(values: &Values) -> bool {
    let is_on =
        |key: &str| values.get(key).is_some_and(|value| needs_ottla(ConfigResourceType::Topic, key, value));
    schemas::TOPIC_KEYS.into_iter().any(is_on)
}
