//! The operator, who resumes a stopped table. A stop without a cause is a violation.

use ottla_metadata::config::tables::{ResumeChoice, StopCause};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::batches;
use ottla_table::Stop;

use super::super::fetch::{Isolation, Source, fetch_batches};
use super::Table;
use super::files::{Checkpoint, Position};
use crate::client::Client;
use crate::history::ClientContext;
use crate::kernel::SECOND;

/// Checks the cause of a writer's stop, and decides to read all records that the logs still have.
pub async fn resume(context: &ClientContext, table: &Table, stop: &Stop) {
    let sim = &context.sim;
    let &Stop { commit_id, cause, .. } = stop;
    let is_decided = || table.resume.borrow().choice(commit_id, cause).is_some();
    if is_decided() {
        return;
    }
    sim.log(|| format!("the table has stopped: {stop:?}"));

    // This stop must end without a decision (docs/design/copies.md#table-stops).
    if cause == StopCause::Truncated && sim.nodes() > 1 && table.has_stale_divergence.get() {
        return;
    }

    let has_cause = match cause {
        StopCause::RolledBack => table.warehouse.borrow().checker.rolled_back_commits.contains(&commit_id),
        // Only a single node serves records that it can lose (docs/design/durability.md#acknowledgements).
        StopCause::Truncated => sim.nodes() == 1 && has_lost_records(context, table, commit_id).await,
        StopCause::Gap => table.warehouse.borrow().checker.has_gap(commit_id),
        StopCause::OtherTopic | StopCause::Missing => false,
    };
    if !has_cause {
        return context.history().fail("a table stops only with a cause", format!("{stop:?}"));
    }

    let choice = if cause == StopCause::Gap { ResumeChoice::Skip } else { ResumeChoice::Reread };
    if !stop.options.iter().any(|option| option.choice == choice) {
        return context.history().fail("a stopped table can be resumed", format!("{stop:?}"));
    }
    sim.sleep(sim.range(0, 3 * SECOND)).await;

    // A writer that was paused can report the stop of an earlier commit.
    let mut warehouse = table.warehouse.borrow_mut();
    let last_commit_id =
        warehouse.current.as_ref().map(|current| Checkpoint::of(&current.metadata).commit_id);
    if last_commit_id != Some(commit_id) || is_decided() {
        return;
    }

    table.resume.replace_with(|resume| resume.with(commit_id, cause, choice));
    warehouse.checker.decisions.insert((commit_id, cause));

    let kind = match cause {
        StopCause::Gap => "tables resumed after a gap",
        StopCause::Truncated => "tables resumed after a truncation",
        _ => "tables resumed after a rollback",
    };
    context.history().count(kind, 1);
}

/// Returns `true` if some log no longer has the last batch that was read for a commit.
async fn has_lost_records(context: &ClientContext, table: &Table, commit_id: i64) -> bool {
    let positions = table.warehouse.borrow().checker.positions(commit_id).to_vec();
    let mut client = Client::new(context, "table-operator");

    let mut has_lost = false;
    for (position, partition) in positions.into_iter().zip(0..) {
        has_lost |=
            position.offset > 0 && !has_batch_before(&mut client, table.topic, partition, position).await;
    }
    client.disconnect_all();
    has_lost
}

async fn has_batch_before(client: &mut Client, topic: &str, index: i32, position: Position) -> bool {
    let partition = (topic.to_owned(), index);
    loop {
        let (topic_id, node) = client.leader(topic, index).await;
        let source = Source { topic_id, node, leader_epoch: client.leader_epoch(topic_id, index) };

        match fetch_batches(client, &partition, source, position.offset - 1, Isolation::Uncommitted).await {
            Ok(Some(data)) => {
                let records = data.records.unwrap_or_default();
                let Some(Ok(batch)) = batches(&records).next() else { return false };

                // A position has no epoch after the operator has moved it.
                let leader_epoch = i64::from(batch.header().leader_epoch.0);
                return position.leader_epoch < 0 || position.leader_epoch == leader_epoch;
            }
            Err(ErrorCode::OFFSET_OUT_OF_RANGE) => return false,
            Ok(None) | Err(_) => client.backoff().await,
        }
    }
}
