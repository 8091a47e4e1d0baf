//! The subjects of the schema registry, with their versions and topics.

mod page;

use std::collections::BTreeSet;

use axum::extract::Query;
use axum::http::StatusCode;
use axum::routing::{get, put};
use axum::{Json, Router};
use ottla_client::AutoCreate;
use ottla_protocol::collect::CollectTree;
use ottla_registry::schema::SchemaType;
use ottla_registry::{Entry, Registry, RegistryError, RequestPath, config_path, subject};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) use self::page::url_of;
use crate::view::{Confirmation, ListParams, Paged};
use crate::{HttpError, Session};

/// Maximum number of schemas that are followed to find the topics of a referenced subject.
const REFERRER_COUNT_MAX: usize = 20;

/// The query parameters of one subject.
#[derive(Deserialize)]
struct Selection {
    subject: String,
    /// By default the latest.
    version: Option<i32>,
    /// The version to compare with, by default the previous one.
    base: Option<i32>,
}

/// One version of a subject, with its surroundings.
#[derive(Serialize)]
struct Detail {
    #[serde(flatten)]
    entry: Entry,
    /// The numbers of all live versions.
    versions: Vec<i32>,
    base: Option<Entry>,
    compatibility: String,
    /// The subjects with a schema that refers to this version, directly or not.
    referenced_by: BTreeSet<String>,
    /// The existing topics of this subject, and of the subjects in `referenced_by`.
    topics: Vec<String>,
    /// The client that has read all this, which keeps its memory reserved.
    #[serde(skip)]
    _registry: Registry,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewSchema {
    subject: String,
    schema_type: SchemaType,
    schema: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewLevel {
    compatibility: String,
}

pub(crate) fn routes() -> Router {
    let list_json = async |session: Session, params: ListParams| list(&session, &params).await.map(Json);
    let view = async |session: Session, Query(selection)| load(&session, &selection).await.map(Json);
    Router::new()
        .route("/schemas", get(page::list))
        .route("/schemas/view", get(page::detail))
        .route("/api/v1/schemas", get(list_json).post(register))
        .route("/api/v1/schemas/view", get(view).delete(delete))
        .route("/api/v1/schemas/compatibility", put(set_level))
}

impl From<RegistryError> for HttpError {
    fn from(error: RegistryError) -> Self {
        // A rejected login to an external registry must not look like the end of the user's session.
        let status = match StatusCode::from_u16(error.status()) {
            Ok(status) if status.is_client_error() && status != StatusCode::UNAUTHORIZED => status,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error.message)
    }
}

async fn list(session: &Session, params: &ListParams) -> Result<Paged<Entry>, HttpError> {
    let registry = session.registry();
    let runtime = tokio::runtime::Handle::current();
    let params = params.clone();

    // The list of all subjects may have megabytes to parse.
    crate::blocking::run(move || {
        let mut entries = runtime.block_on(registry.subjects(""))?;
        entries.retain(|entry| params.matches(&entry.subject));
        let brief = entries.into_iter().map(|entry| Entry { schema: String::new(), ..entry });
        page::columns().select(&params, brief.collect())
    })
    .await?
}

async fn load(
    session: &Session,
    Selection { subject, version, base }: &Selection,
) -> Result<Detail, HttpError> {
    let registry = session.registry();
    let versions: Vec<i32> = registry.get(&RequestPath::new(&["subjects", subject, "versions"])).await?;
    let entry =
        registry.version(subject, &version.map_or("latest".to_owned(), |number| number.to_string())).await?;

    // By default, the version is compared with the live version before it.
    let base = match base.or_else(|| versions.iter().copied().rfind(|number| *number < entry.version)) {
        Some(number) => Some(registry.version(subject, &number.to_string()).await?),
        None => None,
    };

    // A subject such as `address` has no topic of its own, but is used in those of the schemas that refer to
    // it.
    let referenced_by = referrers(&registry, &entry).await.unwrap_or_default();
    let names = referenced_by
        .iter()
        .chain([subject])
        .filter_map(|name| subject::topic_of(name))
        .take(100)
        .collect_set();
    let names = Vec::from_iter(names);
    let cluster = session.cluster.client().refresh(&names, AutoCreate::Forbidden).await?;
    let topics =
        names.into_iter().filter(|name| cluster.topics.contains_key(*name)).map(str::to_owned).collect();

    let compatibility = registry.level(subject).await?;
    Ok(Detail { entry, versions, base, compatibility, referenced_by, topics, _registry: registry })
}

/// Returns the subjects whose schemas refer to `entry`, directly or through other schemas. It follows at most
/// [`REFERRER_COUNT_MAX`] schemas, so the result may be incomplete.
async fn referrers(registry: &Registry, entry: &Entry) -> Result<BTreeSet<String>, RegistryError> {
    let mut pending =
        vec![Entry { subject: entry.subject.clone(), version: entry.version, ..Entry::default() }];
    let mut subjects = BTreeSet::new();
    let mut ids = BTreeSet::new();

    while let Some(Entry { subject, version, .. }) = pending.pop() {
        let referrers =
            RequestPath::new(&["subjects", &subject, "versions", &version.to_string(), "referencedby"]);
        for id in registry.get::<Vec<i32>>(&referrers).await? {
            if ids.len() < REFERRER_COUNT_MAX && ids.insert(id) {
                let path = RequestPath::new(&["schemas", "ids", &id.to_string(), "versions"]);
                let users: Vec<Entry> =
                    registry.get(&path.with("subject", &subject).with("limit", 5)).await?;
                subjects.extend(users.iter().map(|user| user.subject.clone()));
                pending.extend(users);
            }
        }
    }
    Ok(subjects)
}

async fn register(session: Session, Json(new): Json<NewSchema>) -> Result<Json<Value>, HttpError> {
    let registry = session.registry();
    let subject = new.subject.trim();
    // The form has no references, so a new version keeps those of the latest. A new subject has none. A
    // refusal for lack of memory (429) does not mean that the subject is new.
    let latest = match registry.version(subject, "latest").await {
        Err(error) if error.status() == 429 => return Err(error.into()),
        found => found.unwrap_or_default(),
    };

    let body =
        json!({ "schemaType": new.schema_type, "schema": new.schema, "references": latest.references });
    Ok(Json(registry.call("POST", &RequestPath::new(&["subjects", subject, "versions"]), &body).await?))
}

async fn set_level(
    session: Session,
    Query(selection): Query<Selection>,
    Json(new): Json<NewLevel>,
) -> Result<Json<Value>, HttpError> {
    // Check that the subject exists. With an empty subject, the request would set the global level.
    session.registry().version(&selection.subject, "latest").await?;
    let path = config_path(&selection.subject);
    let body = json!({ "compatibility": new.compatibility });
    Ok(Json(session.registry().call("PUT", &path, &body).await?))
}

async fn delete(
    session: Session,
    Query(selection): Query<Selection>,
    confirmation: Confirmation,
) -> Result<Json<Value>, HttpError> {
    confirmation.require(&selection.subject)?;
    let versions: Value = session
        .registry()
        .call("DELETE", &RequestPath::new(&["subjects", &selection.subject]), &Value::Null)
        .await?;
    Ok(Json(json!({ "subject": selection.subject, "deleted_versions": versions })))
}
