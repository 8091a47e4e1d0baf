//! The state of a cluster that limits its return to Apache Kafka.

use ottla_metadata::config::flows::{FLOW_USER, UNSET_FLOW_USER};
use ottla_metadata::config::followed::{FOLLOWED, LINK_SCOPE};
use ottla_metadata::config::protection::DELETE_PROTECTION;
use ottla_metadata::config::schemas;
use ottla_metadata::config::tables;
use ottla_reports::format::counted;
use ottla_reports::report::{
    AnyQuery, CorruptRangeReport, CorruptRangesQuery, MirrorsQuery, Query, TrashQuery,
};
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};
use ottla_client::ConfigSource;
use ottla_metadata::config::queues;
use ottla_metadata::features::METADATA_VERSION;
use ottla_metadata::image::{PINNED_PARTITIONS, ZOOKEEPER_ROLLBACK_ENABLE};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::list_config_resources_request::ListConfigResourcesRequest;
use ottla_protocol::messages::ottla_query_request::OttlaQueryRequest;

use super::program::{Program, Release};
use super::survey::{BROKER_RESOURCE, Node, Survey, Surveyor, TOPIC_RESOURCE, configs_request, resource};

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
    /// One sentence for each config that Kafka would not honor, and one for the trash, each with its remedy.
    pub warnings: Vec<String>,
    /// The corrupt ranges of all brokers. Kafka's recovery would truncate the logs there.
    pub corrupt_ranges: Vec<CorruptRangeReport>,
    /// The mirrors that are not promoted. Kafka would make their topics writable without the reset batch.
    pub mirrors: BTreeSet<String>,
}

impl WayBack {
    /// Reads the configs, the trash, the corrupt ranges and the mirrors from the brokers of `survey` that run
    /// Ottla. Without such a broker, there is nothing to read.
    ///
    /// Errors: a broker does not respond or rejects a query, or the user may not describe the cluster's
    /// configs.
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
                    &[DELETE_PROTECTION],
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

            if index == 0 {
                found.warnings.extend(trash_warning(surveyor, broker).await);
            }

            let ranges = query_list(surveyor, broker, CorruptRangesQuery {}).await;
            let ranges = ranges.with_context(|| format!("cannot query the logs of broker {id}"))?;
            found.corrupt_ranges.extend(ranges);

            let mirrors = query_list(surveyor, broker, MirrorsQuery {}).await;
            let mirrors = mirrors.with_context(|| format!("cannot query the mirrors of broker {id}"))?;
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

