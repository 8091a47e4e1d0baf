//! `ottla cluster accept-clock`: the operator's confirmation of the time (docs/design/recovery.md#clocks).

use std::process::ExitCode;

use ottla_client::{ConfigChange, ConfigResource};
use ottla_metadata::image::ACCEPTED_CLOCK;
use ottla_reports::format;
use serde_json::json;

use super::ClusterAdmin;
use crate::cli::Confirmation;
use crate::commands::output::print_json;
use crate::commands::time::format_rfc3339;

impl ClusterAdmin {
    pub(super) async fn accept_clock(&self, confirmation: Confirmation) -> anyhow::Result<ExitCode> {
        let shown = format_rfc3339(format::now());
        confirmation.confirm(&format!("Is the time {shown}? Retention will delete records by it."))?;

        // Read the clock again, because the prompt may have been open for a long time.
        let now_ms = format::now();
        let is_dry_run = confirmation.mode.is_dry_run;
        if !is_dry_run {
            let change = ConfigChange::set(ACCEPTED_CLOCK, now_ms.to_string());
            self.admin.alter_configs(&ConfigResource::BrokerDefault, &[change]).await?;
        }

        let accepted = if is_dry_run { "would accept" } else { "accepted" };
        self.print_message(&format!("{accepted} the time {shown} for each node whose clock shows it"))?;
        if self.is_json {
            print_json(&json!({ "time_ms": now_ms, "is_accepted": !is_dry_run }))?;
        }
        eprintln!("note: a node with another time stays suspended; `ottla diagnose` reports it");
        confirmation.mode.finish();
        Ok(ExitCode::SUCCESS)
    }
}
