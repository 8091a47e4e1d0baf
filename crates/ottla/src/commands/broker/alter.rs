//! `ottla broker alter`: changes dynamic configs and log levels.
//!
//! Brokers store a config with any key, so a misspelled key is rejected here. A value is printed only
//! if the broker describes its key as not sensitive.

use std::io::Write;
use std::process::ExitCode;

use anyhow::{bail, ensure};
use ottla_client::{ConfigChange, ConfigResource, ConfigSource};
use ottla_metadata::config::min_isr::{MIN_INSYNC_REPLICAS, MIN_ISR_AUTOMATIC, TWO_COPIES_ENABLE};
use ottla_metadata::config::{Status, UpdateMode, broker_def};
use ottla_protocol::types::BrokerId;
use serde_json::json;

use super::Brokers;
use super::status::{self, BrokerState, BrokerStatus};
use crate::cli::BrokerAlterOptions;
use crate::commands::change::Effect;
use crate::commands::output::print_json;
use crate::commands::{lookup, terminal};

/// A config that only Ottla's brokers report.
const OTTLA_KEY: &str = "ottla.shard.count";

impl Brokers {
    pub(super) async fn alter(&self, options: &BrokerAlterOptions) -> anyhow::Result<ExitCode> {
        let configs = config_changes(options);
        let levels = level_changes(options);
        ensure!(
            !configs.is_empty() || !levels.is_empty(),
            "nothing to change: use --set KEY=VALUE, --delete KEY or --log-level LEVEL"
        );

        let all = status::of_cluster(&self.admin).await?;
        let (resource, brokers) = match options.id.map(BrokerId) {
            Some(id) => {
                let broker = status::find(&all, id)?;
                broker.check_running()?;
                (ConfigResource::Broker(id), vec![broker])
            }
            None => {
                let running = all.iter().filter(|broker| broker.state() != BrokerState::Fenced);
                (ConfigResource::BrokerDefault, running.collect())
            }
        };

        let mut requests = Vec::new();
        if !configs.is_empty() {
            check_configs(&brokers, options)?;
            requests.push((resource.clone(), &configs));
        }
        if !levels.is_empty() {
            for broker in &brokers {
                self.check_loggers(broker, &levels).await?;
                requests.push((ConfigResource::BrokerLogger(broker.id), &levels));
            }
        }

        // Validate everything first, so that a rejection leaves nothing half changed.
        for (resource, changes) in &requests {
            self.admin.validate_configs(resource, changes).await?;
        }

        // The old values are those of one broker, which stands for all.
        let described = brokers.iter().find(|broker| !broker.configs.is_empty());
        let entries = described.map_or(&[][..], |broker| &broker.configs[..]);
        let mut effects = Effect::of_configs(&resource, entries, &configs);
        if options.all {
            effects.extend(described.and_then(|broker| lowered_min_isr(broker, options)));
        }
        if let Some(broker) = brokers.first() {
            effects
                .extend(Effect::read(&self.admin, &ConfigResource::BrokerLogger(broker.id), &levels).await);
        }
        options.confirmation.confirm_configs(&configs, &effects)?;

        if !options.confirmation.mode.is_dry_run {
            for (resource, changes) in &requests {
                self.admin.alter_configs(resource, changes).await?;
            }
        }

        if self.is_json {
            let id = options.id;
            print_json(
                &json!({ "broker": id, "configs_changed": configs.len(), "loggers_changed": levels.len() }),
            )?;
        } else {
            let names: Vec<&str> = configs.iter().chain(&levels).map(ConfigChange::name).collect();
            let done = options.confirmation.mode.select("altered", "would alter");
            writeln!(terminal::stdout(), "{done} {resource}: {}", names.join(", "))?;
            Effect::write_all(&effects, &mut terminal::stdout())?;
        }

        options.confirmation.mode.finish();
        Ok(ExitCode::SUCCESS)
    }

    async fn check_loggers(&self, broker: &BrokerStatus, changes: &[ConfigChange]) -> anyhow::Result<()> {
        broker.check_running()?;

        let loggers = self.admin.describe_configs(&ConfigResource::BrokerLogger(broker.id)).await?;
        let Some(unknown) = changes
            .iter()
            .map(ConfigChange::name)
            .find(|name| loggers.iter().all(|logger| logger.name != *name))
        else {
            return Ok(());
        };

        let error = lookup::unknown("logger", unknown, loggers.iter().map(|logger| &logger.name));
        bail!("{error}\n  `ottla broker describe {} --log-levels` lists the loggers.", broker.id)
    }
}

