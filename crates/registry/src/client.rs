//! The client of a registry: of a cluster's own through its Kafka connections, or of any through HTTP.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_client::BoxFuture;
use ottla_protocol::budget::{Budget, Reservation};
use ottla_reports::{Cluster, QueryError};
use ottla_security::http::{Endpoint, HttpError, RequestPath};
use ottla_security::json;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use crate::api::{ApiError, Code, LIST_SIZE_MAX, MEDIA_TYPE, Request, Response};
use crate::framing::SchemaId;
use crate::record::{Reference, memory_of_value};
use crate::response_body::ResponseBody;
use crate::schema::{IMPORT_COUNT_MAX, SOURCE_SIZE_MAX, SchemaType, Source};
use crate::{attributes, subject};

/// The error of a request. A registry that cannot be reached has the code [`Code::Forwarding`].
pub type RegistryError = ApiError;

/// Estimated bytes that a caller holds for each byte of a response: the parsed result, and one copy.
const RESPONSE_FACTOR: usize = 2;

type Transport = dyn Fn(Outbound) -> BoxFuture<'static, Response> + Send + Sync;

/// A request whose path is not escaped yet.
struct Outbound {
    method: String,
    path: RequestPath,
    body: String,
}

/// A schema registry. Clones share their connections and their reservation.
#[derive(Clone)]
pub struct Registry {
    transport: Arc<Transport>,
    memory: Option<Arc<Memory>>,
}

/// The reservation for all responses that one client has read.
struct Memory {
    reserved: Mutex<Reservation>,
    /// Maximum size in bytes up to which `reserved` may grow in its budget.
    limit: usize,
}

/// A registry that is reached through HTTP.
struct Remote {
    endpoint: Endpoint,
    /// The URL without its user and password, for messages.
    url: String,
    /// The value of the header `authorization`, if the URL has a user or a password.
    authorization: Option<String>,
}

/// The references of one schema that have been requested so far.
#[derive(Default)]
struct Imports {
    names: BTreeSet<String>,
    /// Size in bytes of their texts, including those that still wait for their own references.
    size: usize,
}

/// A schema as the API returns it. The response for an id may lack the subject and the version.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Entry {
    /// The subject, with its context unless that is the default one.
    pub subject: String,
    /// The number of the version within its subject, from 1.
    pub version: i32,
    /// The id of the schema within its context.
    pub id: i32,
    /// The GUID, if the registry reports one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    /// The format. A response without one means Avro.
    pub schema_type: SchemaType,
    /// The versions that the text refers to directly.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "or_default")]
    pub references: Vec<Reference>,
    /// The text of the schema. Ottla omits it from a list with `brief=true`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub schema: String,
    /// `metadata`, or null.
    #[serde(skip_serializing_if = "Value::is_null", deserialize_with = "json::field")]
    pub metadata: Value,
    /// `ruleSet`, or null.
    #[serde(skip_serializing_if = "Value::is_null", deserialize_with = "json::field")]
    pub rule_set: Value,
    /// The [owner](crate::import::Import::owner), in a list with `owners=true`. Otherwise it is empty.
    #[serde(rename = "ottlaMirror", skip_serializing)]
    pub owner: String,
}

impl Registry {
    /// Creates a client that passes its requests to `send`.
    pub fn new(send: impl Fn(Request) -> BoxFuture<'static, Response> + Send + Sync + 'static) -> Self {
        Self::with_transport(move |Outbound { method, path, body }| {
            send(Request { method, path: path.to_string(), body })
        })
    }

    fn with_transport(
        send: impl Fn(Outbound) -> BoxFuture<'static, Response> + Send + Sync + 'static,
    ) -> Self {
        Self { transport: Arc::new(send), memory: None }
    }

    /// Returns the registry that the nodes of `cluster` have or name, with the rights of its user.
    #[must_use]
    pub fn of_cluster(cluster: &Cluster) -> Self {
        let cluster = cluster.clone();
        Self::new(move |request| {
            let cluster = cluster.clone();
            Box::pin(async move {
                query_cluster(&cluster, &request).await.unwrap_or_else(|error| match error {
                    QueryError::Unsupported => {
                        Code::NotFound.error("Apache Kafka has no built-in schema registry").into()
                    }
                    error => {
                        Code::Forwarding.error(format!("cannot reach the schema registry: {error}")).into()
                    }
                })
            })
        })
    }

    /// Returns the registry at a URL, which may contain `USER:PASSWORD@`. `ca_file` has the certificates to
    /// trust instead of the system's.
    ///
    /// Errors: the URL or the file is invalid. The message does not contain the password.
    pub fn at_url(url: &str, ca_file: Option<&Path>) -> Result<Self, String> {
        let invalid = || "the registry's URL must look like http://HOST:8081 or https://HOST".to_owned();
        let mut url = url::Url::parse(url).map_err(|_| invalid())?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(invalid());
        }

