//! `ottla cluster features`, `upgrade` and `downgrade`: the equivalent of `kafka-features`.

use std::process::ExitCode;

use anyhow::{Context, anyhow, bail, ensure};
use ottla_client::{Error, FeatureDescription, UpgradeType};
use ottla_metadata::features::{METADATA_VERSION, MetadataVersion};
use ottla_operations::migrate::level_name;
use ottla_protocol::error::ErrorCode;
use serde_json::json;

use super::super::output::{print_json, print_table, table};
use super::ClusterAdmin;
use crate::cli::{FeatureOptions, KeyValue};
use crate::commands::lookup;

impl ClusterAdmin {
    pub(super) async fn features(&self) -> anyhow::Result<ExitCode> {
        let features = self.admin.describe_features().await?;
        if self.is_json {
            let rows = features.iter().map(|FeatureDescription { name, level, supported }| {
                json!({ "name": name, "level": level, "min_level": supported.start(), "max_level": supported.end() })
            });
            print_json(&rows.collect())?;
            return Ok(ExitCode::SUCCESS);
        }

        let mut table = table(&["FEATURE", "LEVEL", "SUPPORTED"]);
        for FeatureDescription { name, level, supported } in &features {
            let min = level_name(name, *supported.start());
            let max = level_name(name, *supported.end());
            table.add_row([name.clone(), level_name(name, *level), format!("{min} to {max}")]);
        }
        print_table(&table)?;
        Ok(ExitCode::SUCCESS)
    }

    /// Changes the features that `options` select in the direction `direction`.
    pub(super) async fn update_features(
        &self,
        options: &FeatureOptions,
        direction: UpgradeType,
    ) -> anyhow::Result<ExitCode> {
        let features = self.admin.describe_features().await?;
        let mode = options.confirmation.mode;
        let current = |name: &str| level_of(&features, name);
        let changes = changes(&features, options, direction)?;

        if changes.is_empty() {
            self.print_message("nothing to do: the cluster has these feature levels")?;
        } else {
            if direction == UpgradeType::Upgrade {
                let steps: Vec<_> = changes
                    .iter()
                    .map(|&(name, level)| {
                        format!(
                            "{name} from {} to {}",
                            level_name(name, current(name)),
                            level_name(name, level)
                        )
                    })
                    .collect();
                options
                    .confirmation
                    .confirm(&format!("Upgrade {}? Most upgrades cannot be undone.", steps.join(", ")))?;
            }

            let result = if mode.is_dry_run {
                self.admin.validate_features(&changes, direction).await
            } else {
                self.admin.update_features(&changes, direction).await
            };
            result.map_err(|error| add_remedy(error, direction))?;
        }

        let done = match direction {
            UpgradeType::Upgrade => mode.select("upgraded", "would upgrade"),
            UpgradeType::SafeDowngrade | UpgradeType::UnsafeDowngrade => {
                mode.select("downgraded", "would downgrade")
            }
        };
        for &(name, level) in &changes {
            let from = level_name(name, current(name));
            let to = level_name(name, level);
            self.print_message(&format!("{done} {name} from {from} to {to}"))?;
        }

        if self.is_json {
            let row =
                |&(name, level): &(&str, i16)| json!({ "name": name, "from": current(name), "to": level });
            print_json(&changes.iter().map(row).collect())?;
        }
        mode.finish();
        Ok(ExitCode::SUCCESS)
    }

    /// Returns `true` if the cluster's `metadata.version` supports UnregisterController.
    pub(super) async fn can_unregister_controllers(&self) -> anyhow::Result<bool> {
        let level = level_of(&self.admin.describe_features().await?, METADATA_VERSION);
        Ok(level >= MetadataVersion::IBP_4_4_IV2.level())
    }
}

/// Returns the new levels. A release changes the features that differ from it in `direction`, except
/// `kraft.version`, because raising that turns a static quorum into a dynamic one.
///
/// Errors: a feature or a level is unknown, or in the other direction.
pub fn changes<'a>(
    features: &[FeatureDescription],
    options: &'a FeatureOptions,
    direction: UpgradeType,
) -> anyhow::Result<Vec<(&'a str, i16)>> {
    let mut levels = Vec::new();
    for KeyValue { key, value } in &options.feature {
        levels.push((key.as_str(), parse_level(features, key, value)?));
    }
    levels.extend(options.release_version.map(|release| (METADATA_VERSION, release.level())));

    let is_in_direction = |&(name, level): &(&str, i16)| match direction {
        UpgradeType::Upgrade => level > level_of(features, name),
        UpgradeType::SafeDowngrade | UpgradeType::UnsafeDowngrade => level < level_of(features, name),
    };
    let is_in_other_direction =
        |change: &&(&str, i16)| change.1 != level_of(features, change.0) && !is_in_direction(change);
    if let Some(&(name, level)) = levels.iter().find(is_in_other_direction) {
        let current = level_name(name, level_of(features, name));
        let level = level_name(name, level);
        let (relation, command) = match direction {
            UpgradeType::Upgrade => ("newer", "downgrade"),
            UpgradeType::SafeDowngrade | UpgradeType::UnsafeDowngrade => ("older", "upgrade"),
        };
        bail!("{name} is at {current}, which is {relation} than {level}\n  Use `ottla cluster {command}`.");
    }

    // So far, a release stood only for its `metadata.version`, which was checked above. Its other features
    // may differ in either direction, and those in the wrong one are left as they are.
    if let Some(release) = options.release_version {
        levels = release.default_levels().collect();
    }
    levels.retain(is_in_direction);
    Ok(levels)
}

/// Parses a number, or the name of a `metadata.version`.
fn parse_level(features: &[FeatureDescription], name: &str, text: &str) -> anyhow::Result<i16> {
    let Some(FeatureDescription { supported, .. }) = features.iter().find(|feature| feature.name == name)
    else {
        let error = lookup::unknown("feature", name, features.iter().map(|feature| &feature.name));
        bail!("{error}\n  `ottla cluster features` lists the features.");
    };

    let min = level_name(name, *supported.start());
    let max = level_name(name, *supported.end());
    let invalid = || format!("{name} has no level `{text}`\n  Use one from {min} to {max}.");

    let named = if name == METADATA_VERSION { text.parse::<MetadataVersion>().ok() } else { None };
    let level = text.parse().ok().or(named.map(MetadataVersion::level)).with_context(invalid)?;
    ensure!(supported.contains(&level), invalid());
    Ok(level)
}

/// Adds the remedy to the controller's rejection of a change in `direction`.
pub fn add_remedy(error: Error, direction: UpgradeType) -> anyhow::Error {
    let remedy = match direction {
        _ if error.code() != Some(ErrorCode::INVALID_UPDATE_VERSION) => return error.into(),
        UpgradeType::Upgrade => {
            "Upgrade every node to a release with this level, and `ottla cluster remove` the nodes that are \
             gone. If the level depends on another feature, raise that first."
        }
        UpgradeType::SafeDowngrade | UpgradeType::UnsafeDowngrade => {
            "Keep this level: metadata.version cannot be lowered across a change of the metadata's format, \
             and kraft.version never. Other features can be lowered with --feature."
        }
    };
    anyhow!("{error}\n  {remedy}")
}

/// Returns the finalized level of a feature, which is 0 if it is unknown.
pub fn level_of(features: &[FeatureDescription], name: &str) -> i16 {
    features.iter().find(|feature| feature.name == name).map_or(0, |feature| feature.level)
}
