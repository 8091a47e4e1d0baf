//! `ottla group`: lists, describes, alters, resets and deletes groups.

mod describe;
mod lag;
mod list;
pub mod offset_file;
pub mod reset;

use std::io::Write;
use std::process::ExitCode;

use ottla_client::{Admin, ApiError, ConfigChange, ConfigResource, EachResult, Error, TopicPartition};
use ottla_metadata::config::DEAD_LETTER_TOPIC;
use ottla_metadata::config::queues::BACKOFF_MODE;
use ottla_protocol::error::ErrorCode;
use ottla_reports::Cluster;
use ottla_reports::group_deletion::{check_no_job_repeats, check_unprotected};
use ottla_reports::queues::check_dead_letter_topic;
use serde_json::{Value, json};

use super::change::Effect;
use super::explain::print_error;
use super::lookup;
use super::output::{error_json, print_json};
use crate::cli::{Confirmation, GroupArgs, GroupCommand, KeyValue, Mode, TopicPartitions};
use crate::commands::terminal;

/// Runs `ottla group`.
pub async fn run(args: GroupArgs) -> anyhow::Result<ExitCode> {
    let client = super::connect(&args.cluster, super::BRIEF_WAIT).await?;
    let groups = Groups { admin: client.admin(), is_json: args.output.json };
    let result = groups.run(args.command).await;
    super::close(&client).await;
    result
}

struct Groups {
    admin: Admin,
    is_json: bool,
}

impl Groups {
    async fn run(&self, command: GroupCommand) -> anyhow::Result<ExitCode> {
        match command {
            GroupCommand::List { options, sort, state, group_type } => {
                self.list(&options, sort, &state, &group_type).await
            }
            GroupCommand::Describe { groups, no_time } => self.describe(groups, !no_time).await,
            GroupCommand::Alter { group, set, delete, mode } => self.alter(&group, set, delete, mode).await,
            GroupCommand::Reset(options) => self.reset(&options).await,
            GroupCommand::Delete { groups, repeat_jobs, confirmation } => {
                self.delete(&groups, repeat_jobs, confirmation).await
            }
            GroupCommand::DeleteOffsets { group, topic, confirmation } => {
                self.delete_offsets(&group, &topic, confirmation).await
            }
        }
    }

    async fn alter(
        &self,
        group: &str,
        set: Vec<KeyValue>,
        delete: Vec<String>,
        mode: Mode,
    ) -> anyhow::Result<ExitCode> {
        for config in
            set.iter().filter(|config| config.key == DEAD_LETTER_TOPIC && !config.value.trim().is_empty())
        {
            check_dead_letter_topic(self.admin.client(), config.value.trim()).await?;
        }

        let resource = ConfigResource::Group(group.to_owned());
        lookup::config_keys(self.admin.client(), &resource, &delete).await?;

        let sets = |key: &str| set.iter().any(|config| config.key == key);
        if sets("share.release.backoff.ms") && !sets(BACKOFF_MODE) {
            let configs = self.admin.describe_configs(&resource).await.unwrap_or_default();
            if configs
                .iter()
                .any(|config| config.name == BACKOFF_MODE && config.value.as_deref() == Some("off"))
            {
                eprintln!("note: a backoff also needs --set {BACKOFF_MODE}=fixed, or exponential");
            }
        }

        let mut changes: Vec<ConfigChange> =
            set.into_iter().map(|config| ConfigChange::set(config.key, config.value)).collect();
        changes.extend(delete.into_iter().map(ConfigChange::delete));
        anyhow::ensure!(!changes.is_empty(), "nothing to change: use --set KEY=VALUE or --delete KEY");

        let effects = Effect::read(&self.admin, &resource, &changes).await;
        let altered = if mode.is_dry_run {
            self.admin.validate_configs(&resource, &changes).await
        } else {
            self.admin.alter_configs(&resource, &changes).await
        };
        altered.map_err(|error| super::explain_timeout(error.into()))?;

        if self.is_json {
            print_json(&json!({ "group": group, "configs_changed": changes.len() }))?;
        } else {
            writeln!(terminal::stdout(), "{} group {group}", mode.select("altered", "would alter"))?;
            Effect::write_all(&effects, &mut terminal::stdout())?;
        }
        mode.finish();
        Ok(ExitCode::SUCCESS)
    }

