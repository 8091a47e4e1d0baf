//! Tables in a REST catalog. Source: Apache Iceberg's `rest-catalog-open-api.yaml`.

use std::collections::BTreeMap;

use anyhow::{Context, anyhow};
use ottla_protocol::planted::{Bug, has_bug};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::{Catalog, Table};
use crate::host::{CatalogRequest, CatalogResponse, Host};
use crate::metadata::{Change, MAIN, Metadata, NewTable};

const OK: u16 = 200;
const NOT_FOUND: u16 = 404;
const CONFLICT: u16 = 409;

pub(super) async fn load(catalog: &mut Catalog, host: &dyn Host) -> anyhow::Result<Option<Table>> {
    let path = table_path(catalog, host).await?;
    let response = call(path, None, host).await?;

    if response.status == NOT_FOUND {
        return Ok(None);
    }
    parse_table(&response).context("cannot load the table").map(Some)
}

pub(super) async fn create(catalog: &mut Catalog, table: &NewTable, host: &dyn Host) -> anyhow::Result<()> {
    let namespaces = format!("{}/namespaces", prefix(catalog, host).await?);
    let namespace = &catalog.warehouse.namespace;
    let tables = format!("{namespaces}/{namespace}/tables");

    let mut properties = table.properties.clone();
    properties.insert("format-version".to_owned(), "2".to_owned());
    let body = json!({
        "name": catalog.name,
        "location": catalog.warehouse.url_of(&catalog.key()),
        "schema": table.schema.to_json(),
        "partition-spec": table.spec,
        "properties": properties,
    });

    // The node may lack the right to create a namespace, so it tries that only if there is none.
    let mut response = call(tables.clone(), Some(body.to_string()), host).await?;
    if response.status == NOT_FOUND {
        let namespace_body = json!({ "namespace": [namespace], "properties": {} });
        let created = call(namespaces, Some(namespace_body.to_string()), host).await?;
        check_created(&created).with_context(|| format!("cannot create the namespace {namespace}"))?;

        response = call(tables, Some(body.to_string()), host).await?;
    }
    check_created(&response).context("cannot create the table")
}

pub(super) async fn commit(
    catalog: &mut Catalog,
    base: &Metadata,
    change: &Change,
    host: &dyn Host,
) -> anyhow::Result<Table> {
    let current = base.current_snapshot().map(|snapshot| snapshot.snapshot_id);
    let mut requirements = vec![
        json!({ "type": "assert-table-uuid", "uuid": base.table_uuid }),
        json!({ "type": "assert-ref-snapshot-id", "ref": MAIN, "snapshot-id": current }),
    ];
    if has_bug(Bug::CommitOnAnySnapshot) {
        requirements.pop();
    }
    let mut updates = Vec::new();

    // The files have the ids of the new columns and of the new spec, so no other change may take those.
    if let Some((schema, last_column_id)) = &change.schema {
        requirements
            .push(json!({ "type": "assert-current-schema-id", "current-schema-id": base.current_schema_id }));
        requirements.push(
            json!({ "type": "assert-last-assigned-field-id", "last-assigned-field-id": base.last_column_id }),
        );
        updates.push(
            json!({ "action": "add-schema", "schema": schema.to_json(), "last-column-id": last_column_id }),
        );
        updates.push(json!({ "action": "set-current-schema", "schema-id": -1 }));
    }
    if let Some(spec) = &change.spec {
        requirements
            .push(json!({ "type": "assert-default-spec-id", "default-spec-id": base.default_spec_id }));
        requirements.push(json!({
            "type": "assert-last-assigned-partition-id",
            "last-assigned-partition-id": base.last_partition_id,
        }));
        updates.push(json!({ "action": "add-spec", "spec": spec }));
    }

    let mut main = json!(change.main_ref(base));
    main["action"] = "set-snapshot-ref".into();
    main["ref-name"] = MAIN.into();
    updates.push(json!({ "action": "add-snapshot", "snapshot": change.snapshot }));
    updates.push(main);
    updates.push(json!({ "action": "set-properties", "updates": change.properties }));

    // Before Iceberg 1.9, a catalog accepts only one id in each update.
    for expired in &change.expired {
        updates.push(json!({ "action": "remove-snapshots", "snapshot-ids": [expired.snapshot_id] }));
    }

    let path = table_path(catalog, host).await?;
    let identifier = json!({ "namespace": [catalog.warehouse.namespace], "name": catalog.name });
    let body = json!({ "identifier": identifier, "requirements": requirements, "updates": updates });
    parse_table(&call(path, Some(body.to_string()), host).await?).context("cannot commit")
}

