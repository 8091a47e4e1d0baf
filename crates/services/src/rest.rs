//! Producing over HTTP, with the stateless part of the API of Confluent's REST Proxy
//! (docs/design/schemas.md#registry).
//!
//! Like the console, it is a client that impersonates its user, so ACLs, quotas and the audit log apply.

mod delivery;
mod produce;
mod read;
mod refusal;
mod rejections;
mod stream;

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use axum::http::request::Parts;
use ottla_client::{AutoCreate, BoxFuture, Client, Impersonation, Topic};
use ottla_metadata::image::MetadataImage;
use ottla_monitor::{Clusters, Monitor};
use ottla_protocol::budget::Reservation;
use ottla_protocol::error::ErrorCode;
use ottla_registry::Registry;
use ottla_registry::api::{ApiError, Code, Response};
use ottla_registry::schema::SchemaType;
use ottla_registry::turns::Turns;
use ottla_registry::workers::{self, Workers};
use serde_json::{Value, json};

use super::registry::SharedRegistry;
use super::{Context, Definition};
use crate::http::{Api, ApiRequest, RequestMemory, Requester, StreamHandler};

pub(super) const SERVICE: Definition = Definition {
    name: "rest",
    state: &[],
    has_role: |sources| {
        sources.inter_broker_address.is_some() && sources.config.registry.rest_listener.is_some()
    },
    run: |context| Box::pin(run(context)),
};

const CLIENT_ID: &str = "ottla-rest";
const V2_MEDIA_TYPE: &str = "application/vnd.kafka.v2+json";
/// Maximum time for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(40);
/// Maximum number of users with open connections.
const CLIENT_COUNT_MAX: usize = 256;
/// Maximum number of requests that are parsed or encoded at once.
const JOB_COUNT_MAX: usize = 16;
/// The error codes of Confluent's REST Proxy.
const NO_TOPIC: u32 = 40401;
const NO_PARTITION: u32 = 40402;

/// The form of a key or a value in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    /// Base64.
    Binary,
    Json,
    Text,
    /// JSON for a schema of this type, or of any.
    Schema(Option<SchemaType>),
}

/// The formats of version 2, with their media types.
const FORMATS: [(&str, Format); 5] = [
    ("application/vnd.kafka.binary.v2+json", Format::Binary),
    ("application/vnd.kafka.json.v2+json", Format::Json),
    ("application/vnd.kafka.avro.v2+json", Format::Schema(Some(SchemaType::Avro))),
    ("application/vnd.kafka.protobuf.v2+json", Format::Schema(Some(SchemaType::Protobuf))),
    ("application/vnd.kafka.jsonschema.v2+json", Format::Schema(Some(SchemaType::Json))),
];

struct Service {
    monitor: Arc<Monitor>,
    registry: Arc<SharedRegistry>,
    clusters: Clusters,
    memory: RequestMemory,
    jobs: Turns,
    /// Whether an ACL names a host, with the image that this is from.
    has_host_acls: Mutex<(Weak<MetadataImage>, bool)>,
}

/// A request that is being handled.
struct Call<'a> {
    service: &'a Service,
    request: &'a ApiRequest,
    reserved: &'a mut Reservation,
    /// It has the rights of the request's user.
    client: Client,
}

async fn run(Context { monitor, registry, connection_count_max, .. }: Context) {
    let Some(listener) = registry.rest_listener.clone() else { return };
    let service = Arc::new(Service {
        memory: RequestMemory::new(&monitor.sources.config),
        monitor: Arc::clone(&monitor),
        registry,
        clusters: Clusters::new(CLIENT_ID, CLIENT_COUNT_MAX),
        jobs: Turns::new(JOB_COUNT_MAX),
        has_host_acls: Mutex::default(),
    });

    let Err(error) = tokio::select! {
        result = listener.serve(Arc::clone(&service) as _, monitor, connection_count_max) => result,
        never = service.clusters.close_idle() => Ok(never),
    };
    tracing::warn!(%error, "failed to serve the HTTP producer; retrying");
}

impl Api for Service {
    fn memory(&self) -> &RequestMemory {
        &self.memory
    }

