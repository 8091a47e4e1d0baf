//! `ottla migrate finalize`: gives up the way back to Kafka, and raises the feature levels.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ottla_client::{Admin, ConfigChange, ConfigResource, QuorumReplica, UpgradeType};
use ottla_metadata::features::{METADATA_VERSION, MetadataVersion};
use ottla_metadata::image::ZOOKEEPER_ROLLBACK_ENABLE;
use ottla_operations::migrate::level_name;
use ottla_operations::migrate::program::Program;
use ottla_operations::migrate::survey::{Survey, Surveyor};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::ids;
use serde_json::json;

use super::connection::connect;
use crate::cli::migrate::finalize::FinalizeOptions;
use crate::cli::{Confirmation, FeatureOptions};
use crate::commands::cluster::features::{add_remedy, changes, level_of};
use crate::commands::cluster::{self, ClusterAdmin};
use crate::commands::output::print_json;

/// Maximum time for all nodes to fetch the committed metadata.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a fetch can wait at the leader, and so still count for a node that has stopped.
const FETCH_WAIT_MAX: Duration = Duration::from_millis(600);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs `ottla migrate finalize`.
pub async fn run(options: FinalizeOptions) -> anyhow::Result<ExitCode> {
    let client = connect(&options.cluster).await?;
    check_programs(&Surveyor::new(&client).survey().await)?;
    let cluster = ClusterAdmin { admin: client.admin(), is_json: options.output.json };
    finalize(&cluster, &options).await.map_err(cluster::add_remedy)
}

/// Returns `true` if the command, without `--release-version`, would raise one of the feature `levels`.
pub fn raises_levels(levels: &BTreeMap<String, i16>) -> bool {
    let level_of = |name: &str| levels.get(name).copied().unwrap_or(0);
    MetadataVersion::from_level(level_of(METADATA_VERSION)).is_some_and(|current| {
        current.max(MetadataVersion::DEFAULT).default_levels().any(|(name, level)| level > level_of(name))
    })
}

/// Errors: a node runs Kafka. Its controller would accept the levels, which then rule out older releases.
fn check_programs(survey: &Survey) -> anyhow::Result<()> {
    let kafka = survey.ids(|node| matches!(node.program, Some(Program::Kafka(_))));
    ensure!(
        kafka.is_empty(),
        "not every node runs Ottla; Apache Kafka runs on: {}. Nothing was changed\n  `ottla migrate status` \
         shows the next step.",
        ids(&kafka)
    );
    Ok(())
}

