//! `ottla broker scrubber`: shows the progress of each running broker's scrubber.

use std::process::ExitCode;

use anyhow::anyhow;
use ottla_reports::Cluster;
use ottla_reports::format::{byte_rate, duration};
use ottla_reports::report::ScrubberQuery;
use serde_json::json;

use super::Brokers;
use crate::commands::explain::print_error;
use crate::commands::output::{align_right, print_json, print_table, table};

impl Brokers {
    pub(super) async fn scrubber(&self) -> anyhow::Result<ExitCode> {
        let cluster = Cluster::new(self.admin.client().clone());
        let reports = cluster.query_all(&ScrubberQuery {}).await?;

        if self.is_json {
            let brokers =
                reports.results.iter().map(|(id, report)| json!({ "id": id.0, "scrubber": report }));
            print_json(&brokers.collect())?;
        } else {
            let mut table = table(&["BROKER", "STATE", "LAST PASS", "INTERVAL", "LIMIT"]);
            for (id, report) in &reports.results {
                table.add_row([
                    id.to_string(),
                    report.describe_state(),
                    report.describe_last_pass(),
                    duration(report.interval_ms as f64 / 1000.0),
                    byte_rate(report.bytes_per_second_max as f64),
                ]);
            }
            align_right(&mut table, &[0, 3, 4]);
            print_table(&table)?;
        }

        for broker in &reports.unavailable {
            print_error(anyhow!("broker {} did not report its scrubber: {}", broker.node, broker.reason));
        }
        Ok(if reports.unavailable.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}
