//! The state of a cluster that limits its return to Apache Kafka.

use ottla_metadata::config::flows::{FLOW_USER, NO_FLOW_USER};
use ottla_metadata::config::followed::{FOLLOWED, LINK_SCOPE};
use ottla_metadata::config::schemas;
use ottla_metadata::config::tables;
use ottla_reports::report::{AnyQuery, CorruptRangeReport, CorruptRangesQuery, MirrorReport, MirrorsQuery};
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, ensure};
use ottla_client::ConfigSource;
use ottla_metadata::config::queues;
use ottla_metadata::features::METADATA_VERSION;
use ottla_metadata::image::{PINNED_PARTITIONS, ZOOKEEPER_ROLLBACK_ENABLE};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::list_config_resources_request::ListConfigResourcesRequest;
use ottla_protocol::messages::ottla_query_request::OttlaQueryRequest;

use super::program::{Program, Release};
use super::survey::{BROKER_RESOURCE, Survey, Surveyor, TOPIC_RESOURCE, configs_request, resource};

/// The first release of Kafka that supports each level of the features other than `metadata.version`.
const FIRST_RELEASES: [(&str, &[Release]); 6] = [
    ("eligible.leader.replicas.version", &[Release(4, 0)]),
    ("group.version", &[Release(4, 0)]),
    ("kraft.version", &[Release(3, 9)]),
    ("share.version", &[Release(4, 1), Release(4, 4)]),
    ("streams.version", &[Release(4, 2)]),
    ("transaction.version", &[Release(4, 0), Release(4, 0)]),
];

const GROUP_RESOURCE: i8 = 32;
const ACK_DURABILITY: &str = "ack.durability";
const SEGMENT_BYTES: &str = "segment.bytes";
/// The minimum of `segment.bytes` in Kafka 4 (KIP-1030).
const KAFKA_4_SEGMENT_BYTES_MIN: i64 = 1 << 20;

/// The dynamic configs and the corruption that matter for a return to Kafka.
#[derive(Debug, Default)]
pub struct WayBack {
    /// Whether the cluster was taken over from ZooKeeper, and is not finalized.
    pub is_zookeeper_rollback_enabled: bool,
    /// One sentence for each config that Kafka would not honor, with its remedy.
    pub warnings: Vec<String>,
    /// The corrupt ranges of all brokers. Kafka's recovery would truncate the logs there.
    pub corrupt_ranges: Vec<CorruptRangeReport>,
    /// The mirrors that are not promoted. Kafka would make their topics writable without the reset batch.
    pub mirrors: BTreeSet<String>,
}

