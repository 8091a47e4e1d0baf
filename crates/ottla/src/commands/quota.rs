//! `ottla quota`: sets, lists and deletes client quotas.

use std::io::Write;
use std::process::ExitCode;

use anyhow::ensure;
use ottla_client::{Admin, QuotaEntity};
use ottla_protocol::collect::CollectTree;
use ottla_reports::json;
use serde_json::{Value, json};

use super::change::Effect;
use super::output::{align_right, bytes, print_json, print_table, table};
use crate::cli::{EntityOptions, Mode, QuotaArgs, QuotaCommand, QuotaKind};
use crate::commands::terminal;

/// Runs `ottla quota`.
pub async fn run(args: QuotaArgs) -> anyhow::Result<ExitCode> {
    // `--client-id` is easily mistaken for `--client`. The change would then apply to all clients of the
    // user.
    if let QuotaCommand::Set { entity, .. } | QuotaCommand::Delete { entity, .. } = &args.command {
        ensure!(
            args.cluster.settings.client_id.is_none() || entity.client.is_some() || entity.default_client,
            "--client-id names this command's own connection. Use --client to select the quota of a client ID."
        );
    }

    let client = super::connect(&args.cluster, super::BRIEF_WAIT).await?;
    let quotas = Quotas { admin: client.admin(), is_json: args.output.json };
    let result = quotas.run(args.command).await.map_err(super::explain_timeout);
    super::close(&client).await;
    result.map(|()| ExitCode::SUCCESS)
}

struct Quotas {
    admin: Admin,
    is_json: bool,
}

impl Quotas {
    async fn run(&self, command: QuotaCommand) -> anyhow::Result<()> {
        match command {
            QuotaCommand::Set { entity, limits, mode } => {
                let values = [
                    (QuotaKind::Produce, limits.produce.map(|count| count.0 as f64)),
                    (QuotaKind::Fetch, limits.fetch.map(|count| count.0 as f64)),
                    (QuotaKind::RequestPercentage, limits.request_percentage),
                    (QuotaKind::Mutations, limits.mutations),
                    (QuotaKind::Connections, limits.connections.map(f64::from)),
                ];
                let given = values.into_iter().filter(|(_, value)| value.is_some());
                let changes: Vec<_> = given.map(|(kind, value)| (kind.key(), value)).collect();
                self.alter(&to_entity(entity), &changes, mode).await
            }
            QuotaCommand::List => self.list().await,
            QuotaCommand::Delete { entity, kinds, mode } => {
                let entity = to_entity(entity);
                let existing = self.admin.describe_client_quotas().await?.remove(&entity).unwrap_or_default();
                let is_selected =
                    |key: &&String| kinds.is_empty() || kinds.iter().any(|kind| kind.key() == *key);
                let changes: Vec<_> =
                    existing.keys().filter(is_selected).map(|key| (key.as_str(), None)).collect();
                ensure!(!changes.is_empty(), "{} has no such quota", describe(&entity));

                self.alter(&entity, &changes, mode).await
            }
        }
    }

    /// Applies and prints `changes`, in which `None` deletes a quota.
    async fn alter(
        &self,
        entity: &QuotaEntity,
        changes: &[(&str, Option<f64>)],
        mode: Mode,
    ) -> anyhow::Result<()> {
        let effects = self.effects(entity, changes).await;
        if mode.is_dry_run {
            self.admin.validate_client_quotas(entity, changes).await?;
        } else {
            self.admin.alter_client_quotas(entity, changes).await?;
        }

        self.print_changes(entity, changes, mode)?;
        if !self.is_json {
            Effect::write_all(&effects, &mut terminal::stdout())?;
        }
        mode.finish();
        Ok(())
    }

    /// Returns the old and the new values, or nothing if the brokers do not describe the old ones.
    async fn effects(&self, entity: &QuotaEntity, changes: &[(&str, Option<f64>)]) -> Vec<Effect> {
        let Ok(mut all) = self.admin.describe_client_quotas().await else { return Vec::new() };
        let existing = all.remove(entity).unwrap_or_default();

        let shown = |key: &str, quota: Option<f64>| {
            quota.map_or_else(|| "(not set)".to_owned(), |value| format_value(key, value))
        };
        changes
            .iter()
            .map(|&(key, new)| Effect::new(key, shown(key, existing.get(key).copied()), shown(key, new)))
            .collect()
    }

    fn print_changes(
        &self,
        entity: &QuotaEntity,
        changes: &[(&str, Option<f64>)],
        mode: Mode,
    ) -> std::io::Result<()> {
        if self.is_json {
            let quotas = changes.iter().map(|&(key, value)| (key.to_owned(), value)).collect_map();
            return print_json(&json!(json::Quotas { entity: entity.clone(), quotas }));
        }

        let mut out = terminal::stdout();
        let entity = describe(entity);
        let (set, deleted) = mode.select(("Set", "Deleted"), ("Would set", "Would delete"));
        for &(key, value) in changes {
            match value {
                Some(value) => writeln!(out, "{set} {key} of {entity} to {}.", format_value(key, value))?,
                None => writeln!(out, "{deleted} {key} of {entity}.")?,
            }
        }
        Ok(())
    }

    async fn list(&self) -> anyhow::Result<()> {
        let all = self.admin.describe_client_quotas().await?;
        if self.is_json {
            let list = all.into_iter().map(|(entity, quotas)| json!(json::Quotas::new(entity, quotas)));
            return Ok(print_json(&list.collect::<Value>())?);
        }

        let mut table = table(&["ENTITY", "QUOTA", "VALUE"]);
        for (entity, quotas) in &all {
            for (key, &value) in quotas {
                table.add_row([describe(entity), key.clone(), format_value(key, value)]);
            }
        }
        align_right(&mut table, &[2]);
        Ok(print_table(&table)?)
    }
}

fn to_entity(options: EntityOptions) -> QuotaEntity {
    let parts = [
        ("user", options.user, options.default_user),
        ("client-id", options.client, options.default_client),
        ("ip", options.ip, options.default_ip),
    ];
    let given = parts.into_iter().filter(|(_, name, is_default)| name.is_some() || *is_default);
    given.map(|(kind, name, _)| (kind.to_owned(), name)).collect_map()
}

/// Formats an entity with the user first, such as ``user `alice`, default client-id``.
fn describe(entity: &QuotaEntity) -> String {
    let parts = entity.iter().rev().map(|(kind, name)| match name {
        Some(name) => format!("{kind} `{name}`"),
        None => format!("default {kind}"),
    });
    parts.collect::<Vec<_>>().join(", ")
}

fn format_value(key: &str, value: f64) -> String {
    if key.ends_with("_byte_rate") { format!("{}/s", bytes(value as u64)) } else { value.to_string() }
}