        // A password with an unescaped `#`, `?` or `/` is parsed as a part of the address, which errors show.
        if url.fragment().is_some() || url.query().is_some() || url.path().contains('@') {
            return Err(invalid());
        }

        // The user and the password move from the URL to a header.
        let login = format!("{}:{}", url.username(), url.password().unwrap_or_default());
        let mut authorization = None;
        if login != ":" {
            let decoded: Vec<_> = percent_decode_str(&login).collect();
            authorization = Some(format!("Basic {}", STANDARD.encode(decoded)));
        }
        url.set_username("").and(url.set_password(None)).map_err(|()| invalid())?;

        let mut trust = BTreeMap::new();
        if let Some(path) = ca_file {
            trust.insert("ssl.truststore.type".to_owned(), "PEM".to_owned());
            trust.insert("ssl.truststore.location".to_owned(), path.display().to_string());
        }

        let url = url.as_str().trim_end_matches('/').to_owned();
        let endpoint = Endpoint::new(&url, &trust).map_err(|error| error.to_string())?;
        let remote = Arc::new(Remote { endpoint, url, authorization });

        Ok(Self::with_transport(move |request| {
            let remote = Arc::clone(&remote);
            let sending = tokio::task::spawn_blocking(move || remote.send(&request));
            Box::pin(async {
                sending.await.unwrap_or_else(|error| Code::Forwarding.error(error.to_string()).into())
            })
        }))
    }

    /// Returns the same registry, whose requests fail after `deadline`.
    #[must_use]
    pub fn with_deadline(self, deadline: Instant) -> Self {
        let Self { transport, memory } = self;
        let timed = Self::with_transport(move |request| {
            let sending = transport(request);
            Box::pin(async move {
                let late = |_| Code::Forwarding.error("the schema registry did not respond in time").into();
                timeout_at(deadline, sending).await.unwrap_or_else(late)
            })
        });
        Self { memory, ..timed }
    }

    /// Returns a client for one request of a user. All that it reads stays reserved in `budget` until its
    /// last clone is dropped, so keep it as long as the results. Beyond `limit` bytes, reads fail with the
    /// status 429.
    #[must_use]
    pub fn with_budget(self, budget: &Budget, limit: usize) -> Self {
        let memory = Memory { reserved: Mutex::new(budget.reserve(0)), limit };
        Self { memory: Some(Arc::new(memory)), ..self }
    }

    /// Returns a client with the same budget, whose reservation is released separately.
    pub(crate) fn with_own_reservation(&self) -> Self {
        let Some(memory) = &self.memory else { return self.clone() };
        let reserved = memory.reserved.lock().unwrap_or_else(PoisonError::into_inner);
        self.clone().with_budget(reserved.budget(), memory.limit)
    }

    /// Adds `size` bytes to the reservation. Errors: the budget does not admit them.
    fn reserve(&self, size: usize) -> Result<(), RegistryError> {
        let Some(memory) = &self.memory else { return Ok(()) };
        let mut reserved = memory.reserved.lock().unwrap_or_else(PoisonError::into_inner);

        let total = reserved.amount() + size;
        if reserved.try_resize(total, memory.limit) {
            return Ok(());
        }
        let message = "the schemas of the requests in progress need too much memory; try again";
        Err(Code::TooManyRequests.error(message))
    }

    /// Sends a request, whose `body` may be null, and parses the response.
    pub async fn call<T: ResponseBody>(
        &self,
        method: &str,
        path: &RequestPath,
        body: &Value,
    ) -> Result<T, RegistryError> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let request = Outbound { method: method.to_owned(), path: path.clone(), body };

        // The request runs as a task of its own. Jobs block on this future, and a timer that they polled
        // would panic at shutdown.
        let sending = tokio::spawn((self.transport)(request));
        let Response { status, body } =
            sending.await.map_err(|error| Code::Forwarding.error(error.to_string()))?;

        if status == 200 {
            // Only reads count against the budget. A change has already happened, so its result must not be
            // replaced with an error.
            if method == "GET" {
                self.reserve(RESPONSE_FACTOR * body.len())?;
            }
            return T::parse(&body).map_err(|error| {
                Code::Forwarding.error(format!("invalid response of the schema registry: {error}"))
            });
        }

        let error = Value::parse(&body).unwrap_or_default();
        let message = error["message"].as_str().map_or_else(
            || format!("the schema registry returned the status {status}: check its URL and its log"),
            str::to_owned,
        );

        // A code is used only if its first three digits are the status, because `ApiError::status` is derived
        // from it.
        let code = error["error_code"]
            .as_u64()
            .and_then(|code| u32::try_from(code).ok())
            .filter(|code| code / 100 == u32::from(status));
        Err(ApiError { code: code.unwrap_or(status.into()), message })
    }

    /// Sends a `GET` request.
    pub async fn get<T: ResponseBody>(&self, path: &RequestPath) -> Result<T, RegistryError> {
        self.call("GET", path, &Value::Null).await
    }

    /// Reads one schema. Its attributes can be a hundred times as large in memory as in the response.
    async fn entry(&self, path: &RequestPath) -> Result<Entry, RegistryError> {
        let entry: Entry = self.get(path).await?;
        self.reserve(memory_of_value(&entry.metadata) + memory_of_value(&entry.rule_set))?;
        Ok(entry)
    }

    /// Returns the latest version of each subject that starts with `prefix`. Their texts may be missing.
    pub async fn subjects(&self, prefix: &str) -> Result<Vec<Entry>, RegistryError> {
        let mut path = RequestPath::new(&["schemas"]).with("latestOnly", true).with("brief", true);
        if !prefix.is_empty() {
            path = path.with("subjectPrefix", prefix);
        }
        self.get(&path).await
    }

    /// Returns a version of a subject: a number, or `latest`.
    pub async fn version(&self, subject: &str, version: &str) -> Result<Entry, RegistryError> {
        self.entry(&RequestPath::new(&["subjects", subject, "versions", version])).await
    }

    /// Returns `true` if `subject` has a live version. Errors: the registry neither confirms nor denies that.
    pub async fn has_subject(&self, subject: &str) -> Result<bool, RegistryError> {
        Ok(self.resolve_subject(subject).await?.is_some())
    }

    /// Returns the name under which the live versions of `subject` are stored, which differs for an alias, or
    /// `None` if it has none. Errors: the registry neither confirms nor denies that.
    pub(crate) async fn resolve_subject(&self, subject: &str) -> Result<Option<String>, RegistryError> {
        // Any other 404 may come from a wrong URL.
        let missing = [Code::SubjectNotFound as u32, Code::VersionNotFound as u32];

        let path = RequestPath::new(&["subjects", subject, "versions", "latest"]).with("cached", true);
        match self.with_own_reservation().entry(&path).await {
            Ok(latest) => Ok(Some(latest.subject)),
            Err(error) if missing.contains(&error.code) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the compatibility level that applies to a subject.
    pub async fn level(&self, subject: &str) -> Result<String, RegistryError> {
        let config: Value = self.get(&config_path(subject).with("defaultToGlobal", true)).await?;
        Ok(config["compatibilityLevel"].as_str().unwrap_or_default().to_owned())
    }

    /// Checks that records of `subject` can be written without a serializer, whichever version they have.
    ///
    /// Errors: a rule of the latest version or of the config applies to writes, or those cannot be read.
    pub async fn check_writable(&self, subject: &str) -> Result<(), RegistryError> {
        let registry = self.with_own_reservation();
        let path = RequestPath::new(&["subjects", subject, "versions", "latest"]).with("cached", true);
        let latest = default_if_missing(registry.entry(&path).await)?;

        // The subject may be an alias, or stand for that of another context.
        let subject = if latest.subject.is_empty() { subject } else { latest.subject.as_str() };
        let path = config_path(subject).with("defaultToGlobal", true).with("cached", true);
        let config = default_if_missing(registry.get::<Value>(&path).await)?;

        let inherited = attributes::merge(&config["defaultRuleSet"], &latest.rule_set);
        let rule_set = attributes::merge(&inherited, &config["overrideRuleSet"]);
        check_no_write_rule(&rule_set, subject)
    }

    /// Returns the schema that a record of `subject` names.
    pub async fn schema(&self, id: SchemaId, subject: &str) -> Result<Entry, RegistryError> {
        let (kind, number) = if let SchemaId::Number(number) = id { ("ids", number) } else { ("guids", 0) };
        let entry = self
            .entry(&RequestPath::new(&["schemas", kind, &id.to_string()]).with("subject", subject))
            .await?;

        // The schema may be from another context, in which its references are too.
        let subject = if entry.subject.is_empty() { subject.to_owned() } else { entry.subject };
        Ok(Entry { subject, id: number, ..entry })
    }

    /// Fetches the references of a schema.
    pub async fn source(&self, entry: &Entry) -> Result<Source, RegistryError> {
        let mut source = Source::new(entry.schema_type, &*entry.schema);
        self.add_imports(entry, &mut Imports::default(), &mut source).await?;
        Ok(source)
    }

    /// Adds the references of `entry` to `source`, each after its own references.
    fn add_imports<'a>(
        &'a self,
        entry: &'a Entry,
        imports: &'a mut Imports,
        source: &'a mut Source,
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move {
            for Reference { name, subject, version } in &entry.references {
                // A name is fetched once, which also ends a cycle.
                if !imports.names.insert(name.clone()) {
                    continue;
                }
                if imports.names.len() > IMPORT_COUNT_MAX || imports.size > SOURCE_SIZE_MAX {
                    return Err(Code::TooLarge.error("the schema has too many references"));
                }

                // A reference without a context is in that of its referrer. It may be soft-deleted.
                let subject = subject::qualify(subject::split(&entry.subject).0, subject);
                let path = RequestPath::new(&["subjects", &subject, "versions", &version.to_string()]);
                let import = self.entry(&path.with("deleted", true)).await?;
                imports.size += import.schema.len();

                self.add_imports(&import, imports, source).await?;
                source.imports.push((name.clone(), import.schema.into()));
            }
            Ok(())
        })
    }
}

