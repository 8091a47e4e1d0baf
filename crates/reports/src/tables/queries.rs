//! The text of queries that read a table, ready to be pasted into DuckDB or Python.
//!
//! They contain no secret: both engines take the credentials of an object store from their environment.

use serde::Serialize;

use crate::report::{TableReport, WarehouseReport};

/// The name under which the queries know a REST catalog.
const CATALOG_NAME: &str = "lake";

/// The queries for one table. Each consists of lines, without a final line break.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Queries {
    /// Statements of DuckDB that show the first rows.
    pub duckdb: String,
    /// A Python program that does the same with pyiceberg.
    pub pyiceberg: String,
    /// One statement that lists the rows with a `kafka_error`, in a session that has run `duckdb`.
    pub duckdb_errors: String,
}

impl Queries {
    /// Returns the queries for `table`, or `None` if its location is unknown.
    #[must_use]
    pub fn new(warehouse: &WarehouseReport, table: &TableReport) -> Option<Self> {
        let location = table.contents.as_ref()?.visible_location()?;
        let source = duckdb_source(warehouse, &table.topic, location);

        let mut duckdb = duckdb_setup(warehouse, location);
        duckdb.push(format!("SELECT * FROM {source} LIMIT 10;"));

        Some(Self {
            duckdb: duckdb.join("\n"),
            pyiceberg: pyiceberg(warehouse, &table.topic, location).join("\n"),
            duckdb_errors: format!(
                "SELECT kafka_partition, kafka_offset, kafka_error FROM {source} WHERE kafka_error IS NOT NULL;"
            ),
        })
    }
}

fn duckdb_source(warehouse: &WarehouseReport, topic: &str, location: &str) -> String {
    if warehouse.catalog_url.is_some() {
        format!("{CATALOG_NAME}.{}.{}", sql_name(&warehouse.namespace), sql_name(topic))
    } else {
        format!("iceberg_scan({})", sql_text(location))
    }
}

/// Returns the statements that give DuckDB access to the object store and to the catalog.
fn duckdb_setup(warehouse: &WarehouseReport, location: &str) -> Vec<String> {
    let mut lines = vec!["INSTALL iceberg; LOAD iceberg;".to_owned()];

    if is_in_s3(location) {
        let mut options = "TYPE s3, PROVIDER credential_chain".to_owned();

        // DuckDB takes an endpoint without its scheme.
        if let Some((scheme, host)) = warehouse.endpoint.as_deref().and_then(|url| url.split_once("://")) {
            let host = sql_text(host.trim_end_matches('/'));
            options += &format!(", ENDPOINT {host}, URL_STYLE 'path', USE_SSL {}", scheme == "https");
        }
        lines.push(format!("CREATE OR REPLACE SECRET ({options});"));
    }

    if let Some(url) = &warehouse.catalog_url {
        let name = sql_text(warehouse.catalog_warehouse.as_deref().unwrap_or_default());
        lines.push(
            "-- If the catalog needs a login, replace AUTHORIZATION_TYPE 'none' with TOKEN '...'.".to_owned(),
        );
        lines.push(format!(
            "ATTACH {name} AS {CATALOG_NAME} (TYPE iceberg, ENDPOINT {}, AUTHORIZATION_TYPE 'none', \
             ACCESS_DELEGATION_MODE 'none');",
            sql_text(url)
        ));
    }
    lines
}

/// Returns the lines of a Python program that loads the table, through the catalog if there is one, and
/// otherwise from its `location`.
fn pyiceberg(warehouse: &WarehouseReport, topic: &str, location: &str) -> Vec<String> {
    let mut properties = Vec::new();
    if let Some(url) = &warehouse.catalog_url {
        properties.push(("uri", url));
        properties.extend(warehouse.catalog_warehouse.as_ref().map(|name| ("warehouse", name)));
    }
    if is_in_s3(location) {
        properties.extend(warehouse.endpoint.as_ref().map(|url| ("s3.endpoint", url)));
    }

    let entries: Vec<_> =
        properties.iter().map(|(key, value)| format!("\"{key}\": {}", python_text(value))).collect();
    let dictionary = format!("{{{}}}", entries.join(", "));

    let mut lines = Vec::new();
    if warehouse.catalog_url.is_some() {
        // A tuple keeps a name with dots from being split into namespaces.
        let identifier = format!("({}, {})", python_text(&warehouse.namespace), python_text(topic));
        lines.push("from pyiceberg.catalog import load_catalog".to_owned());
        lines.push("# If the catalog needs a login, add \"token\" or \"credential\".".to_owned());
        lines.push(format!(
            "table = load_catalog(\"{CATALOG_NAME}\", **{dictionary}).load_table({identifier})"
        ));
    } else {
        let more = if entries.is_empty() { String::new() } else { format!(", {dictionary}") };
        lines.push("from pyiceberg.table import StaticTable".to_owned());
        lines.push(format!("table = StaticTable.from_metadata({}{more})", python_text(location)));
    }

    lines.push("print(table.scan(limit=10).to_arrow())".to_owned());
    lines
}

fn is_in_s3(location: &str) -> bool {
    location.starts_with("s3://")
}

fn sql_text(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn sql_name(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Returns `text` as a string literal of Python. A JSON string is a valid one.
fn python_text(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
