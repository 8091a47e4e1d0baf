//! `ottla topic delete`: deletes topics, and reports whether they can be restored.

use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use ottla_client::{EachResult, Error, Topic};
use ottla_metadata::inventory::Operation;
use ottla_metadata::topic_name::{REMOTE_LOG_METADATA, SCHEMAS};
use ottla_protocol::error::ErrorCode;
use ottla_reports::format::utc_time;
use ottla_reports::report::{TrashReport, TrashedTopic};
use ottla_reports::{Cluster, protection, trash};
use serde_json::{Value, json};

use super::Topics;
use crate::cli::TopicDeleteOptions;
use crate::commands::terminal;

/// The topics to delete, and the state of the trash before that.
struct Plan<'a> {
    options: &'a TopicDeleteOptions,
    cluster: Cluster,
    /// The result of describing each name.
    described: EachResult<String, Arc<Topic>>,
    /// `None` if no broker has reported it.
    trash: Option<TrashReport>,
}

impl Topics {
    /// Deletes the topics, or none of them if one of the names is wrong or a topic is protected.
    pub(super) async fn delete(&self, options: &TopicDeleteOptions) -> anyhow::Result<ExitCode> {
        let confirmation = options.confirmation;
        let mode = confirmation.mode;
        let names: Vec<&str> = options.topics.iter().map(String::as_str).collect();
        ensure!(
            confirmation.is_confirmed || !names.contains(&SCHEMAS),
            "{SCHEMAS} has the only copy of the schemas\n  Without it, records cannot be decoded, or are decoded \
             with a later schema that gets the same id. Add --yes to delete it anyway."
        );

        let cluster = Cluster::new(self.admin.client().clone());
        let described = self.admin.describe_topics(&names).await?;
        let trash = trash::load(&cluster, &names).await.ok();
        let plan = Plan { options, cluster, described, trash };

        // A name that does not exist may be a misplaced word of the command line, and then the other names
        // are in doubt too. So several names are checked before any is deleted. For a single name the
        // controller decides, because a broker may not have seen the latest change.
        let ignored = options.if_exists.then_some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        let mut results: EachResult<String, ()> = Vec::new();
        if mode.is_dry_run || names.len() > 1 || confirmation.is_needed() {
            self.preview_deletion(&plan, &names).await?;
            results =
                plan.described.iter().map(|(name, topic)| (name.clone(), topic.clone().map(drop))).collect();
        }

        // In a dry run, the results of the check stand for those of the deletion.
        let fails = |error: &Error| ignored.is_none() || error.code() != ignored;
        let mut entries = Vec::new();
        if results.iter().any(|(_, result)| result.as_ref().is_err_and(fails)) {
            results.retain(|(_, result)| result.is_err());
            eprintln!("no topic was deleted");
        } else if !mode.is_dry_run {
            if plan.found().next().is_some() {
                confirmation.confirm(&plan.question())?;
            }
            results =
                if options.purge { plan.purge().await? } else { self.admin.delete_topics(&names).await? };
            entries = plan.entries_of(&results).await;
        }

        if !self.is_json && results.iter().any(|(_, result)| result.is_ok()) {
            eprintln!("note: {}", Operation::TopicDeletion.note());
        }
        self.report(mode, results, ignored, |name, ()| plan.describe(name, &entries)).await
    }

    /// Prints the effect for a dry run or a prompt. Errors: one of the topics is protected.
    async fn preview_deletion(&self, plan: &Plan<'_>, names: &[&str]) -> anyhow::Result<()> {
        if let Some(name) = protection::protected_topics(&self.admin, names).await?.first() {
            bail!("no topic was deleted\n  {}", protection::rejection(name, "delete it"));
        }

        let confirmation = plan.options.confirmation;
        let found: Vec<_> = plan.found().cloned().collect();
        if confirmation.mode.is_dry_run && !self.is_json {
            self.write_deletion_effect(&found, &mut terminal::stdout()).await?;
        } else if confirmation.is_needed() {
            self.write_deletion_effect(&found, &mut terminal::stderr()).await?;
        }
        Ok(())
    }
}

impl Plan<'_> {
    fn found(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.described.iter().filter_map(|(_, topic)| topic.as_ref().ok())
    }

    /// Returns `true` if `topic` is expected to go to the trash.
    fn is_kept(&self, topic: &Topic) -> bool {
        let is_for_nodes = topic.is_internal || &*topic.name == REMOTE_LOG_METADATA;
        !self.options.purge && !is_for_nodes && self.trash.as_ref().is_some_and(TrashReport::is_on)
    }

    fn question(&self) -> String {
        let names = self.found().map(|topic| &*topic.name).collect::<Vec<_>>().join(", ");
        match &self.trash {
            Some(report) if self.found().all(|topic| self.is_kept(topic)) => {
                format!("Delete {names} with all records? {}", trash::deletion_consequence(report))
            }
            _ => format!("Delete {names} with all records, forever?"),
        }
    }

    /// Deletes the topics without the trash. Errors: the state of the trash is unknown.
    async fn purge(&self) -> anyhow::Result<EachResult<String, ()>> {
        let report =
            self.trash.as_ref().context("no topic was deleted, because no broker has described the trash")?;
        let admin = self.cluster.admin();

        let mut results = Vec::new();
        for (name, topic) in &self.described {
            let result = match topic {
                Ok(topic) => trash::delete_and_purge(&admin, topic, report).await,
                Err(error) => Err(error.clone()),
            };
            results.push((name.clone(), result));
        }
        Ok(results)
    }

    /// Returns the entries in the trash of the topics that were deleted with these `results`.
    async fn entries_of(&self, results: &EachResult<String, ()>) -> Vec<TrashedTopic> {
        let is_deleted =
            |topic: &Topic| results.iter().any(|(name, result)| **name == *topic.name && result.is_ok());
        let kept: Vec<&Topic> = self
            .found()
            .map(|topic| &**topic)
            .filter(|topic| self.is_kept(topic) && is_deleted(topic))
            .collect();
        if kept.is_empty() {
            return Vec::new();
        }
        trash::wait_for_entries(&self.cluster, &kept).await
    }

    /// Returns the text and the JSON for the deleted topic `name`.
    fn describe(&self, name: &str, entries: &[TrashedTopic]) -> (String, Value) {
        let mode = self.options.confirmation.mode;
        let mut text = format!("{} topic {name}", mode.select("deleted", "would delete"));
        let mut json = json!({ "topic": name, "stays_behind": Operation::TopicDeletion.left_behind() });

        if let Some(entry) = entries.iter().find(|entry| entry.topic == name) {
            let expiry = utc_time(entry.expires_at / 1000);
            text += &format!("; `ottla trash restore {name}` brings it back until {expiry}");
            json["restorable_until"] = entry.expires_at.into();
        } else if self.options.purge {
            text += ", without the trash";
        } else if self.found().any(|topic| *topic.name == *name && self.is_kept(topic)) {
            text += mode.select(
                "; `ottla trash list` shows whether it can be restored",
                ", and keep it in the trash",
            );
        }
        (text, json)
    }
}
