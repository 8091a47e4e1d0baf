//! `ottla topic alter`: changes the configs, the partition count and the replication factor of a topic.

use std::io::Write;
use std::process::ExitCode;

use anyhow::{bail, ensure};
use ottla_client::ConfigSource;
use ottla_client::{ConfigChange, ConfigResource};
use ottla_metadata::config::queues::{DELAY_SOURCE, topic_names};
use ottla_metadata::topic_name;
use ottla_reports::health::MIN_ISR;
use ottla_reports::protection::{self, DELETE_PROTECTION};
use ottla_reports::queues::Growth;
use serde_json::json;

use super::Topics;
use crate::cli::{Confirmation, TopicAlterOptions};
use crate::commands::broker::status;
use crate::commands::change::Effect;
use crate::commands::cluster::ClusterAdmin;
use crate::commands::output::print_json;
use crate::commands::{lookup, schema, terminal};

impl Topics {
    /// Validates all changes, has them confirmed, and applies them: the replicas, the partitions, then the
    /// configs.
    pub(super) async fn alter(&self, options: &TopicAlterOptions) -> anyhow::Result<ExitCode> {
        let TopicAlterOptions {
            topic, partitions, replication_factor, set, delete, moves, is_confirmed, ..
        } = options;
        let growth = partitions.map(|total| Growth { topic, total, may_move_keys: options.may_move_keys });
        let set = set.iter().map(|config| ConfigChange::set(&config.key, &config.value));
        let changes: Vec<ConfigChange> = set.chain(delete.iter().map(ConfigChange::delete)).collect();
        ensure!(
            !changes.is_empty() || partitions.is_some() || replication_factor.is_some(),
            "nothing to change: use --partitions, --replication-factor, --set KEY=VALUE or --delete KEY"
        );
        ensure!(
            moves.bandwidth.is_none() || replication_factor.is_some(),
            "--bandwidth only applies to --replication-factor"
        );

        // Validate everything first, so that a rejection leaves nothing half changed.
        let resource = ConfigResource::Topic(topic.clone());
        let mode = moves.mode;
        let current = lookup::topic(self.admin.client(), topic).await?;
        lookup::config_keys(self.admin.client(), &resource, delete).await?;

        // The controller would ignore the removal of the protection without an error.
        if delete.iter().any(|key| key == DELETE_PROTECTION) {
            ensure!(
                !protection::is_protected(&self.admin, topic).await?,
                protection::rejection(topic, "remove that config")
            );
        }

        if !changes.is_empty() {
            self.admin.validate_configs(&resource, &changes).await?;
            self.check_disabled_tiering(&current, options).await?;
            schema::check_enforceable(self.admin.client(), topic, &options.set).await?;
        }
        if let Some(growth) = growth {
            growth.validate(&self.admin).await?;
            self.suggest_growing_delay_topics(topic, growth.total).await?;
        }

        let confirmation = Confirmation { mode, is_confirmed: *is_confirmed };
        let mut effects = Effect::read(&self.admin, &resource, &changes).await;
        confirmation.confirm_configs(&changes, &effects)?;
        if let Some(factor) = replication_factor.map(usize::from) {
            let old = super::replication_factor(&current);
            effects.push(Effect::new("replication factor", old, factor));
            if old > factor {
                confirmation.confirm(&format!("Delete replicas of {topic}, and keep {factor} of {old}?"))?;
            }
        }
        if let Some(total) = partitions {
            let old = current.partition_count();
            effects.push(Effect::new("partitions", old, total));
            confirmation.confirm(&format!(
                "Grow {topic} from {old} to {total} partitions? That moves keys, and cannot be undone."
            ))?;
        }

        let mut json = json!({ "topic": topic, "configs_changed": changes.len(), "partitions": partitions });

        // The replicas come first: new partitions get the new factor, and a higher `min.insync.replicas` does
        // not block producers while the new replicas catch up.
        if let Some(factor) = replication_factor.map(usize::from) {
            self.check_automatic_factor(topic, factor).await?;
            self.check_min_isr(options, factor).await?;
            let cluster = ClusterAdmin { admin: self.admin.clone(), is_json: self.is_json };
            let outcome = cluster.set_replication_factor(topic, factor, *moves).await?;
            json["replication_factor"] = factor.into();
            json["reassignments"] = outcome.to_json();
            if !outcome.is_complete() {
                if self.is_json {
                    print_json(&json!({ "topic": topic, "reassignments": outcome.to_json() }))?;
                }
                bail!("topic `{topic}` is only partly altered\n  Run the command again to resume.");
            }
        }

        // The partitions precede the configs, because a config that this command turns on could forbid them.
        if let Some(growth) = growth
            && !mode.is_dry_run
        {
            growth.apply(&self.admin).await?;
        }
        if !changes.is_empty() && !mode.is_dry_run {
            self.admin.alter_configs(&resource, &changes).await?;
        }

        if self.is_json {
            print_json(&json)?;
        } else {
            let mut out = terminal::stdout();
            writeln!(out, "{} topic {topic}", mode.select("altered", "would alter"))?;
            Effect::write_all(&effects, &mut out)?;
        }
        mode.finish();
        Ok(ExitCode::SUCCESS)
    }

