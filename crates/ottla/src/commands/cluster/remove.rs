//! `ottla cluster remove`: unregisters a drained and stopped node, and removes it from the quorum.
//!
//! The node must be stopped: a running broker registers again, and a controller with auto-join becomes a
//! voter again.

use std::process::ExitCode;

use anyhow::bail;
use ottla_client::{BrokerDescription, QuorumDescription};
use ottla_protocol::types::BrokerId;
use ottla_reports::format::plural;
use ottla_reports::health::FETCH_TIMEOUT;
use serde_json::json;

use super::super::output::print_json;
use super::status::loads;
use super::{ClusterAdmin, cordon, voters};
use crate::cli::Mode;

impl ClusterAdmin {
    /// Removes a node. Every step is idempotent, so an interrupted removal can be repeated.
    pub(super) async fn remove(&self, node: BrokerId, mode: Mode) -> anyhow::Result<ExitCode> {
        let (quorum, broker) = self.check_removable(node).await?;
        let voter_directory =
            quorum.voters.iter().find(|voter| voter.id == node).and_then(|voter| voter.directory_id);

        if !mode.is_dry_run
            && let Some(broker) = &broker
        {
            // Dynamic configs outlive a registration, and the next node to join may get this id.
            if let Err(error) = cordon::uncordon(&self.admin, node, broker.is_fenced).await {
                eprintln!("a later node with this id may need `ottla cluster uncordon {node}`: {error}");
            }
            self.admin.unregister_broker(node).await?;
        }

        if !mode.is_dry_run
            && let Some(directory_id) = voter_directory
        {
            self.admin.remove_voter(node, directory_id).await?;
        }

        // Below 4.4-IV2 the registration of a controller cannot be deleted.
        let was_controller = !mode.is_dry_run
            && self.can_unregister_controllers().await?
            && self.admin.unregister_controller(node).await?;

        if self.is_json {
            print_json(
                &json!({ "node": node.0, "was_broker": broker.is_some(), "was_voter": voter_directory.is_some() }),
            )?;
        }

        let outcome = if broker.is_some() || voter_directory.is_some() || was_controller {
            mode.select("is removed", "would be removed")
        } else {
            "is not in the cluster"
        };
        self.print_message(&format!("node {node} {outcome}"))?;
        if !mode.is_dry_run {
            self.print_message(&voters::fault_tolerance(&self.admin.describe_quorum().await?))?;
        }

        mode.finish();
        Ok(ExitCode::SUCCESS)
    }

    /// Returns a human-readable description of the next step for a drained broker.
    pub(super) async fn next_step(&self, node: BrokerId) -> String {
        let quorum = self.admin.describe_quorum().await;
        match quorum.map_or(Ok(()), |quorum| voters::check_voter_removable(&quorum, node)) {
            Ok(()) => format!("broker {node} is empty: stop it, then `ottla cluster remove {node}`"),
            Err(error) => {
                format!("broker {node} is empty, but not ready for `ottla cluster remove {node}`: {error}")
            }
        }
    }

    /// Checks that `node` can be removed. Returns the quorum, and the node's broker registration if it has
    /// one.
    async fn check_removable(
        &self,
        node: BrokerId,
    ) -> anyhow::Result<(QuorumDescription, Option<BrokerDescription>)> {
        let mut has_waited = false;
        loop {
            let quorum = self.admin.describe_quorum().await?;
            voters::check_voter_removable(&quorum, node)?;

            if let Some(load) = loads(&self.admin.list_topics().await?).get(&node) {
                // If a drain would fail too, the message also gives the reason for that.
                let blocked = self.plan_drain(node, &self.brokers().await?, None).await.err();
                bail!(
                    "node {node} still has {}\n  Run `ottla cluster drain {node}`, stop the node, and then \
                     run `ottla cluster remove {node}`.{}",
                    plural(load.replicas, "replica"),
                    blocked.map(|error| format!("\n  At present, {error}")).unwrap_or_default()
                );
            }

            let broker =
                self.admin.describe_cluster().await?.brokers.into_iter().find(|broker| broker.id == node);
            if broker.as_ref().is_none_or(|broker| broker.is_fenced) && !voters::is_fetching(&quorum, node) {
                return Ok((quorum, broker));
            }

            if has_waited {
                bail!(
                    "node {node} is running, and would rejoin\n  Stop it first, and then run `ottla cluster \
                     remove {node}`."
                );
            }

            // The node may have been stopped so recently that its last fetch has not timed out yet.
            tokio::time::sleep(FETCH_TIMEOUT * 5 / 4).await;
            has_waited = true;
        }
    }
}
