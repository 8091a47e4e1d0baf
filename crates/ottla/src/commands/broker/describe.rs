//! `ottla broker describe`: log directories, configs and log levels.

use std::io::{self, Write};
use std::process::ExitCode;

use ottla_client::{ConfigEntry, ConfigResource, ConfigSource, LogDir};
use ottla_protocol::types::BrokerId;
use ottla_reports::json::Config;
use serde_json::{Value, json};

use super::status::{self, BrokerStatus, dir_size};
use super::{Brokers, optional_bytes};
use crate::cli::BrokerDescribeOptions;
use crate::commands::output::{align_right, config_value, print_json, print_table, table};
use crate::commands::{explain, lookup, terminal};

impl Brokers {
    pub(super) async fn describe(&self, options: &BrokerDescribeOptions) -> anyhow::Result<ExitCode> {
        if options.all {
            return self.describe_defaults().await;
        }

        let all = status::of_cluster(&self.admin).await?;
        for &id in &options.ids {
            status::find(&all, BrokerId(id))?;
        }
        let brokers =
            all.iter().filter(|broker| options.ids.is_empty() || options.ids.contains(&broker.id.0));

        let mut exit = ExitCode::SUCCESS;
        let mut list = Vec::new();
        for broker in brokers {
            let mut json = broker.to_json();
            match self.entries(broker, options).await {
                Ok(entries) if self.is_json => add_details(&mut json, broker, &entries, options),
                Ok(entries) => {
                    if !list.is_empty() {
                        writeln!(terminal::stdout())?;
                    }
                    print_broker(broker, &entries, options)?;
                }
                Err(error) => {
                    json["error"] = json!({ "message": error.to_string() });
                    explain::print_error(error);
                    exit = ExitCode::FAILURE;
                }
            }
            list.push(json);
        }

        if self.is_json {
            print_json(&list.into())?;
        }
        Ok(exit)
    }