    /// Checks that Kafka would keep all that the cluster has.
    ///
    /// Errors: there are warnings. The message has each with its remedy.
    pub fn check_warnings(&self) -> anyhow::Result<()> {
        ensure!(
            self.warnings.is_empty(),
            "the return to Kafka is refused, and nothing was changed\n  {}\n  Follow this advice, or add \
             --accept-warnings.",
            self.warnings.join("\n  ")
        );
        Ok(())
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
        } else if key == DELETE_PROTECTION {
            if value.trim().eq_ignore_ascii_case("true") {
                self.warnings.push(format!(
                    "{subject} has {key}={value}, which Kafka does not honor: protect it with ACLs instead, \
                     and run `ottla {command} --set {key}=false`"
                ));
            }
        } else if key == FLOW_USER {
            self.warnings.push(format!(
                "{subject} has {key}={value}, which Kafka does not honor: remove it with `ottla {command} \
                 --set {key}={UNSET_FLOW_USER}`"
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

/// Returns a warning unless the trash is known to be empty.
async fn trash_warning(surveyor: &Surveyor, broker: &Node) -> Option<String> {
    match query_list(surveyor, broker, TrashQuery::default()).await {
        Ok(trash) if trash.entries.is_empty() => None,
        Ok(trash) => Some(format!(
            "the trash has {}, which Kafka can neither restore nor erase: restore what you need, and run \
             `ottla trash empty --all`",
            counted(trash.entries.len(), "topic")
        )),
        Err(error) => Some(format!("the trash, which Kafka never erases, could not be listed: {error:#}")),
    }
}

/// Returns the list with which `broker` responds to `query`.
///
/// Errors: the broker does not respond, or rejects the query. An empty list would let a roll to Kafka
/// proceed, so it must not stand in for a result that is unknown.
async fn query_list<Q: Query>(surveyor: &Surveyor, broker: &Node, query: Q) -> anyhow::Result<Q::Result> {
    let query: AnyQuery = query.into();
    let request = OttlaQueryRequest { query: serde_json::to_vec(&query)?.into() };
    let response = surveyor.send(broker, &request).await?;

    match ErrorCode(response.error_code) {
        ErrorCode::NONE => Ok(serde_json::from_slice(&response.result)?),
        code @ ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            bail!("{}\n  The user needs the operation describe on the cluster.", code.message())
        }
        code => bail!("{}", code.message()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_client::{Address, Client, ClientOptions, OpenFuture, Transport};
    use ottla_metadata::features::MetadataVersion;
    use ottla_protocol::api::ApiKey;
    use ottla_protocol::frame::{begin_response, decode_request_head, end_frame};
    use ottla_protocol::messages::Message;
    use ottla_protocol::messages::api_versions_response::{ApiVersion, ApiVersionsResponse};
    use ottla_protocol::messages::describe_configs_response::DescribeConfigsResponse;
    use ottla_protocol::messages::list_config_resources_response::ListConfigResourcesResponse;
    use ottla_protocol::messages::metadata_response::{MetadataResponse, MetadataResponseBroker};
    use ottla_protocol::messages::ottla_query_response::OttlaQueryResponse;
    use ottla_protocol::wire::{Reader, Writer};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;
    use crate::migrate::survey::example;

    /// A broker without configs. It responds to `query` with `code` and `result`, and to every other query
    /// with an empty list.
    #[derive(Clone, Debug)]
    struct MockBroker {
        /// The JSON of the query.
        query: Vec<u8>,
        code: ErrorCode,
        result: &'static str,
    }

    impl Transport for MockBroker {
        fn open<'a>(&'a self, _address: &'a Address) -> OpenFuture<'a> {
            let (client_end, broker_end) = tokio::io::duplex(64 << 10);
            tokio::spawn(self.clone().serve(broker_end));

            let (reader, writer) = tokio::io::split(client_end);
            Box::pin(async { Ok((Box::new(reader) as _, Box::new(writer) as _)) })
        }
    }

    impl MockBroker {
        async fn serve(self, mut stream: DuplexStream) -> std::io::Result<()> {
            loop {
                let mut frame = vec![0; stream.read_u32().await? as usize];
                stream.read_exact(&mut frame).await?;
                let head = decode_request_head(&frame).unwrap();

                let mut writer = Writer::new();
                let start = begin_response(&mut writer, head.api_key, head.api_version, head.correlation_id);
                writer.raw(&self.respond(head.api_key, head.api_version, &frame[head.body_start..]));
                end_frame(&mut writer, start, 0).unwrap();
                stream.write_all(&writer.into_vec()).await?;
            }
        }

        fn respond(&self, api: ApiKey, version: i16, body: &[u8]) -> Vec<u8> {
            match api {
                ApiKey::ApiVersions => {
                    let api_keys = ApiKey::ALL.iter().map(|&key| ApiVersion {
                        api_key: key.into(),
                        min_version: key.min_version(),
                        max_version: key.max_stable_version(),
                    });
                    ApiVersionsResponse { api_keys: api_keys.collect(), ..Default::default() }.to_vec(version)
                }
                ApiKey::Metadata => {
                    let broker =
                        MetadataResponseBroker { host: "b".to_owned(), port: 1, ..Default::default() };
                    MetadataResponse { brokers: vec![broker], ..Default::default() }.to_vec(version)
                }
                ApiKey::ListConfigResources => ListConfigResourcesResponse::default().to_vec(version),
                ApiKey::DescribeConfigs => DescribeConfigsResponse::default().to_vec(version),
                ApiKey::OttlaQuery => {
                    let request = OttlaQueryRequest::decode(&mut Reader::new(body), version).unwrap();
                    let mut response = OttlaQueryResponse { result: "[]".into(), ..Default::default() };
                    if request.query == self.query {
                        response.error_code = self.code.0;
                        response.result = self.result.into();
                    }
                    response.to_vec(version)
                }
                _ => panic!("unexpected request {api:?}"),
            }
        }
    }

    #[tokio::test]
    async fn failed_query_does_not_count_as_an_empty_result() {
        for query in [AnyQuery::from(CorruptRangesQuery {}), AnyQuery::from(MirrorsQuery {})] {
            for (code, result, is_accepted) in [
                (ErrorCode::NONE, "[]", true),
                (ErrorCode::INVALID_REQUEST, "", false),
                (ErrorCode::THROTTLING_QUOTA_EXCEEDED, "", false),
                (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, "", false),
                (ErrorCode::NONE, "[7]", false),
            ] {
                let broker = MockBroker { query: serde_json::to_vec(&query).unwrap(), code, result };
                let mut options = ClientOptions::default();
                options.connection.transport = Some(Arc::new(broker));
                let client = Client::builder("b:1").options(options).connect().await.unwrap();

                let fetched = WayBack::fetch(&Surveyor::new(&client), &example::cluster("o")).await;
                assert_eq!(fetched.is_ok(), is_accepted, "{query:?}, {code}, `{result}`: {fetched:?}");
            }
        }
    }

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