    fn body_size_max(&self) -> usize {
        self.monitor.sources.config.registry.rest_body_size_max
    }

    fn handle<'a>(
        self: Arc<Self>,
        request: ApiRequest,
        reserved: &'a mut Reservation,
    ) -> BoxFuture<'a, (Response, &'static str)> {
        Box::pin(async move {
            let handling = async {
                let client = self.client(&request.requester).await?;
                Call { service: &self, request: &request, reserved, client }.route().await
            };
            let result =
                tokio::time::timeout(REQUEST_TIMEOUT, handling).await.unwrap_or_else(|_| Err(timed_out()));

            let accepted = request.media_type("accept");
            let media_type = match FORMATS.into_iter().find(|(name, _)| *name == accepted) {
                _ if path_segments(&request.head).starts_with(&["v3"]) || accepted == "application/json" => {
                    "application/json"
                }
                Some((name, _)) if request.head.method == "GET" => name,
                _ => V2_MEDIA_TYPE,
            };
            (result.unwrap_or_else(Response::from), media_type)
        })
    }

    fn open_stream(self: Arc<Self>, head: &Parts, requester: &Requester) -> Option<Box<dyn StreamHandler>> {
        Some(Box::new(stream::ProduceStream::open(self, head, requester)?))
    }
}

impl Service {
    /// Returns a client with the rights of `requester`. Errors: it cannot connect.
    async fn client(&self, requester: &Requester) -> Result<Client, ApiError> {
        let connected = self.clusters.get(&self.monitor.sources, self.impersonation(requester)).await;
        let cluster = connected.map_err(|error| ApiError { code: 503, message: error.to_string() })?;
        Ok(cluster.client().clone())
    }

    /// Errors: `id` is that of another cluster.
    fn check_cluster_id(&self, id: &str) -> Result<(), ApiError> {
        let own = &self.monitor.sources.cluster_id;
        if id == own { Ok(()) } else { Err(Code::NotFound.error(format!("the cluster's id is {own}"))) }
    }

    /// Returns the identity in which the client of `requester` acts, or `None` without an authorizer. The
    /// devices of one user share their connections, unless an ACL tells their addresses apart.
    fn impersonation(&self, requester: &Requester) -> Option<Impersonation> {
        let sources = &self.monitor.sources;
        if !sources.config.authorizer.is_enabled {
            return None;
        }

        let image = sources.image();
        let mut cached = self.has_host_acls.lock().unwrap_or_else(PoisonError::into_inner);
        if cached.0.as_ptr() != Arc::as_ptr(&image) {
            *cached = (Arc::downgrade(&image), image.acls.by_id().values().any(|acl| acl.host != "*"));
        }

        let address = if cached.1 { requester.address } else { Ipv4Addr::UNSPECIFIED.into() };
        Some(Impersonation { user: Arc::clone(&requester.user), address })
    }
}

