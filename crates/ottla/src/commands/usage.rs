//! `ottla usage`: the bytes that each principal or topic has written, read and stored.

use std::io;
use std::process::ExitCode;

use anyhow::anyhow;
use ottla_protocol::error::ErrorCode;
use ottla_reports::topic_users::{Grouping, Total, Totals};
use ottla_reports::usage::Gap;
use ottla_reports::{Cluster, QueryError};
use serde_json::{Value, json};

use super::output::{align_right, bytes, print_json, print_table, table};
use super::terminal::printable;
use crate::cli::{UsageGrouping, UsageOptions};

/// Runs `ottla usage`.
pub async fn run(options: UsageOptions) -> anyhow::Result<ExitCode> {
    let (grouping, key) = match options.by {
        UsageGrouping::Principal => (Grouping::Principal, "principal"),
        UsageGrouping::Topic => (Grouping::Topic, "topic"),
    };
    let cluster = Cluster::new(super::connect(&options.cluster, super::BRIEF_WAIT).await?);
    let totals = Totals::collect(&cluster, grouping, options.since.duration()).await.map_err(explain)?;

    if options.output.json {
        print_json(&to_json(&totals, key))?;
        return Ok(ExitCode::SUCCESS);
    }

    print_totals(&totals.items, key)?;
    note_gaps("some traffic may be missing", &totals.gaps);
    for broker in &totals.unavailable {
        eprintln!(
            "note: the stored bytes of broker {} are missing: {}",
            broker.node,
            printable(&broker.reason)
        );
    }
    Ok(ExitCode::SUCCESS)
}

/// Explains why the usage could not be collected.
pub(super) fn explain(error: QueryError) -> anyhow::Error {
    if matches!(error, QueryError::Unsupported) {
        return anyhow!("the usage is unknown: the cluster runs Apache Kafka, whose brokers do not count it");
    }
    if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) {
        return anyhow!(
            "the usage names other users and their addresses, so it needs DESCRIBE on the cluster"
        );
    }
    error.into()
}

/// Prints the gaps of the history and their `consequence` to standard error, if there are any.
pub(super) fn note_gaps(consequence: &str, gaps: &[Gap]) {
    if gaps.is_empty() {
        return;
    }

    eprintln!("note: {consequence}:");
    for gap in gaps {
        eprintln!("  - {}", printable(&gap.to_string()));
    }
}

fn to_json(totals: &Totals, key: &str) -> Value {
    let item = |total: &Total| {
        json!({
            key: total.name,
            "bytes_in": total.bytes_in,
            "bytes_out": total.bytes_out,
            "cross_zone_bytes": total.cross_zone_bytes,
            "stored_bytes": total.stored_bytes,
        })
    };
    let items: Vec<_> = totals.items.iter().map(item).collect();
    json!({ "since": totals.since, "items": items, "gaps": totals.gaps, "unavailable": totals.unavailable })
}

fn print_totals(totals: &[Total], key: &str) -> io::Result<()> {
    let has_zones = totals.iter().any(|total| total.cross_zone_bytes > 0);
    let column_count = if has_zones { 5 } else { 4 };

    let key_heading = key.to_uppercase();
    let mut table = table(&[key_heading.as_str(), "IN", "OUT", "STORED", "CROSS-ZONE"][..column_count]);
    for total in totals {
        let cells = [
            total.name.clone(),
            bytes(total.bytes_in),
            bytes(total.bytes_out),
            bytes(total.stored_bytes),
            bytes(total.cross_zone_bytes),
        ];
        table.add_row(&cells[..column_count]);
    }
    align_right(&mut table, &[1, 2, 3, 4]);
    print_table(&table)
}