/// The names of namespaces and topics have no character that a path must escape.
async fn table_path(catalog: &mut Catalog, host: &dyn Host) -> anyhow::Result<String> {
    let prefix = prefix(catalog, host).await?;
    Ok(format!("{prefix}/namespaces/{}/tables/{}", catalog.warehouse.namespace, catalog.name))
}

/// Returns the start of the paths of the warehouse, which the catalog's config names.
async fn prefix(catalog: &mut Catalog, host: &dyn Host) -> anyhow::Result<String> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Config {
        defaults: BTreeMap<String, Option<String>>,
        overrides: BTreeMap<String, Option<String>>,
    }

    if let Some(prefix) = &catalog.prefix {
        return Ok(prefix.clone());
    }

    let name = catalog.warehouse.catalog.as_ref().and_then(|rest| rest.warehouse_name.clone());
    let parameters = name.map(|name| ("warehouse", name)).into_iter().collect();
    let request = CatalogRequest { path: "/v1/config".to_owned(), parameters, body: None };
    let response = host.call_catalog(request).await?;

    let failure = "cannot read /v1/config of the catalog; check ottla.iceberg.catalog.url and .warehouse";
    let body = body_of(&response).context(failure)?;
    let Config { defaults, overrides } = serde_json::from_slice::<Config>(body).context(failure)?;

    let own = overrides.get("prefix").or(defaults.get("prefix")).cloned().flatten().unwrap_or_default();
    let prefix = format!("/v1/{}", own.trim_matches('/')).trim_end_matches('/').to_owned();
    Ok(catalog.prefix.insert(prefix).clone())
}

async fn call(path: String, body: Option<String>, host: &dyn Host) -> anyhow::Result<CatalogResponse> {
    host.call_catalog(CatalogRequest { path, parameters: Vec::new(), body }).await
}

fn parse_table(response: &CatalogResponse) -> anyhow::Result<Table> {
    #[derive(Deserialize)]
    #[serde(rename_all = "kebab-case")]
    struct Loaded<'a> {
        metadata_location: String,
        #[serde(borrow)]
        metadata: &'a RawValue,
    }

    let loaded =
        serde_json::from_slice::<Loaded<'_>>(body_of(response)?).context("the response is malformed")?;
    let metadata = Metadata::parse(loaded.metadata.get().as_bytes())?;
    Ok(Table { metadata, metadata_location: loaded.metadata_location, stored: None })
}

/// Errors: the resource was not created, and did not exist.
fn check_created(response: &CatalogResponse) -> anyhow::Result<()> {
    if response.status == CONFLICT { Ok(()) } else { body_of(response).map(drop) }
}

/// Errors: the response has an error status. The error has the catalog's message.
fn body_of(response: &CatalogResponse) -> anyhow::Result<&[u8]> {
    #[derive(Deserialize)]
    struct Failure {
        error: Details,
    }
    #[derive(Deserialize)]
    struct Details {
        message: String,
    }

    let CatalogResponse { status, body } = response;
    if *status == OK {
        return Ok(body);
    }

    let message = serde_json::from_slice::<Failure>(body).map(|failure| failure.error.message);
    let message = message.unwrap_or_else(|_| String::from_utf8_lossy(body).into_owned());
    let advice =
        if matches!(status, 401 | 403) { "; check the node's login, ottla.iceberg.catalog.*" } else { "" };
    Err(anyhow!("the catalog responds with the status {status}: {:.500}{advice}", message.trim()))
}