    async fn delete(
        &self,
        groups: &[String],
        may_repeat_jobs: bool,
        confirmation: Confirmation,
    ) -> anyhow::Result<ExitCode> {
        let mode = confirmation.mode;
        let names: Vec<&str> = groups.iter().map(String::as_str).collect();
        let mut results = Vec::new();

        // Check the groups first, so that none is deleted if one name is wrong. That name may be a misplaced
        // word of the command line, and then the other names are in doubt too.
        let is_predicted = mode.is_dry_run || groups.len() > 1 || confirmation.is_needed();
        for group in groups {
            let mut result = if is_predicted { self.check_deletable(group).await } else { Ok(()) };
            if result.is_ok() && !may_repeat_jobs {
                result = check_no_job_repeats(&self.admin, group).await;
            }
            results.push((group.clone(), result));
        }

        if results.iter().any(|(_, result)| result.is_err()) {
            results.retain(|(_, result)| result.is_err());
            eprintln!("no group was deleted");
        } else if !mode.is_dry_run {
            confirmation.confirm(&format!("Delete {} with all committed offsets?", names.join(", ")))?;
            results = self.admin.delete_groups(&names).await?;

            // The coordinator's refusal names no topic, because that may be hidden from the user.
            for (group, result) in &mut results {
                if result.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::POLICY_VIOLATION))
                    && let Err(error) = self.check_deletable(group).await
                {
                    *result = Err(error);
                }
            }
        }

        let done = mode.select("deleted", "would delete");
        let describe = |group: &String| (format!("{done} group {group}"), json!({ "group": group }));
        self.report(mode, results, describe).await
    }

    /// Fails if `group` does not exist. Such a group has no offsets, which is no error to the brokers.
    async fn check_exists(&self, group: &str) -> anyhow::Result<()> {
        match self.admin.describe_group(group).await {
            Err(error) => Err(lookup::group_error(self.admin.client(), group, error).await),
            Ok(_) => Ok(()),
        }
    }

    /// Returns the error with which the coordinator would reject the deletion of `group`, if any.
    async fn check_deletable(&self, group: &str) -> Result<(), Error> {
        if self.admin.describe_group(group).await?.members.is_empty() {
            return check_unprotected(&Cluster::new(self.admin.client().clone()), group).await;
        }
        let error = ApiError { code: ErrorCode::NON_EMPTY_GROUP, message: None };
        Err(Error::Api { what: format!("delete group `{group}`"), error })
    }

    async fn delete_offsets(
        &self,
        group: &str,
        topics: &[TopicPartitions],
        confirmation: Confirmation,
    ) -> anyhow::Result<ExitCode> {
        let mode = confirmation.mode;
        // Use the committed offsets to find the partitions, because the topic may have been deleted.
        let committed = self.admin.list_group_offsets(group).await?;
        if committed.is_empty() {
            self.check_exists(group).await?;
        }

        let mut partitions = Vec::new();
        for TopicPartitions { topic, partitions: indexes } in topics {
            let known = committed.keys().filter(|partition| *partition.topic == **topic);
            if known.clone().next().is_none() {
                lookup::topic(self.admin.client(), topic).await?;
                anyhow::ensure!(!indexes.is_empty(), "group {group} has no committed offsets for {topic}");
            }

            if indexes.is_empty() {
                partitions.extend(known.cloned());
            }
            for &index in indexes {
                let partition = TopicPartition::new(topic.as_str(), index);
                if !committed.contains_key(&partition) {
                    lookup::partitions(self.admin.client(), topic, &[index]).await?;
                }
                partitions.push(partition);
            }
        }

        let results = if mode.is_dry_run {
            partitions.into_iter().map(|partition| (partition, Ok(()))).collect()
        } else {
            confirmation.confirm(&format!(
                "Delete {} of group {group}?",
                ottla_reports::format::counted(partitions.len(), "committed offset")
            ))?;
            self.admin.delete_group_offsets(group, &partitions).await?
        };

        let done = mode.select("deleted", "would delete");
        self.report(mode, results, |partition| {
            let json =
                json!({ "group": group, "topic": &*partition.topic, "partition": partition.partition });
            (format!("{done} the offset of group {group} for {partition}"), json)
        })
        .await
    }

    /// Prints the result for each key: successes to standard output, and errors to standard error.
    async fn report<K: std::fmt::Display>(
        &self,
        mode: Mode,
        results: EachResult<K, ()>,
        describe: impl Fn(&K) -> (String, Value),
    ) -> anyhow::Result<ExitCode> {
        let mut exit = ExitCode::SUCCESS;
        let mut list = Vec::new();
        for (key, result) in results {
            let (text, mut json) = describe(&key);
            match result {
                Ok(()) if !self.is_json => writeln!(terminal::stdout(), "{text}")?,
                Ok(()) => {}
                Err(error) => {
                    exit = ExitCode::FAILURE;
                    json["error"] = error_json(&error);
                    let group = json["group"].as_str().unwrap_or_default();
                    print_error(lookup::group_error(self.admin.client(), group, error).await);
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
}