impl Remote {
    /// Sends a request, and blocks until its response. A failure of the connection becomes an error response.
    fn send(&self, request: &Outbound) -> Response {
        let mut headers = vec![("content-type", MEDIA_TYPE)];
        if let Some(authorization) = &self.authorization {
            headers.push(("authorization", authorization.as_str()));
        }

        let size_max = LIST_SIZE_MAX as u64;
        match self.endpoint.send(&request.method, &request.path, &headers, &request.body, size_max) {
            Ok((status, body)) => Response { status, body: String::from_utf8_lossy(&body).into_owned() },
            Err(error @ HttpError::AmbiguousPath) => Code::InvalidSubject.error(error.to_string()).into(),
            Err(error) => {
                let url = &self.url;
                Code::Forwarding.error(format!("cannot reach the schema registry {url}: {error}")).into()
            }
        }
    }
}

impl Entry {
    /// Checks that a record can be written without a serializer.
    ///
    /// Errors: a rule applies to writes. For example, a field would be stored without its encryption.
    pub fn check_writable(&self) -> Result<(), RegistryError> {
        check_no_write_rule(&self.rule_set, &format!("the schema {}", self.id))
    }

    /// Errors: a rule changes the encoded payload.
    pub(crate) fn check_readable(&self) -> Result<(), RegistryError> {
        let Some(rule) = attributes::payload_transform(&self.rule_set) else { return Ok(()) };
        let name = &rule["name"];
        Err(Code::Unprocessable
            .error(format!("its rule {name} encodes the payload, and Ottla runs no rules")))
    }

