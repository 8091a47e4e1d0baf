//! `ottla undo`: restores the values from before an event of the audit log.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::{anyhow, ensure};
use ottla_client::RecordReader;
use ottla_reports::audit::undo::{self, OnConflict, Plan, Refusal, UndoError};
use ottla_reports::audit::{AuditLog, BATCH_SIZE_MAX, Entry};
use ottla_reports::format;

use super::output::print_json;
use super::terminal::{self, printable};
use crate::cli::UndoOptions;

/// Runs `ottla undo`.
pub async fn run(options: UndoOptions) -> anyhow::Result<ExitCode> {
    let UndoOptions { id, force, confirmation, cluster, output } = options;
    let on_conflict = if force { OnConflict::Overwrite } else { OnConflict::Refuse };

    let client = super::connect(&cluster, super::BRIEF_WAIT).await?;
    let admin = client.admin();
    let log = AuditLog::open(&client, RecordReader::standalone(BATCH_SIZE_MAX)).await?;
    let entry = log.get(id).await?;

    let explain = |error| explain(&entry, &error);
    let plan = undo::prepare(&admin, &entry.event, on_conflict).await.map_err(explain)?;

    if confirmation.is_needed() {
        write_plan(&mut terminal::stderr(), "will undo", &entry, &plan)?;
        confirmation.confirm("Undo it?")?;

        // The prompt may have been open for a long time.
        let latest = undo::prepare(&admin, &entry.event, on_conflict).await.map_err(explain)?;
        ensure!(latest == plan, "the resource has changed during the prompt: nothing was changed");
    }

    if confirmation.mode.is_dry_run {
        undo::validate(&admin, &plan).await.map_err(explain)?;
    } else {
        undo::apply(&admin, &plan).await.map_err(explain)?;
    }
    let lost_records = undo::lost_records(&admin, &plan).await;
    super::close(&client).await;

    if output.json {
        let mut json = plan.to_json();
        json["id"] = id.to_string().into();
        print_json(&json)?;
    } else {
        write_plan(&mut terminal::stdout(), confirmation.mode.select("undid", "would undo"), &entry, &plan)?;
    }
    if let Some(sentence) = lost_records {
        eprintln!("{}", printable(&sentence));
    }
    confirmation.mode.finish();
    Ok(ExitCode::SUCCESS)
}

fn write_plan(out: &mut dyn Write, verb: &str, Entry { id, event }: &Entry, plan: &Plan) -> io::Result<()> {
    let heading = format!(
        "{verb} event {id}, {} of {} by {} at {}",
        event.action.name(),
        event.resource,
        event.author.principal,
        format::utc_time(event.time_ms.div_euclid(1000)),
    );
    writeln!(out, "{}", printable(&heading))?;

    for line in plan.lines() {
        writeln!(out, "  {}", printable(&line))?;
    }
    for conflict in &plan.conflicts {
        writeln!(out, "  forced: {}", printable(conflict))?;
    }
    Ok(())
}

fn explain(Entry { id, event }: &Entry, error: &UndoError) -> anyhow::Error {
    let remedy = match error {
        UndoError::Refused(Refusal::Changed(_)) => {
            "\n  Undo the later events first, or add --force. A consumer's own commits are no events."
        }
        UndoError::Incomplete { .. } => "\n  Run the command again to restore the others.",
        _ => "",
    };
    anyhow!("cannot undo event {id} ({}): {}{remedy}", event.action.name(), printable(&error.to_string()))
}
