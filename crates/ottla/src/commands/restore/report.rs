//! The report of a restore or of its dry run.

use std::io::{self, Write};

use ottla_metadata::inventory::Operation;
use ottla_metadata::restore::RESTORE_ENABLE;
use ottla_operations::restore::{Lineage, Plan, TopicPlan};
use ottla_reports::format::counted;
use serde_json::{Value, json};

use crate::cli::{Mode, OutputOptions};
use crate::commands::output::{align_right, bytes, print_json, print_table, table};
use crate::commands::terminal;
use crate::commands::time::format_rfc3339;

/// Prints the report.
pub fn print(plan: &Plan, mode: Mode, output: OutputOptions) -> io::Result<()> {
    if output.json { print_json(&plan_json(plan)) } else { print_text(plan, mode) }
}

/// Prints the warnings and the errors of partitions to standard error.
pub fn print_problems(plan: &Plan) {
    plan.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    for (partition, lineage) in plan.partitions() {
        lineage.errors.iter().for_each(|error| eprintln!("error: {partition}: {error}"));
    }
}

/// Prints the recovery point of each tiered partition, a summary, and after a real restore the next steps.
fn print_text(plan: &Plan, mode: Mode) -> io::Result<()> {
    let mut table =
        table(&["TOPIC", "PARTITION", "LOG START", "RECOVERY POINT", "LAST RECORD", "SIZE", "ABORTED"]);
    for (name, topic) in plan.topics.iter().filter(|(_, topic)| topic.is_tiered()) {
        for (index, lineage) in topic.partitions.iter().enumerate() {
            table.add_row([
                name.clone(),
                index.to_string(),
                lineage.log_start_offset.to_string(),
                lineage.recovery_point.to_string(),
                lineage.timestamp.map_or_else(|| "-".to_owned(), |at| format_rfc3339(at.0)),
                bytes(lineage.size()),
                lineage.open_transactions.len().to_string(),
            ]);
        }
    }
    align_right(&mut table, &[1, 2, 3, 5, 6]);
    print_table(&table)?;

    let mut out = terminal::stdout();
    writeln!(out)?;
    for (partition, lineage) in plan.partitions() {
        for (producer, offset) in &lineage.open_transactions {
            let done = mode.select("aborted", "would abort");
            writeln!(
                out,
                "{done} the transaction of producer {producer} on {partition} since offset {offset}"
            )?;
        }
    }

    let empty = plan.topics.iter().filter(|(_, topic)| !topic.is_tiered()).map(|(name, _)| name.as_str());
    let empty = empty.collect::<Vec<_>>().join(", ");
    if !empty.is_empty() {
        writeln!(out, "not tiered, and so without records: {empty}")?;
    }
    writeln!(out, "{}", Operation::Restore.note())?;

    let source = backup_time(plan).map(|at| format!(", from the backup of {}", format_rfc3339(at)));
    writeln!(
        out,
        "{} {}, {} and the offsets of {}{}",
        mode.select("restored", "would restore"),
        counted(plan.topics.len(), "topic"),
        counted(plan.backup.acls.len(), "ACL"),
        counted(plan.groups.len(), "group"),
        source.unwrap_or_default()
    )?;

    if mode.is_dry_run {
        return Ok(());
    }

    writeln!(
        out,
        "\nThis cluster now owns the remote storage. Next:\n  \
         1. Create the users and quotas again (`ottla user`, `ottla quota`). Import the schemas before you \
         resume a table.\n  \
         2. Restart the clients with this cluster's address. Records from the recovery points on are lost.\n  \
         3. Remove {RESTORE_ENABLE} from the nodes; that takes effect at their next start."
    )
}

fn backup_time(plan: &Plan) -> Option<i64> {
    Some(plan.backup.timestamp_ms).filter(|at| *at > 0)
}

fn plan_json(plan: &Plan) -> Value {
    let topic = |(name, topic): (&String, &TopicPlan)| {
        json!({
            "name": name,
            "id": topic.id.to_string(),
            "tiered": topic.is_tiered(),
            "partitions": topic.partitions.iter().enumerate().map(partition_json).collect::<Vec<_>>(),
        })
    };
    json!({
        "backup_timestamp": backup_time(plan),
        "topics": plan.topics.iter().map(topic).collect::<Vec<_>>(),
        "acls": plan.backup.acls.len(),
        "groups": plan.groups.keys().collect::<Vec<_>>(),
        "warnings": plan.warnings,
        "stays_behind": Operation::Restore.left_behind(),
    })
}

fn partition_json((index, lineage): (usize, &Lineage)) -> Value {
    let aborted = lineage.open_transactions.iter();
    let aborted = aborted.map(|(id, offset)| json!({ "producer_id": id.0, "start_offset": offset.0 }));
    json!({
        "partition": index,
        "log_start_offset": lineage.log_start_offset.0,
        "recovery_point": lineage.recovery_point.0,
        "timestamp": lineage.timestamp.map(|at| at.0),
        "size_bytes": lineage.size(),
        "aborted_transactions": aborted.collect::<Vec<_>>(),
        "errors": lineage.errors,
    })
}
