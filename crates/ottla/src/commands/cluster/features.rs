//! `ottla cluster features` and `ottla cluster upgrade`: the equivalent of `kafka-features`.

use std::process::ExitCode;

use anyhow::bail;
use ottla_broker::node::format::{METADATA_VERSION, MetadataVersion};
use ottla_client::FeatureDescription;
use serde_json::json;

use super::super::output::{print_json, print_table, table};
use super::ClusterAdmin;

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
            let (min, max) = (level_name(name, *supported.start()), level_name(name, *supported.end()));
            table.add_row([name.clone(), level_name(name, *level), format!("{min} to {max}")]);
        }
        print_table(&table)?;
        Ok(ExitCode::SUCCESS)
    }

    /// Raises each feature that is below its default level in `release`. `kraft.version` is left unchanged,
    /// because raising it turns a static quorum into a dynamic one.
    pub(super) async fn upgrade(&self, release: MetadataVersion) -> anyhow::Result<ExitCode> {
        let features = self.admin.describe_features().await?;
        let current = |name: &str| level_of(&features, name);
        if release.level() < current(METADATA_VERSION) {
            bail!(
                "the cluster is at {}, which is newer than {release}: `kafka-features.sh downgrade` lowers levels",
                level_name(METADATA_VERSION, current(METADATA_VERSION))
            );
        }
        let raised: Vec<_> =
            release.default_levels().filter(|(name, level)| current(name) < *level).collect();
        if raised.is_empty() {
            self.print_message(&format!("nothing to do: the cluster has the features of {release}"))?;
        } else {
            self.admin.update_features(&raised, ottla_client::UpgradeType::Upgrade).await?;
        }
        for &(name, level) in &raised {
            let (from, to) = (level_name(name, current(name)), level_name(name, level));
            self.print_message(&format!("upgraded {name} from {from} to {to}"))?;
        }
        if self.is_json {
            let row =
                |&(name, level): &(&str, i16)| json!({ "name": name, "from": current(name), "to": level });
            print_json(&raised.iter().map(row).collect())?;
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Returns `true` if the cluster's `metadata.version` supports UnregisterController.
    pub(super) async fn can_unregister_controllers(&self) -> anyhow::Result<bool> {
        let level = level_of(&self.admin.describe_features().await?, METADATA_VERSION);
        Ok(level >= MetadataVersion::IBP_4_4_IV2.level())
    }
}

fn level_of(features: &[FeatureDescription], name: &str) -> i16 {
    features.iter().find(|feature| feature.name == name).map_or(0, |feature| feature.level)
}

/// Formats a level: by name for a known `metadata.version`, and otherwise as a number.
fn level_name(feature: &str, level: i16) -> String {
    let version = MetadataVersion::from_level(level).filter(|_| feature == METADATA_VERSION);
    version.map_or_else(|| level.to_string(), |version| version.to_string())
}