impl WayBack {
    /// Reads the configs, the corrupt ranges and the mirrors from the brokers of `survey` that run Ottla.
    /// Without such a broker, there is nothing to read.
    ///
    /// Errors: a broker does not respond, or the user may not describe the cluster's configs.
    pub async fn fetch(surveyor: &Surveyor, survey: &Survey) -> anyhow::Result<Self> {
        let mut found = Self::default();
        let brokers =
            survey.nodes.values().filter(|node| node.program.as_ref().is_some_and(Program::is_ottla));
        for (index, broker) in brokers.filter(|node| node.is_serving).enumerate() {
            let id = broker.id;

            // Each broker describes its own configs. Those of the cluster, its topics and its groups are the
            // same everywhere, so only the first broker describes them.
            let mut resources = vec![resource(BROKER_RESOURCE, &id.to_string(), &[])];
            if index == 0 {
                resources.push(resource(BROKER_RESOURCE, "", &[]));
                let keys = [
                    &[ACK_DURABILITY, SEGMENT_BYTES, PINNED_PARTITIONS, LINK_SCOPE, tables::MODE][..],
                    &queues::TOPIC_KEYS,
                    &schemas::TOPIC_KEYS,
                ]
                .concat();
                let topic = |name| resource(TOPIC_RESOURCE, name, &keys);

                let groups = ListConfigResourcesRequest { resource_types: vec![GROUP_RESOURCE] };
                let groups =
                    surveyor.send(broker, &groups).await.context("cannot list the groups with configs")?;
                let group_keys = [&queues::GROUP_KEYS[..], &[FLOW_USER, FOLLOWED, LINK_SCOPE]].concat();
                let group = |name| resource(GROUP_RESOURCE, name, &group_keys);
                resources.extend(groups.config_resources.iter().map(|listed| group(&listed.resource_name)));
                resources.extend(survey.topics().into_iter().map(topic));
            }

            let response = surveyor.send(broker, &configs_request(resources)).await;
            let response = response.with_context(|| format!("cannot describe the configs of broker {id}"))?;
            for result in response.results {
                let code = ErrorCode(result.error_code);

                // An error is ignored for a topic or a group, but not for a broker. A roll has its own check
                // for topics that the user may not describe.
                ensure!(
                    code == ErrorCode::NONE || result.resource_type != BROKER_RESOURCE,
                    "cannot describe the configs of broker {id}: {}\n  The user needs the operation \
                     describe-configs on the cluster.",
                    code.message()
                );
                for config in result.configs {
                    let value = config.value.as_deref().unwrap_or_default();
                    found.add(config.config_source.into(), &result.resource_name, &config.name, value);
                }
            }

            let query = serde_json::to_vec(&AnyQuery::from(CorruptRangesQuery {}))?.into();
            let response = surveyor.send(broker, &OttlaQueryRequest { query }).await;
            let response = response.with_context(|| format!("cannot query the logs of broker {id}"))?;
            // An older Ottla does not know the query, and keeps no corrupt ranges. Unlike the query for
            // mirrors, this one is never denied: it omits the topics that the user may not describe.
            found
                .corrupt_ranges
                .extend(serde_json::from_slice::<Vec<_>>(&response.result).unwrap_or_default());

            let query = serde_json::to_vec(&AnyQuery::from(MirrorsQuery {}))?.into();
            let response = surveyor.send(broker, &OttlaQueryRequest { query }).await;
            let response = response.with_context(|| format!("cannot query the mirrors of broker {id}"))?;
            ensure!(
                ErrorCode(response.error_code) != ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
                "cannot list the mirrors\n  The user needs the operation describe on the cluster."
            );
            let mirrors = serde_json::from_slice::<Vec<MirrorReport>>(&response.result).unwrap_or_default();
            found.mirrors.extend(mirrors.into_iter().map(|mirror| mirror.name));
        }
        Ok(found)
    }

    /// Returns the reason why a mirror or corruption forbids a return to Kafka, with the remedy.
    pub fn obstacle(&self) -> Option<String> {
        if let Some(name) = self.mirrors.first() {
            return Some(format!(
                "the mirror {name} is not promoted, and Kafka would take new records in its topics for duplicates\n  Run \
                 `ottla mirror promote {name}` first."
            ));
        }
        let range = self.corrupt_ranges.first()?;
        Some(format!(
            "{range}, and Kafka would discard all later records\n  Start its other replicas, or run `ottla topic \
             skip-corrupt {}:{}`. `ottla diagnose` lists all corrupt records.",
            range.topic, range.partition
        ))
    }

