//! Readers of a table's files, which share no code with its writer. A malformed file causes a panic.
//!
//! Source: Apache Iceberg's table specification, format version 2.

use std::collections::BTreeMap;

use apache_avro::Reader;
use apache_avro::types::Value as Avro;
use bytes::Bytes;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::record::Field;
use serde_json::Value as Json;

use super::warehouse::LOCATION;
use crate::history::Value;

/// The contents of the store, by key.
pub type Objects = BTreeMap<String, Bytes>;

/// The status of a manifest's entry whose file is no longer in the table.
const DELETED: i32 = 2;

/// A row of a data file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Row {
    pub partition: i32,
    pub offset: i64,
    pub value: Value,
}

/// The property `ottla.checkpoint`.
#[derive(Debug)]
pub struct Checkpoint {
    pub commit_id: i64,
    /// By partition.
    pub positions: Vec<Position>,
}

/// The first offset of a partition that the table does not have, and the epoch of the batch before it.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    pub offset: i64,
    pub leader_epoch: i64,
}

impl Checkpoint {
    pub fn of(metadata: &Json) -> Self {
        let text = text(&metadata["properties"]["ottla.checkpoint"]);
        let json: Json = serde_json::from_str(text).expect("the checkpoint is JSON");
        let position = |entry: &Json| Position { offset: number(&entry[0]), leader_epoch: number(&entry[1]) };
        let positions = items(&json["positions"]).iter().map(position).collect();
        Self { commit_id: number(&json["commit-id"]), positions }
    }
}

pub fn number(json: &Json) -> i64 {
    json.as_i64().unwrap_or_else(|| panic!("{json} is no number"))
}

pub fn text(json: &Json) -> &str {
    json.as_str().unwrap_or_else(|| panic!("{json} is no string"))
}

pub fn items(json: &Json) -> &[Json] {
    json.as_array().unwrap_or_else(|| panic!("{json} is no array"))
}

pub fn items_mut(json: &mut Json) -> &mut Vec<Json> {
    json.as_array_mut().expect("the field is an array")
}

/// Returns the snapshot whose id is `id`, unless it has expired.
pub fn snapshot<'a>(metadata: &'a Json, id: &Json) -> Option<&'a Json> {
    items(&metadata["snapshots"]).iter().find(|snapshot| snapshot["snapshot-id"] == *id)
}

pub fn current_snapshot(metadata: &Json) -> Option<&Json> {
    snapshot(metadata, &metadata["current-snapshot-id"])
}

/// Returns `true` if a writer has committed the snapshot, and not the other engine.
pub fn is_append(snapshot: &Json) -> bool {
    snapshot["summary"]["operation"] == "append"
}

pub fn key_of(url: &str) -> &str {
    let key = url.strip_prefix(LOCATION).and_then(|path| path.strip_prefix('/'));
    key.unwrap_or_else(|| panic!("{url} is outside the warehouse"))
}

/// Returns the field `name` of an Avro record.
pub fn field<'a>(record: &'a mut Avro, name: &str) -> &'a mut Avro {
    let Avro::Record(fields) = record else { panic!("{record:?} is no record") };
    let found = fields.iter_mut().find(|(own, _)| own == name);
    &mut found.unwrap_or_else(|| panic!("a record lacks {name}")).1
}

/// Returns the key of the file that the field `name` of an Avro record names.
pub fn key_in(record: &mut Avro, name: &str) -> String {
    let Avro::String(url) = field(record, name) else { panic!("{name} is no string") };
    key_of(url).to_owned()
}

/// Returns the keys of the manifests of a manifest list.
pub fn read_manifest_list(file: &Bytes) -> Vec<String> {
    records(file).map(|mut entry| key_in(&mut entry, "manifest_path")).collect()
}

/// Returns the keys of the live data files of a manifest.
pub fn read_manifest(file: &Bytes) -> Vec<String> {
    let mut keys = Vec::new();
    for mut entry in records(file) {
        if *field(&mut entry, "status") != Avro::Int(DELETED) {
            keys.push(key_in(field(&mut entry, "data_file"), "file_path"));
        }
    }
    keys
}

fn records(file: &[u8]) -> impl Iterator<Item = Avro> {
    Reader::new(file).expect("the file is Avro").map(|record| record.expect("the record is intact"))
}

/// Returns the rows of a Parquet file. No value is JSON, so both modes have it in `kafka_value`.
pub fn read_data_file(file: &Bytes) -> Vec<Row> {
    let reader = SerializedFileReader::new(file.clone()).expect("the file is Parquet");
    let rows = reader.get_row_iter(None).expect("the file has a schema");
    rows.map(|row| parse_row(&row.expect("the row is intact"))).collect()
}

fn parse_row(row: &parquet::record::Row) -> Row {
    let column = |name: &str| row.get_column_iter().find(|(own, _)| *own == name).map(|(_, field)| field);
    let Some(&Field::Int(partition)) = column("kafka_partition") else { panic!("{row} has no partition") };
    let Some(&Field::Long(offset)) = column("kafka_offset") else { panic!("{row} has no offset") };
    let Some(Field::Bytes(bytes)) = column("kafka_value") else { panic!("{row} has no value") };

    let value = Value::parse(bytes.data()).unwrap_or_else(|| panic!("{row} was never sent"));
    Row { partition, offset, value }
}