    async fn describe_defaults(&self) -> anyhow::Result<ExitCode> {
        let mut configs = self.admin.describe_configs(&ConfigResource::BrokerDefault).await?;
        configs.sort_by(|a, b| a.name.cmp(&b.name));

        if self.is_json {
            print_json(
                &json!({ "configs": configs.iter().map(|config| json!(Config::from(config))).collect::<Value>() }),
            )?;
        } else {
            print_configs(&configs)?;
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Returns the configs or the loggers of `broker` that `options` select.
    async fn entries(
        &self,
        broker: &BrokerStatus,
        options: &BrokerDescribeOptions,
    ) -> anyhow::Result<Vec<ConfigEntry>> {
        broker.check_running()?;
        if let Some(error) = &broker.error {
            return Err(error.clone().into());
        }

        if options.log_levels {
            let mut loggers = self.admin.describe_configs(&ConfigResource::BrokerLogger(broker.id)).await?;
            loggers.sort_by(|a, b| a.name.cmp(&b.name));
            return Ok(loggers);
        }

        if let Some(key) = options.config.iter().find(|key| broker.config(key).is_none()) {
            return Err(lookup::unknown("config", key, broker.configs.iter().map(|config| &config.name)));
        }

        let is_selected = |config: &&ConfigEntry| match &options.config[..] {
            [] => options.all_configs || config.source != ConfigSource::Default,
            keys => keys.contains(&config.name),
        };
        Ok(broker.configs.iter().filter(is_selected).cloned().collect())
    }
}

fn print_broker(
    broker: &BrokerStatus,
    entries: &[ConfigEntry],
    options: &BrokerDescribeOptions,
) -> io::Result<()> {
    let mut out = terminal::stdout();
    let rack = broker.rack.as_ref().map(|rack| format!(", rack {rack}")).unwrap_or_default();
    writeln!(out, "broker {} ({}{rack}, {})", broker.id, broker.address, broker.state().name())?;

    if options.log_levels {
        let mut table = table(&["LOGGER", "LEVEL"]);
        for logger in entries {
            table.add_row([logger.name.as_str(), shown_value(logger)]);
        }
        return print_table(&table);
    }

    if !options.config.is_empty() {
        print_configs(entries)?;
        let mut documented =
            entries.iter().filter_map(|config| Some((&config.name, config.documentation.as_ref()?)));
        return documented.try_for_each(|(key, text)| writeln!(out, "  {key}: {text}"));
    }

    let dirs = broker.dirs.as_deref().unwrap_or_default();
    print_dirs(dirs)?;
    writeln!(out)?;
    if options.partitions { print_replicas(dirs) } else { print_configs(entries) }
}

fn print_dirs(dirs: &[LogDir]) -> io::Result<()> {
    let mut table = table(&["LOG DIRECTORY", "STATE", "REPLICAS", "SIZE", "FREE", "TOTAL"]);
    for dir in dirs {
        table.add_row([
            dir.path.clone(),
            dir_state(dir).to_owned(),
            dir.replicas.len().to_string(),
            optional_bytes(Some(dir_size(dir))),
            optional_bytes(dir.usable_bytes),
            optional_bytes(dir.total_bytes),
        ]);
    }
    align_right(&mut table, &[2, 3, 4, 5]);
    print_table(&table)
}

/// Prints the replicas, the largest first.
fn print_replicas(dirs: &[LogDir]) -> io::Result<()> {
    let mut replicas: Vec<_> =
        dirs.iter().flat_map(|dir| dir.replicas.iter().map(move |replica| (replica, dir))).collect();
    replicas.sort_by(|(a, _), (b, _)| b.size_bytes.cmp(&a.size_bytes).then(a.partition.cmp(&b.partition)));

    let mut table = table(&["PARTITION", "SIZE", "LOG DIRECTORY"]);
    for (replica, dir) in replicas {
        let path = format!("{}{}", dir.path, if replica.is_future { " (being copied)" } else { "" });
        table.add_row([replica.partition.to_string(), optional_bytes(Some(replica.size_bytes)), path]);
    }
    align_right(&mut table, &[1]);
    print_table(&table)
}

/// Prints configs with the value last, because some values are long.
fn print_configs(configs: &[ConfigEntry]) -> io::Result<()> {
    let mut table = table(&["CONFIG", "SOURCE", "CHANGE", "VALUE"]);
    for config in configs {
        let source = match config.source {
            ConfigSource::DynamicBroker => "broker",
            ConfigSource::DynamicBrokerDefault => "cluster",
            ConfigSource::StaticBroker => "static",
            ConfigSource::Default => "default",
            other => other.name(),
        };

        // Brokers report every key with a listener prefix as read-only, even one that was set dynamically.
        let change = if config.is_read_only && !config.is_override() { "restart" } else { "dynamic" };
        table.add_row([
            config.name.as_str(),
            source,
            change,
            &config_value(&config.name, shown_value(config)),
        ]);
    }
    print_table(&table)
}

fn shown_value(config: &ConfigEntry) -> &str {
    match &config.value {
        _ if config.is_sensitive => "(hidden)",
        Some(value) => value,
        None => "(not set)",
    }
}

fn dir_state(dir: &LogDir) -> &'static str {
    match dir {
        LogDir { error: Some(_), .. } => "offline",
        LogDir { is_cordoned: true, .. } => "cordoned",
        _ => "online",
    }
}

fn add_details(
    json: &mut Value,
    broker: &BrokerStatus,
    entries: &[ConfigEntry],
    options: &BrokerDescribeOptions,
) {
    json["log_dirs"] = broker.dirs.iter().flatten().map(|dir| dir_json(dir, options)).collect();
    if options.log_levels {
        json["log_levels"] =
            entries.iter().map(|logger| (logger.name.clone(), json!(logger.value))).collect();
    } else if !options.partitions {
        json["configs"] = entries.iter().map(|config| json!(Config::from(config))).collect();
    }
}

fn dir_json(dir: &LogDir, options: &BrokerDescribeOptions) -> Value {
    let mut json = json!({
        "path": dir.path,
        "state": dir_state(dir),
        "replicas": dir.replicas.len(),
        "size_bytes": dir_size(dir),
        "usable_bytes": dir.usable_bytes,
        "total_bytes": dir.total_bytes,
    });
    if options.partitions {
        let partitions = dir.replicas.iter().map(|replica| {
            json!({
                "topic": &*replica.partition.topic,
                "partition": replica.partition.partition,
                "size_bytes": replica.size_bytes,
                "is_future": replica.is_future,
            })
        });
        json["partitions"] = partitions.collect();
    }
    json
}