    /// Adds one config of the topic or broker `name`, if it is set on that resource itself.
    fn add(&mut self, source: ConfigSource, name: &str, key: &str, value: &str) {
        let (subject, command) = match source {
            ConfigSource::Topic => (format!("topic {name}"), format!("topic alter {name}")),
            ConfigSource::Group => (format!("group {name}"), format!("group alter {name}")),
            ConfigSource::DynamicBroker => (format!("broker {name}"), format!("broker alter {name}")),
            ConfigSource::DynamicBrokerDefault if name.is_empty() => {
                ("the cluster".to_owned(), "broker alter --all".to_owned())
            }
            _ => return,
        };

        if key == ZOOKEEPER_ROLLBACK_ENABLE {
            self.is_zookeeper_rollback_enabled = value.eq_ignore_ascii_case("true");
        } else if key == queues::DELAY_TARGET {
            self.warnings.push(format!(
                "{subject} is a delay topic, whose records Kafka does not release, but deletes after its retention: \
                 wait until `ottla queue list` shows none, and delete it with `ottla topic delete {name}`"
            ));
        } else if key == FLOW_USER {
            self.warnings.push(format!(
                "{subject} has {key}={value}, which Kafka does not honor: remove it with `ottla {command} \
                 --set {key}={NO_FLOW_USER}`"
            ));
        } else if key == ACK_DURABILITY
            || key == queues::BACKOFF_MODE
            || key.starts_with("ottla.")
            || schemas::TOPIC_KEYS.contains(&key)
        {
            self.warnings.push(format!(
                "{subject} has {key}={value}, which Kafka does not honor: remove it with `ottla {command} \
                 --delete {key}`"
            ));
        } else if key == SEGMENT_BYTES
            && value.parse().is_ok_and(|size: i64| size < KAFKA_4_SEGMENT_BYTES_MIN)
        {
            self.warnings.push(format!(
                "{subject} has {key}={value}, which can keep Kafka 4 from starting: raise it with `ottla \
                 {command} --set {key}={KAFKA_4_SEGMENT_BYTES_MIN}`"
            ));
        }
    }
}

/// Returns the oldest release of Kafka that supports all `features`, or `None` if a level is unknown.
pub fn oldest_release(features: &BTreeMap<String, i16>) -> Option<Release> {
    let mut oldest = Release::of_metadata_version(*features.get(METADATA_VERSION)?)?;
    for (name, level) in features.iter().filter(|(name, level)| *name != METADATA_VERSION && **level > 0) {
        let (_, releases) = FIRST_RELEASES.iter().find(|(feature, _)| feature == name)?;
        oldest = oldest.max(*releases.get(usize::try_from(level - 1).ok()?)?);
    }
    Some(oldest)
}

#[cfg(test)]
mod tests {
    use ottla_metadata::features::MetadataVersion;

    use super::*;

    fn oldest(features: &[(&str, i16)]) -> Option<Release> {
        oldest_release(&features.iter().map(|&(name, level)| (name.to_owned(), level)).collect())
    }

    #[test]
    fn oldest_release_is_that_of_the_newest_feature_level() {
        assert_eq!(oldest(&[(METADATA_VERSION, 21), ("kraft.version", 1)]), Some(Release(3, 9)));
        assert_eq!(oldest(&[(METADATA_VERSION, 21), ("transaction.version", 2)]), Some(Release(4, 0)));
        assert_eq!(oldest(&[(METADATA_VERSION, 30), ("share.version", 2)]), Some(Release(4, 4)));
        assert_eq!(oldest(&[(METADATA_VERSION, 30), ("share.version", 3)]), None);
        assert_eq!(oldest(&[]), None);
    }

    #[test]
    fn default_levels_of_a_release_need_that_release() {
        for version in MetadataVersion::all().filter(|version| version.is_production()) {
            let levels: Vec<_> = version.default_levels().collect();
            assert_eq!(oldest(&levels).unwrap().to_string(), version.release());
        }
    }

    #[test]
    fn only_configs_that_are_set_on_the_resource_itself_are_reported() {
        let mut found = WayBack::default();
        found.add(ConfigSource::DynamicBrokerDefault, "1", ACK_DURABILITY, "synced");
        found.add(ConfigSource::Default, "orders", ACK_DURABILITY, "auto");
        found.add(ConfigSource::Topic, "orders", SEGMENT_BYTES, "1048576");
        found.add(ConfigSource::DynamicBrokerDefault, "", ZOOKEEPER_ROLLBACK_ENABLE, "true");
        assert!(found.warnings.is_empty() && found.is_zookeeper_rollback_enabled);
        found.add(ConfigSource::DynamicBrokerDefault, "", ACK_DURABILITY, "synced");
        found.add(ConfigSource::Topic, "orders", SEGMENT_BYTES, "1048575");
        let subjects: Vec<_> = found.warnings.iter().filter_map(|it| it.split(',').next()).collect();
        assert_eq!(
            subjects,
            ["the cluster has ack.durability=synced", "topic orders has segment.bytes=1048575"]
        );
    }
}
