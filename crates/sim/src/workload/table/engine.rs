//! Another engine, which rewrites the table's manifests and rolls it back. Its commits are atomic.

use std::rc::Rc;

use apache_avro::types::Value as Avro;
use apache_avro::{Reader, Writer};
use serde_json::{Value as Json, json};

use super::Table;
use super::files::{self, Checkpoint, current_snapshot, field, is_append, items_mut, number};
use super::warehouse::{LOCATION, Warehouse};
use crate::history::ClientContext;
use crate::kernel::SECOND;

/// Changes the table at times, until the workload ends.
pub async fn run(context: ClientContext, table: Rc<Table>) {
    let sim = &context.sim;
    while sim.is_working() {
        sim.sleep(sim.range(0, [SECOND, 20 * SECOND][sim.index(2)])).await;

        let mut warehouse = table.warehouse.borrow_mut();
        let Some(current) = &warehouse.current else { continue };
        let metadata = current.metadata.clone();
        let changed = if sim.chance(300) {
            roll_back(metadata, &mut warehouse, &context)
        } else {
            replace(metadata, &mut warehouse, &context)
        };
        if let Some(metadata) = changed {
            warehouse.commit_as_engine(metadata, &context);
        }
    }
}

/// Returns a version with a `replace` snapshot, in which some manifests have new names.
fn replace(mut metadata: Json, warehouse: &mut Warehouse, context: &ClientContext) -> Option<Json> {
    let sim = &context.sim;
    let parent = current_snapshot(&metadata)?;
    let id = sim.range(1, i64::MAX as u64) as i64;

    // The checker has found the files of every snapshot.
    let list = warehouse.get(files::key_of(files::text(&parent["manifest-list"])))?;
    let reader = Reader::new(&list[..]).expect("the list is Avro");
    let schema = reader.writer_schema().clone();
    let writer = Writer::builder().schema(&schema).writer(Vec::new()).marker([0; 16]).build();
    let mut writer = writer.expect("the schema is complete");

    for (index, entry) in reader.enumerate() {
        let mut entry = entry.expect("the entry is intact");
        if sim.chance(200) {
            let manifest = warehouse.get(&files::key_in(&mut entry, "manifest_path"))?;
            let key = warehouse.metadata_key(&format!("{id}-m{index}.avro"));
            warehouse.put(&key, manifest, context);
            *field(&mut entry, "manifest_path") = Avro::String(format!("{LOCATION}/{key}"));
            *field(&mut entry, "added_snapshot_id") = Avro::Long(id);
        }
        writer.append_value(entry).expect("the entry fits its schema");
    }
    let list_key = warehouse.metadata_key(&format!("snap-{id}.avro"));
    warehouse.put(&list_key, writer.into_inner().expect("the list is in memory").into(), context);

    let sequence_number = number(&metadata["last-sequence-number"]) + 1;
    let snapshot = json!({
        "snapshot-id": id,
        "parent-snapshot-id": parent["snapshot-id"],
        "sequence-number": sequence_number,
        "timestamp-ms": metadata["last-updated-ms"],
        "manifest-list": format!("{LOCATION}/{list_key}"),
        "summary": { "operation": "replace", "total-records": parent["summary"]["total-records"] },
    });
    items_mut(&mut metadata["snapshots"]).push(snapshot);
    metadata["last-sequence-number"] = sequence_number.into();
    set_current(&mut metadata, id);

    sim.log(|| format!("the engine replaces manifests in the snapshot {id}"));
    context.history().count("table snapshots replaced", 1);
    Some(metadata)
}

/// Returns a version whose current snapshot is an ancestor of that of `metadata`.
fn roll_back(mut metadata: Json, warehouse: &mut Warehouse, context: &ClientContext) -> Option<Json> {
    let parent_of = |snapshot: &&Json| files::snapshot(&metadata, &snapshot["parent-snapshot-id"]);
    let ancestors: Vec<_> = std::iter::successors(current_snapshot(&metadata), parent_of).collect();

    // Only a writer's snapshot has the positions from which the records can be read again.
    let oldest_append = ancestors.iter().rposition(|snapshot| is_append(snapshot))?;
    if oldest_append == 0 {
        return None;
    }
    let (removed, kept) = ancestors.split_at(1 + context.sim.index(oldest_append));

    if removed.iter().any(|snapshot| is_append(snapshot)) {
        warehouse.checker.rolled_back_commits.insert(Checkpoint::of(&metadata).commit_id);
    }
    let id = number(&kept[0]["snapshot-id"]);
    set_current(&mut metadata, id);

    context.sim.log(|| format!("the engine rolls the table back to {id}"));
    context.history().count("table rollbacks", 1);
    Some(metadata)
}

/// Points the main branch at the snapshot `id`.
pub fn set_current(metadata: &mut Json, id: i64) {
    metadata["current-snapshot-id"] = id.into();
    metadata["refs"]["main"] = json!({ "snapshot-id": id, "type": "branch" });
}
