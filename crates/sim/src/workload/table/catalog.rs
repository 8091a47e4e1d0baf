//! A REST catalog with one table. Source: Apache Iceberg's `rest-catalog-open-api.yaml` and `TableMetadata`.

use ottla_table::{CatalogRequest, CatalogResponse};
use serde_json::{Value as Json, json};

use super::engine::set_current;
use super::files::{self, items, items_mut, number, text};
use super::warehouse::{LOCATION, NAMESPACE, Version, Warehouse};
use crate::history::ClientContext;

const BAD_REQUEST: u16 = 400;
const NOT_FOUND: u16 = 404;
const CONFLICT: u16 = 409;

/// The status and the message of an error response.
type Refusal = (u16, String);

/// Performs a request, and returns its response. Panics if the catalog has no route for it.
pub fn respond(
    request: &CatalogRequest,
    warehouse: &mut Warehouse,
    context: &ClientContext,
) -> CatalogResponse {
    let (status, body) = match route(request, warehouse, context) {
        Ok(body) => (200, body),
        Err((status, message)) => (status, json!({ "error": { "message": message, "code": status } })),
    };
    CatalogResponse { status, body: body.to_string().into_bytes() }
}

/// Performs a request, and returns the body of its response. Errors: the status and message of a refusal.
fn route(
    request: &CatalogRequest,
    warehouse: &mut Warehouse,
    context: &ClientContext,
) -> Result<Json, Refusal> {
    let path: Vec<_> = request.path.split('/').skip(1).collect();
    let body = request.body.as_ref().map(|body| serde_json::from_str::<Json>(body).expect("a body is JSON"));

    match (&path[..], body) {
        (["v1", "config"], None) => Ok(json!({ "defaults": {}, "overrides": { "prefix": "lake" } })),
        (["v1", "lake", "namespaces"], Some(body)) => {
            if std::mem::replace(&mut warehouse.has_namespace, true) {
                return Err((CONFLICT, "the namespace exists".to_owned()));
            }
            Ok(body)
        }
        (["v1", "lake", "namespaces", NAMESPACE, "tables"], Some(body)) => {
            if !warehouse.has_namespace {
                return Err((NOT_FOUND, "the namespace does not exist".to_owned()));
            }
            if warehouse.current.is_some() {
                return Err((CONFLICT, "the table exists".to_owned()));
            }
            warehouse.commit(new_table(&body), context);
            load(warehouse)
        }
        (["v1", "lake", "namespaces", NAMESPACE, "tables", name], None) if *name == warehouse.topic => {
            load(warehouse)
        }
        (["v1", "lake", "namespaces", NAMESPACE, "tables", name], Some(body)) if *name == warehouse.topic => {
            let mut metadata = current(warehouse)?.metadata.clone();
            items(&body["requirements"]).iter().try_for_each(|requirement| check(requirement, &metadata))?;
            items(&body["updates"]).iter().try_for_each(|update| apply(update, &mut metadata))?;

            warehouse.commit(metadata, context);
            context.history().count("table commits through a catalog", 1);
            load(warehouse)
        }
        _ => panic!("the catalog has no route for {request:?}"),
    }
}

fn current(warehouse: &Warehouse) -> Result<&Version, Refusal> {
    warehouse.current.as_ref().ok_or_else(|| (NOT_FOUND, "the table does not exist".to_owned()))
}

fn load(warehouse: &Warehouse) -> Result<Json, Refusal> {
    let Version { number, metadata } = current(warehouse)?;
    let key = warehouse.metadata_key(&format!("{number:05}.metadata.json"));
    Ok(json!({ "metadata-location": format!("{LOCATION}/{key}"), "metadata": metadata }))
}