async fn finalize(cluster: &ClusterAdmin, options: &FinalizeOptions) -> anyhow::Result<ExitCode> {
    let admin = &cluster.admin;
    let mode = options.confirmation.mode;
    let features = admin.describe_features().await?;
    let current = MetadataVersion::from_level(level_of(&features, METADATA_VERSION))
        .context("the cluster has no metadata.version that this Ottla knows")?;
    let release = options.release_version.unwrap_or(current.max(MetadataVersion::DEFAULT));
    ensure!(
        release >= current,
        "metadata.version is at {current}, which is newer than {release}\n  Omit --release-version."
    );

    let upgrade = FeatureOptions {
        release_version: Some(release),
        feature: Vec::new(),
        confirmation: Confirmation { mode, is_confirmed: true },
    };
    let changes = changes(&features, &upgrade, UpgradeType::Upgrade)?;

    let defaults = admin.describe_configs(&ConfigResource::BrokerDefault).await?;
    let can_roll_back = defaults.iter().any(|entry| entry.name == ZOOKEEPER_ROLLBACK_ENABLE);
    let oldest = release.release();

    if can_roll_back || !changes.is_empty() {
        // Check everything before the first change, because a finalization cannot be undone.
        for &(name, level) in &changes {
            let is_supported =
                features.iter().any(|feature| feature.name == name && feature.supported.contains(&level));
            ensure!(
                is_supported,
                "the cluster does not support {name} {}\n  Upgrade every node first, or select an older \
                 --release-version.",
                level_name(name, level)
            );
        }

        let behind = nodes_behind(admin).await?;
        if !behind.is_empty() {
            bail!(
                "not every node is running and caught up; missing: {}. Nothing was changed\n  Start these \
                 nodes with Ottla. If one is gone for good, run `ottla cluster remove NODE`.",
                ids(&behind)
            );
        }

        let lost = if can_roll_back { "ZooKeeper".to_owned() } else { format!("Kafka before {oldest}") };
        options
            .confirmation
            .confirm(&format!("Finalize the migration? There is then no way back to {lost}."))?;
    }

    // The rollback is given up first, because the controller rejects new levels while one is possible.
    if can_roll_back {
        if !mode.is_dry_run {
            give_up_rollback(admin).await?;
        }
        let done = mode.select("gave up", "would give up");
        cluster.print_message(&format!("{done} the rollback to ZooKeeper"))?;
    }

    if !changes.is_empty() {
        let result = match (mode.is_dry_run, can_roll_back) {
            (false, _) => admin.update_features(&changes, UpgradeType::Upgrade).await,
            (true, false) => admin.validate_features(&changes, UpgradeType::Upgrade).await,
            // The controller rejects every change while a rollback is possible.
            (true, true) => Ok(()),
        };
        result.map_err(|error| add_remedy(error, UpgradeType::Upgrade))?;
    }

    let mut rows = Vec::new();
    for &(name, level) in &changes {
        let before = level_of(&features, name);
        let done = mode.select("upgraded", "would upgrade");
        let from = level_name(name, before);
        cluster.print_message(&format!("{done} {name} from {from} to {}", level_name(name, level)))?;
        rows.push(json!({ "name": name, "from": before, "to": level }));
    }

    let state = if can_roll_back || !changes.is_empty() {
        mode.select("the migration is final", "the migration would be final")
    } else {
        "nothing to do: the migration is final"
    };
    let zookeeper = if can_roll_back {
        "ZooKeeper can be shut down"
    } else {
        "if the cluster came from ZooKeeper, ZooKeeper can be shut down"
    };
    cluster
        .print_message(&format!("{state}: Kafka before {oldest} can no longer return, and {zookeeper}"))?;

    if cluster.is_json {
        print_json(&json!({
            "gave_up_rollback": can_roll_back,
            "features": rows,
            "oldest_kafka_release": oldest,
        }))?;
    }
    mode.finish();
    Ok(ExitCode::SUCCESS)
}

/// Deletes the marker, and waits until the metadata log of every node has the deletion.
async fn give_up_rollback(admin: &Admin) -> anyhow::Result<()> {
    let delete = ConfigChange::Delete { name: ZOOKEEPER_ROLLBACK_ENABLE.to_owned() };
    admin.alter_configs(&ConfigResource::BrokerDefault, &[delete]).await?;
    let behind = nodes_behind(admin).await?;
    ensure!(
        behind.is_empty(),
        "the rollback to ZooKeeper was given up, but these nodes have stopped meanwhile: {}\n  Start them, \
         and run `ottla migrate finalize` again.",
        ids(&behind)
    );
    Ok(())
}

/// Returns the nodes that do not have the metadata that is committed now, after up to [`CATCH_UP_TIMEOUT`].
/// A broker that has not started since the takeover is known only from its replicas.
async fn nodes_behind(admin: &Admin) -> anyhow::Result<Vec<BrokerId>> {
    let quorum = admin.describe_quorum().await?;
    let committed = quorum.high_watermark;
    let mut nodes: BTreeSet<BrokerId> = quorum.voters.iter().map(|voter| voter.id).collect_set();
    nodes.extend(admin.describe_cluster().await?.brokers.iter().map(|broker| broker.id));
    for topic in admin.list_topics().await? {
        nodes.extend(topic.partitions.iter().flat_map(|partition| partition.replicas.iter().copied()));
    }

    let started = Instant::now();
    loop {
        // Only a fetch after the start of this check shows that a node is running.
        let age_max = started.elapsed().saturating_sub(FETCH_WAIT_MAX);
        let quorum = admin.describe_quorum().await?;
        let has_committed = |replica: &&QuorumReplica| {
            replica.log_end_offset >= Some(committed) && replica.since_fetch.is_some_and(|age| age < age_max)
        };

        for replica in quorum.voters.iter().chain(&quorum.observers).filter(has_committed) {
            nodes.remove(&replica.id);
        }
        if nodes.is_empty() || started.elapsed() > CATCH_UP_TIMEOUT {
            return Ok(nodes.into_iter().collect());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use ottla_operations::migrate::survey::example::cluster;

    use super::*;

    #[test]
    fn cluster_with_a_kafka_node_is_not_finalized() {
        assert!(check_programs(&cluster("ooo")).is_ok());
        assert!(check_programs(&cluster("kok")).unwrap_err().to_string().contains("Kafka runs on: 1,3."));
    }
}