    /// Prints a note for each visible delay topic of `target` that has fewer than `total` partitions.
    async fn suggest_growing_delay_topics(&self, target: &str, total: i32) -> anyhow::Result<()> {
        let lists = self.admin.describe_topic_config(&[target], DELAY_SOURCE).await.unwrap_or_default();
        let Some(list) = lists.get(target) else { return Ok(()) };

        for source in topic_names(list) {
            let found = lookup::topic(self.admin.client(), source).await;
            if found.is_ok_and(|topic| topic.partition_count() < total) {
                writeln!(
                    terminal::stderr(),
                    "note: grow its delay topic too, with `ottla topic alter {source} --partitions {total} --move-keys`"
                )?;
            }
        }
        Ok(())
    }

    /// Rejects a factor that the controller would raise again (docs/design/membership.md#forming-a-cluster).
    async fn check_automatic_factor(&self, topic: &str, factor: usize) -> anyhow::Result<()> {
        if !topic_name::is_internal(topic) && topic != topic_name::REMOTE_LOG_METADATA {
            return Ok(());
        }

        let key = topic_name::replication_factor_key(topic);
        let brokers = status::of_cluster(&self.admin).await?;
        let automatic = brokers.iter().find_map(|broker| broker.automatic_factor(key, &brokers)).unwrap_or(1);
        ensure!(
            factor >= automatic,
            "the replication factor of `{topic}` is automatic, and the controller would raise it to \
             {automatic} again\n  Set {key}={factor} in the configuration of every node, restart them, \
             and retry."
        );
        Ok(())
    }

    /// Checks `factor` against the `min.insync.replicas` that the topic has after the change.
    async fn check_min_isr(&self, options: &TopicAlterOptions, factor: usize) -> anyhow::Result<()> {
        let topic = options.topic.as_str();

        // The value is the one that this command sets, the brokers' default if it deletes the topic's own, or
        // else the current one. A value that is set nowhere follows the number of replicas.
        let min_isr = if let Some(config) = options.set.iter().find(|config| config.key == MIN_ISR) {
            config.value.trim().parse().ok()
        } else if options.delete.iter().any(|key| key == MIN_ISR) {
            status::of_cluster(&self.admin).await?.iter().find_map(|broker| broker.value(MIN_ISR))
        } else {
            let configs = self.admin.describe_configs(&ConfigResource::Topic(topic.to_owned())).await?;
            configs
                .into_iter()
                .find(|config| config.name == MIN_ISR && config.source != ConfigSource::Default)
                .and_then(|config| config.value?.parse().ok())
        };

        let min_isr: usize = min_isr.unwrap_or(1);
        ensure!(
            factor >= min_isr,
            "a replication factor of {factor} is below {MIN_ISR}={min_isr} of topic `{topic}`\n  Use at \
             least {min_isr}, or lower both: `ottla topic alter {topic} --replication-factor {factor} --set \
             {MIN_ISR}={factor}`"
        );

        if factor == min_isr && factor > 1 {
            eprintln!(
                "warning: with {MIN_ISR}={min_isr}, writes with acks=all fail whenever one replica is down"
            );
        }
        Ok(())
    }
}
