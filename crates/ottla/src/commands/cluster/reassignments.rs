//! `ottla cluster reassignments`: lists and cancels the reassignments in progress.

use std::process::ExitCode;

use ottla_client::Reassignment;
use ottla_reports::format::ids;
use serde_json::{Value, json};

use super::progress::ReplicaSizes;
use super::{ClusterAdmin, bandwidth, raw_ids};
use crate::cli::{Mode, TopicPartitions};
use crate::commands::output::{align_right, bytes, print_json, print_table, table};

const NONE: &str = "no reassignments are in progress";

impl ClusterAdmin {
    pub(super) async fn list_reassignments(&self) -> anyhow::Result<ExitCode> {
        let ongoing = self.admin.list_reassignments().await?;
        let sizes =
            ReplicaSizes::fetch(&self.admin, ongoing.iter().flat_map(|moving| moving.replicas.clone())).await;

        let mut list = Vec::new();
        let mut table = table(&["PARTITION", "REPLICAS", "ADDING", "REMOVING", "COPIED", "TOTAL"]);
        for reassignment @ Reassignment { partition, replicas, adding, removing } in &ongoing {
            let copied = sizes.sum(partition, adding);
            let total = sizes.largest(partition) * adding.len() as u64;
            let name = partition.to_string();
            table.add_row([name, ids(replicas), ids(adding), ids(removing), bytes(copied), bytes(total)]);
            let mut json = to_json(reassignment);
            json["copied_bytes"] = copied.into();
            json["total_bytes"] = total.into();
            list.push(json);
        }

        if self.is_json {
            print_json(&list.into())?;
        } else if ongoing.is_empty() {
            self.print_message(NONE)?;
        } else {
            align_right(&mut table, &[4, 5]);
            print_table(&table)?;
        }
        Ok(ExitCode::SUCCESS)
    }

    pub(super) async fn cancel_reassignments(
        &self,
        topics: &[TopicPartitions],
        mode: Mode,
    ) -> anyhow::Result<ExitCode> {
        let selected = self.selected_partitions(topics).await?;
        let mut ongoing = self.admin.list_reassignments().await?;
        ongoing.retain(|moving| selected.is_empty() || selected.contains(&moving.partition));

        // A target of `None` cancels a reassignment.
        let targets: Vec<_> = ongoing.iter().map(|moving| (moving.partition.clone(), None)).collect();
        let mut results = Vec::new();
        if targets.is_empty() {
            self.print_message(&format!("nothing to do: {NONE}"))?;
        } else if !mode.is_dry_run {
            results = self.admin.reassign_partitions(&targets).await?;
        }

        let mut exit = ExitCode::SUCCESS;
        let mut list = Vec::new();
        for reassignment @ Reassignment { partition, .. } in &ongoing {
            let mut json = to_json(reassignment);
            if let Some((_, Err(error))) = results.iter().find(|(key, _)| key == partition) {
                eprintln!(
                    "error: {error}\n  Unless it has completed, retry once the previous replicas are in \
                     sync; `ottla topic describe {}` shows them.",
                    partition.topic
                );
                json["error"] = json!({ "message": error.to_string() });
                exit = ExitCode::FAILURE;
            } else {
                let done = mode.select("canceled", "would cancel");
                self.print_message(&format!("{done} the reassignment of {partition}"))?;
            }
            list.push(json);
        }

        // The throttles may be removed only once no reassignment needs them.
        if !mode.is_dry_run && !targets.is_empty() && self.admin.list_reassignments().await?.is_empty() {
            bandwidth::remove_stale_throttles(&self.admin).await?;
        }

        if self.is_json {
            print_json(&list.into())?;
        }
        mode.finish();
        Ok(exit)
    }
}

fn to_json(reassignment: &Reassignment) -> Value {
    json!({
        "topic": &*reassignment.partition.topic,
        "partition": reassignment.partition.partition,
        "replicas": raw_ids(&reassignment.replicas),
        "adding": raw_ids(&reassignment.adding),
        "removing": raw_ids(&reassignment.removing),
    })
}