fn new_table(request: &Json) -> Json {
    json!({
        "format-version": 2,
        "table-uuid": "00000000-0000-4000-8000-000000000000",
        "location": request["location"],
        "last-sequence-number": 0,
        "last-updated-ms": 0,
        "last-column-id": highest_id(&request["schema"]),
        "schemas": [request["schema"]],
        "current-schema-id": request["schema"]["schema-id"],
        "partition-specs": [request["partition-spec"]],
        "default-spec-id": request["partition-spec"]["spec-id"],
        "last-partition-id": request["partition-spec"]["fields"][0]["field-id"],
        "properties": request["properties"],
        "current-snapshot-id": -1,
        "refs": {},
        "snapshots": [],
    })
}

/// Returns the highest id of a column in a part of a schema.
fn highest_id(json: &Json) -> i64 {
    let of_member = |(name, value): (&String, &Json)| match name.as_str() {
        "id" | "element-id" | "key-id" | "value-id" => number(value),
        _ => highest_id(value),
    };
    match json {
        Json::Object(members) => members.iter().map(of_member).max().unwrap_or(0),
        Json::Array(items) => items.iter().map(highest_id).max().unwrap_or(0),
        _ => 0,
    }
}

/// Checks one requirement of a commit. Errors: a conflict, if the table has another value.
fn check(requirement: &Json, metadata: &Json) -> Result<(), Refusal> {
    let (name, actual) = match text(&requirement["type"]) {
        "assert-table-uuid" => ("uuid", &metadata["table-uuid"]),
        "assert-ref-snapshot-id" => {
            ("snapshot-id", &metadata["refs"][text(&requirement["ref"])]["snapshot-id"])
        }
        "assert-current-schema-id" => ("current-schema-id", &metadata["current-schema-id"]),
        "assert-last-assigned-field-id" => ("last-assigned-field-id", &metadata["last-column-id"]),
        _ => panic!("the catalog does not know {requirement}"),
    };
    if requirement[name] != *actual {
        return Err((CONFLICT, format!("{requirement} has failed: the table has {actual}")));
    }
    Ok(())
}

/// Applies one update of a commit to `metadata`. Errors: a new snapshot is invalid.
fn apply(update: &Json, metadata: &mut Json) -> Result<(), Refusal> {
    match text(&update["action"]) {
        "add-schema" => {
            let last_column_id = number(&metadata["last-column-id"]).max(highest_id(&update["schema"]));
            metadata["last-column-id"] = last_column_id.into();

            let schemas = items_mut(&mut metadata["schemas"]);
            let mut schema = update["schema"].clone();
            schema["schema-id"] = schemas.len().into();
            schemas.push(schema);
        }
        // The id -1 stands for the schema that was added last.
        "set-current-schema" if update["schema-id"] == -1 => {
            metadata["current-schema-id"] = (items(&metadata["schemas"]).len() - 1).into();
        }
        "add-snapshot" => add_snapshot(&update["snapshot"], metadata)?,
        "set-snapshot-ref" if update["ref-name"] == "main" => {
            set_current(metadata, number(&update["snapshot-id"]))
        }
        "set-properties" => {
            for (name, value) in update["updates"].as_object().expect("properties are an object") {
                metadata["properties"][name] = value.clone();
            }
        }
        "remove-snapshots" => {
            let ids = items(&update["snapshot-ids"]);
            items_mut(&mut metadata["snapshots"]).retain(|snapshot| !ids.contains(&snapshot["snapshot-id"]));
        }
        _ => panic!("the catalog does not know {update}"),
    }
    Ok(())
}

fn add_snapshot(snapshot: &Json, metadata: &mut Json) -> Result<(), Refusal> {
    if files::snapshot(metadata, &snapshot["snapshot-id"]).is_some() {
        return Err((BAD_REQUEST, "the snapshot exists".to_owned()));
    }
    let is_newest = number(&snapshot["sequence-number"]) > number(&metadata["last-sequence-number"]);
    if !is_newest && !snapshot["parent-snapshot-id"].is_null() {
        return Err((BAD_REQUEST, "the sequence number is older than the last one".to_owned()));
    }

    metadata["last-sequence-number"] = snapshot["sequence-number"].clone();
    metadata["last-updated-ms"] = snapshot["timestamp-ms"].clone();
    items_mut(&mut metadata["snapshots"]).push(snapshot.clone());
    Ok(())
}