impl Call<'_> {
    async fn route(&mut self) -> Result<Response, ApiError> {
        let head = &self.request.head;
        let cluster_id = &self.service.monitor.sources.cluster_id;
        let segments = path_segments(head);
        if let ["v3", "clusters", id, ..] = &*segments {
            self.service.check_cluster_id(id)?;
        }

        let cluster = || json!({ "kind": "KafkaCluster", "cluster_id": cluster_id });
        let value = match (head.method.as_str(), &*segments) {
            ("POST", ["topics", topic]) => {
                return self
                    .produce_v2(topic, None)
                    .await
                    .inspect_err(|error| self.count_rejection(topic, error));
            }
            ("POST", ["topics", topic, "partitions", index]) => {
                return self
                    .produce_v2(topic, Some(index))
                    .await
                    .inspect_err(|error| self.count_rejection(topic, error));
            }
            ("POST", ["v3", "clusters", _, "topics", topic, "records"]) => {
                return self.produce_v3(topic).await.inspect_err(|error| self.count_rejection(topic, error));
            }
            ("GET", ["topics", topic, "partitions", index, "records"]) => {
                return self.read_records(topic, index).await;
            }
            ("GET", []) => json!({}),
            ("GET", ["v3", "clusters"]) => json!({ "kind": "KafkaClusterList", "data": [cluster()] }),
            ("GET", ["v3", "clusters", _]) => cluster(),
            ("GET", ["brokers"]) => self.brokers().await?,
            ("GET", ["topics"]) => self.topics().await?,
            ("GET", ["topics", topic, rest @ ..]) => self.describe(topic, rest).await?,
            (_, ["consumers", ..]) => {
                return Err(Code::NotFound.error("there are no consumer instances: read GET /topics/T/partitions/P/records, or use a Kafka client"));
            }
            _ => return Err(Code::NotFound.error("HTTP 404 Not Found")),
        };
        Ok(Response { status: 200, body: Value::to_string(&value) })
    }

    /// Returns a topic's metadata. It never creates the topic.
    async fn topic(&self, name: &str) -> Result<Arc<Topic>, ApiError> {
        let missing =
            || ApiError { code: NO_TOPIC, message: format!("Topic {name} not found: create it first") };
        ottla_metadata::topic_name::validate(name).map_err(|_| missing())?;

        // The client's cached metadata is used only if it agrees with this node's image.
        let image = self.service.monitor.sources.image();
        let is_current = |topic: &&Arc<Topic>| {
            image
                .topics
                .by_name(name)
                .is_some_and(|known| known.id == topic.id && known.partitions.len() == topic.partitions.len())
        };
        if let Some(topic) = self.client.cluster().topics.get(name).filter(is_current) {
            return Ok(Arc::clone(topic));
        }

        self.client.refresh(&[name], AutoCreate::Forbidden).await.map_err(|error| from_client(&error))?;
        self.client.find_topic(name, AutoCreate::Forbidden).await.map_err(|error| match error.code() {
            Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => missing(),
            _ => from_client(&error),
        })
    }

    /// Returns the registry with the rights and the memory budget of the request's user.
    fn registry(&self) -> Registry {
        let registry = Arc::clone(&self.service.registry);
        let requester = self.request.requester.clone();
        let client = Registry::new(move |request| registry.call(request, requester.clone()));
        self.service.memory.charging(client, &self.request.requester)
    }

    /// Returns the schema workers for one job of the request's user.
    fn workers(&self) -> Workers {
        let tenant = self.request.requester.tenant.clone();
        Workers::new(&self.service.registry.workers, tenant).with_timeout(workers::TIMEOUT)
    }

    async fn run_job<T: Send + 'static, E: From<ApiError> + Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, E> + Send + 'static,
    ) -> Result<T, E> {
        self.service.jobs.run(&self.request.requester.tenant, work).await?
    }
}

/// Returns the first segments of a request's path. Confluent's brokers have version 3 below `/kafka`, which
/// is left out.
fn path_segments(head: &Parts) -> Vec<&str> {
    let path = head.uri.path().trim_matches('/');
    let unprefixed = path.strip_prefix("kafka/").filter(|rest| rest.starts_with("v3/"));
    unprefixed.unwrap_or(path).split_terminator('/').take(8).collect()
}

/// Errors: the topic has no partition with this index.
fn partition_index(topic: &Topic, text: &str) -> Result<i32, ApiError> {
    let index = text.parse().ok().filter(|index| topic.partition(*index).is_some());
    index.ok_or_else(|| ApiError {
        code: NO_PARTITION,
        message: format!("Partition {text} not found: the topic has {}", topic.partitions.len()),
    })
}

fn from_client(error: &ottla_client::Error) -> ApiError {
    from_code(error.code(), error.to_string())
}

/// Returns the error for a Kafka error, or for a lost connection if there is no `code`.
fn from_code(code: Option<ErrorCode>, message: String) -> ApiError {
    match code {
        Some(code) if code.name().ends_with("AUTHORIZATION_FAILED") => Code::Forbidden.error(message),
        Some(code) if !code.is_retriable() => Code::Unprocessable.error(message),
        _ => unavailable(message),
    }
}

fn timed_out() -> ApiError {
    unavailable("the cluster did not respond in time; records may still be written")
}

fn unavailable(message: impl Into<String>) -> ApiError {
    ApiError { code: 50301, message: message.into() }
}