/// Returns the effect of a cluster-wide `min.insync.replicas=1` that the stored value does not show. A stored
/// 1 means 2 for three or more replicas, until the controller marks it as the operator's choice.
fn lowered_min_isr(broker: &BrokerStatus, options: &BrokerAlterOptions) -> Option<Effect> {
    let new_value = |key: &str| {
        options.set.iter().find(|config| config.key == key).map(|config| config.value.trim().to_lowercase())
    };
    let keeps_automatic = new_value(MIN_ISR_AUTOMATIC).is_some_and(|value| value == "true")
        || options.delete.iter().any(|key| key == MIN_ISR_AUTOMATIC);
    let is_one_chosen = new_value(MIN_INSYNC_REPLICAS)?.parse::<i32>() == Ok(1) && !keeps_automatic;

    let has_own_one =
        broker.config(MIN_INSYNC_REPLICAS)?.synonyms.iter().any(|synonym| {
            synonym.source == ConfigSource::StaticBroker && synonym.value.as_deref() == Some("1")
        });
    let is_raised = broker.value::<i32>(MIN_INSYNC_REPLICAS) == Some(1)
        && broker.value::<bool>(TWO_COPIES_ENABLE) == Some(true)
        && broker.value::<bool>(MIN_ISR_AUTOMATIC) == Some(true)
        && !has_own_one;

    let name = format!("{MIN_INSYNC_REPLICAS} of topics with three or more replicas");
    (is_raised && is_one_chosen).then(|| Effect::new(&name, 2, "1, so one copy of a record is enough"))
}

fn config_changes(options: &BrokerAlterOptions) -> Vec<ConfigChange> {
    let set = options.set.iter().map(|config| ConfigChange::set(&config.key, &config.value));
    set.chain(options.delete.iter().map(ConfigChange::delete)).collect()
}

fn level_changes(options: &BrokerAlterOptions) -> Vec<ConfigChange> {
    let set = options.log_level.iter().map(|text| {
        let (logger, level) = text.split_once('=').unwrap_or(("root", text));
        ConfigChange::set(logger, level.to_uppercase())
    });
    set.chain(options.delete_log_level.iter().map(ConfigChange::delete)).collect()
}

/// Checks the keys against the configs that `brokers` report, and warns of changes that have no effect.
fn check_configs(brokers: &[&BrokerStatus], options: &BrokerAlterOptions) -> anyhow::Result<()> {
    // The right to alter configs does not include the right to describe them.
    let Some(reference) = brokers.iter().find(|broker| !broker.configs.is_empty()) else { return Ok(()) };

    for key in &options.delete {
        // An override that exists can always be deleted, even if its key is unknown or read-only.
        if !reference.config(key).is_some_and(|config| config.is_override()) {
            check_key(reference, key, options)?;
        }
    }

    for key in options.set.iter().map(|config| &config.key) {
        check_key(reference, key, options)?;

        let is_ottla = reference.config(OTTLA_KEY).is_some();
        match broker_def(key).map(|def| def.status) {
            Some(Status::NotYet(feature)) if is_ottla => {
                eprintln!("warning: {key} has no effect: not implemented: {feature}")
            }
            Some(Status::NotApplicable(reason)) if is_ottla => {
                eprintln!("warning: {key} has no effect: {reason}")
            }
            _ => {}
        }

        // A broker's own value takes precedence over the cluster-wide default that `--all` sets.
        if options.all {
            for broker in brokers {
                if broker.config(key).is_some_and(|config| config.source == ConfigSource::DynamicBroker) {
                    let id = broker.id;
                    eprintln!(
                        "warning: broker {id} keeps its own value until `ottla broker alter {id} --delete {key}`"
                    );
                }
            }
        }
    }
    Ok(())
}

/// Checks that `broker` knows `key`, and that it can be changed in the scope of `options`.
fn check_key(broker: &BrokerStatus, key: &str, options: &BrokerAlterOptions) -> anyhow::Result<()> {
    let is_known = |key: &str| broker_def(key).is_some() || broker.config(key).is_some();
    // `listener.name.<listener>.[<mechanism>.]<key>` overrides `<key>` for one listener.
    let prefixed = key.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.'));
    let plain = prefixed.map_or(key, |(_, plain)| plain);
    let without_mechanism = prefixed.and_then(|_| plain.split_once('.')).map(|(_, plain)| plain);
    if !is_known(plain) && !without_mechanism.is_some_and(is_known) && !options.allow_unknown {
        let error = lookup::unknown("config", plain, broker.configs.iter().map(|config| &config.name));
        bail!("{error}\n  `ottla broker describe {} --all-configs` lists the configs.", broker.id);
    }

    // Brokers also report the keys of plug-ins as read-only, so the checks below apply only to the keys that
    // Ottla defines.
    let Some(def) = broker_def(key) else { return Ok(()) };

    let is_read_only = |key: &str| broker.config(key).map(|config| config.is_read_only);
    if let Some(synonym) = lookup::in_milliseconds(key)
        && (is_read_only(key), is_read_only(&synonym)) == (Some(true), Some(false))
    {
        bail!("{key} is read-only\n  Use its dynamic synonym {synonym}, whose value is in milliseconds.");
    }

    ensure!(
        is_read_only(key) != Some(true),
        "{key} is read-only: a broker reads it only at startup\n  Set it in the broker's configuration file \
         or environment, and restart the broker."
    );

    ensure!(
        !options.all || def.update_mode != UpdateMode::PerBroker,
        "{key} has no cluster-wide default\n  Change it on each broker, as in `ottla broker alter {} ...`.",
        broker.id
    );
    Ok(())
}
