//! `ottla trash`: lists, restores and erases deleted topics.

use std::io::Write;
use std::process::ExitCode;

use anyhow::{bail, ensure};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::TopicId;
use ottla_reports::Cluster;
use ottla_reports::format::{counted, utc_time};
use ottla_reports::report::{TrashReport, TrashedTopic};
use ottla_reports::trash::{self, Restore, Restored};
use serde_json::json;

use super::explain::print_error;
use super::output::{Table, align_right, error_json, print_json, print_table, table};
use super::terminal;
use crate::cli::{Confirmation, TrashArgs, TrashCommand, TrashRestoreOptions};

/// Runs `ottla trash`.
pub async fn run(args: TrashArgs) -> anyhow::Result<ExitCode> {
    let client = super::connect(&args.cluster, super::BRIEF_WAIT).await?;
    let trash = Trash { cluster: Cluster::new(client), is_json: args.output.json };

    let result = match args.command {
        TrashCommand::List => trash.list().await,
        TrashCommand::Restore(options) => trash.restore(&options).await,
        TrashCommand::Empty { topic, all: _, id, confirmation } => {
            trash.empty(topic.as_deref(), id.as_deref(), confirmation).await
        }
    };
    result.map_err(super::explain_timeout)
}

struct Trash {
    cluster: Cluster,
    is_json: bool,
}