    /// Returns the text with one field on each line, for people.
    #[must_use]
    pub fn indented(&self) -> String {
        if self.schema_type == SchemaType::Protobuf {
            self.schema.clone()
        } else {
            crate::schema::indent_json(&self.schema)
        }
    }
}

/// Returns the path of the config of a subject, or of the global config if `subject` is empty.
#[must_use]
pub fn config_path(subject: &str) -> RequestPath {
    if subject.is_empty() { RequestPath::new(&["config"]) } else { RequestPath::new(&["config", subject]) }
}

/// Errors: a rule changes or checks the data that is written. The message names `owner` as the rule's origin.
fn check_no_write_rule(rule_set: &Value, owner: &str) -> Result<(), RegistryError> {
    let Some(rule) = attributes::write_rule(rule_set) else { return Ok(()) };
    Err(Code::Unprocessable.error(format!(
        "the rule {} of {owner} changes the data or checks it, and Ottla runs no rules: produce with a serializer",
        rule["name"]
    )))
}

fn default_if_missing<T: Default>(result: Result<T, RegistryError>) -> Result<T, RegistryError> {
    match result {
        Err(error) if error.status() == 404 => Ok(T::default()),
        result => result,
    }
}

/// Sends a request to any broker. If that one is in safe mode, it tries the others.
async fn query_cluster(cluster: &Cluster, request: &Request) -> Result<Response, QueryError> {
    let first = cluster.query_any(request).await?;
    if !is_from_safe_mode(&first) {
        return Ok(first);
    }

    for broker in cluster.brokers().await? {
        if let Ok(response) = cluster.query(broker, request).await
            && !is_from_safe_mode(&response)
        {
            return Ok(response);
        }
    }
    Ok(first)
}

fn is_from_safe_mode(response: &Response) -> bool {
    let has_code = |error: Value| error["error_code"] == Code::SafeMode as u32;
    response.status == 503 && Value::parse(&response.body).is_ok_and(has_code)
}

fn or_default<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<Reference>, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}