impl Trash {
    async fn list(&self) -> anyhow::Result<ExitCode> {
        let report = trash::load(&self.cluster, &[]).await?;
        if self.is_json {
            print_json(&json!(report.entries))?;
        } else if report.entries.is_empty() {
            eprintln!("the trash is empty");
        } else {
            print_table(&entry_table(&report.entries))?;
        }

        if let Some(reason) = why_off(&report) {
            writeln!(terminal::stderr(), "note: deletions are final, because {reason}")?;
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Restores the latest deleted topic with the name, or that with `--id`. The exit code is 1 if records
    /// are missing, or if that could not be checked.
    async fn restore(&self, options: &TrashRestoreOptions) -> anyhow::Result<ExitCode> {
        let name = &options.topic;
        let entries = self.entries_of(name, options.id.as_deref()).await?;
        let entry = &entries[0];
        if entries.len() > 1 {
            writeln!(
                terminal::stderr(),
                "note: the trash has {} of this name; using the latest. Select another with --id.\n{}",
                counted(entries.len(), "topic"),
                entry_table(&entries)
            )?;
        }

        let replaced = self.holder_of(name).await?;
        ensure!(
            replaced.is_none() || options.replace,
            "topic `{name}` exists\n  A client may have created it again. Add --replace to move that topic to \
             the trash, and to restore the deleted one."
        );
        let restore = Restore { cluster: &self.cluster, entry, replaced };

        if options.mode.is_dry_run {
            restore.validate().await?;
            self.print_plan(restore)?;
            options.mode.finish();
            return Ok(ExitCode::SUCCESS);
        }

        let restored = restore.run().await?;
        self.print_restored(&restored, replaced)?;
        Ok(if restored.is_complete() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    fn print_plan(&self, restore: Restore<'_>) -> anyhow::Result<()> {
        let Restore { entry, replaced, .. } = restore;
        if self.is_json {
            let replaced = replaced.map(|id| id.to_string());
            print_json(
                &json!({ "topic": entry.topic, "topic_id": entry.topic_id, "replaced_id": replaced }),
            )?;
            return Ok(());
        }

        let mut out = terminal::stdout();
        if let Some(id) = replaced {
            writeln!(out, "would move the current topic {} with id {id} to the trash", entry.topic)?;
        }
        writeln!(out, "would restore topic {} with id {}", entry.topic, entry.topic_id)?;
        Ok(())
    }

    fn print_restored(&self, restored: &Restored, replaced: Option<TopicId>) -> anyhow::Result<()> {
        if self.is_json {
            let mut json = json!(restored);
            json["replaced_id"] = json!(replaced.map(|id| id.to_string()));
            json["is_complete"] = restored.is_complete().into();
            print_json(&json)?;
            return Ok(());
        }

        let mut offsets = table(&["PARTITION", "START", "END"]);
        let cell = |offset: Option<i64>| offset.map_or("-".to_owned(), |offset| offset.to_string());
        for row in &restored.partitions {
            offsets.add_row([row.partition.to_string(), cell(row.start_offset), cell(row.end_offset)]);
        }
        align_right(&mut offsets, &[0, 1, 2]);

        let mut out = terminal::stdout();
        if let Some(id) = replaced {
            writeln!(out, "moved the current topic {} with id {id} to the trash", restored.topic)?;
        }
        writeln!(out, "restored topic {} with id {}\n\n{offsets}\n", restored.topic, restored.topic_id)?;
        for loss in &restored.missing {
            writeln!(out, "missing: {}", terminal::printable(loss))?;
        }
        for gap in &restored.unchecked {
            writeln!(out, "not checked: {}", terminal::printable(gap))?;
        }
        if restored.is_complete() {
            writeln!(out, "no record is missing")?;
        }
        if replaced.is_some() {
            writeln!(
                terminal::stderr(),
                "note: the records of the replaced topic are not in this one. Restart the consumers that assign their \
                 own partitions, and the idempotent producers of librdkafka."
            )?;
        }
        Ok(())
    }

    /// Erases the entries with the name `topic`, or all if it is `None`. A failure does not stop the others.
    async fn empty(
        &self,
        topic: Option<&str>,
        id: Option<&str>,
        confirmation: Confirmation,
    ) -> anyhow::Result<ExitCode> {
        let entries = match topic {
            Some(name) => self.entries_of(name, id).await?,
            None => trash::load(&self.cluster, &[]).await?.entries,
        };
        if entries.is_empty() {
            eprintln!("the trash is empty");
        } else if confirmation.is_needed() {
            writeln!(terminal::stderr(), "{}", entry_table(&entries))?;
            confirmation
                .confirm(&format!("Erase {} with all records, forever?", counted(entries.len(), "topic")))?;
        }

        let mode = confirmation.mode;
        let admin = self.cluster.admin();
        let mut exit = ExitCode::SUCCESS;
        let mut list = Vec::new();
        for entry in &entries {
            let mut json = json!({ "topic": entry.topic, "topic_id": entry.topic_id });
            let result = if mode.is_dry_run { Ok(()) } else { trash::purge(&admin, entry).await };
            match result {
                Err(error) => {
                    exit = ExitCode::FAILURE;
                    json["error"] = error_json(&error);
                    print_error(error);
                }
                Ok(()) if self.is_json => {}
                Ok(()) => {
                    let done = mode.select("erased", "would erase");
                    writeln!(terminal::stdout(), "{done} topic {} with id {}", entry.topic, entry.topic_id)?;
                }
            }
            list.push(json);
        }

        if self.is_json {
            print_json(&list.into())?;
        }
        mode.finish();
        Ok(exit)
    }

    /// Returns the entries with this name, and with this id if one is given, latest deletion first. Errors:
    /// there is none.
    async fn entries_of(&self, name: &str, id: Option<&str>) -> anyhow::Result<Vec<TrashedTopic>> {
        let mut report = trash::load(&self.cluster, &[name]).await?;
        report.entries.retain(|entry| id.is_none_or(|id| entry.topic_id == id));
        if !report.entries.is_empty() {
            return Ok(report.entries);
        }

        let with_id = id.map(|id| format!(" with id {id}")).unwrap_or_default();
        let hint = match why_off(&report) {
            Some(reason) => format!("Deletions are final, because {reason}."),
            None => "`ottla trash list` shows the topics that you may describe.".to_owned(),
        };
        bail!("the trash has no topic `{name}`{with_id}\n  {hint}")
    }

    /// Returns the id of the live topic `name`, if there is one.
    async fn holder_of(&self, name: &str) -> anyhow::Result<Option<TopicId>> {
        match self.cluster.admin().describe_topics(&[name]).await?.pop() {
            Some((_, Ok(topic))) => Ok(Some(topic.id)),
            Some((_, Err(error))) if error.code() != Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                Err(error.into())
            }
            _ => Ok(None),
        }
    }
}

/// Returns the reason why deleted topics do not go to the trash, or `None` if they do.
fn why_off(report: &TrashReport) -> Option<&str> {
    match &report.why_unavailable {
        Some(reason) => Some(reason),
        None => (report.retention_ms == 0).then_some("ottla.trash.retention.ms is 0"),
    }
}

fn entry_table(entries: &[TrashedTopic]) -> Table {
    let mut table = table(&["TOPIC", "ID", "PARTITIONS", "DELETED BY", "DELETED", "EXPIRES"]);
    for entry in entries {
        table.add_row([
            entry.topic.clone(),
            entry.topic_id.clone(),
            entry.partitions.to_string(),
            terminal::printable(&entry.deleted_by).into_owned(),
            utc_time(entry.deleted_at / 1000),
            utc_time(entry.expires_at / 1000),
        ]);
    }
    align_right(&mut table, &[2]);
    table
}
