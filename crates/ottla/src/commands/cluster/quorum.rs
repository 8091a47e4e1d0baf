//! `ottla cluster quorum`: the state of the controller quorum, and changes of its voters (KIP-853).

use std::process::ExitCode;

use anyhow::{Context, anyhow, bail, ensure};
use ottla_client::{Address, QuorumDescription};
use ottla_protocol::types::BrokerId;
use ottla_reports::format::{ids, millis};
use ottla_reports::health::{ReplicaState, VOTER_REMEDY};
use ottla_reports::json;
use serde_json::json;

use super::{ClusterAdmin, voters};
use crate::cli::{Mode, NodeOptions};
use crate::commands::broker::status;
use crate::commands::output::{align_right, print_json, print_table, table};

const AUTO_JOIN: &str = "controller.quorum.auto.join.enable";

impl ClusterAdmin {
    pub(super) async fn quorum(&self) -> anyhow::Result<ExitCode> {
        let quorum = self.admin.describe_quorum().await?;
        if self.is_json {
            print_json(&json!(json::Quorum::from(&quorum)))?;
        } else {
            self.print_quorum(&quorum)?;
        }

        let is_healthy = voters::unavailable(&quorum).is_empty() && voters::lagging(&quorum).is_empty();
        if !is_healthy {
            eprintln!("error: a voter is away or lagging\n  {VOTER_REMEDY}");
        }
        Ok(if is_healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    fn print_quorum(&self, quorum: &QuorumDescription) -> std::io::Result<()> {
        let QuorumDescription { leader, leader_epoch, high_watermark, .. } = quorum;
        let leader = ids(leader.as_slice());
        self.print_message(&format!(
            "leader {leader}, epoch {leader_epoch}, high watermark {high_watermark}\n"
        ))?;

        let mut table = table(&["NODE", "ROLE", "STATE", "LOG END", "LAG", "LAST FETCH", "DIRECTORY"]);
        let json::Quorum { leader, voters, observers, .. } = quorum.into();
        let roles = [("voter", voters), ("observer", observers)];
        for (role, replica) in
            roles.into_iter().flat_map(|(role, all)| all.into_iter().map(move |replica| (role, replica)))
        {
            let is_leader = role == "voter" && leader == Some(replica.id);
            let row = [
                Some(replica.id.to_string()),
                Some(if is_leader { "leader" } else { role }.to_owned()),
                Some(replica.state.name().to_owned()),
                replica.log_end_offset.map(|offset| offset.to_string()),
                replica.lag.map(|lag| lag.to_string()),
                replica.since_fetch_ms.map(|ms| format!("{} ago", millis(ms as f64))),
                replica.directory_id,
            ];
            table.add_row(row.map(|cell| cell.unwrap_or_else(|| "-".to_owned())));
        }

        align_right(&mut table, &[0, 3, 4, 5]);
        print_table(&table)?;
        self.print_message(&format!("\n{}", voters::fault_tolerance(quorum)))
    }

    pub(super) async fn add_voter(
        &self,
        options: NodeOptions,
        address: Option<Address>,
    ) -> anyhow::Result<ExitCode> {
        let node = BrokerId(options.node);
        let mode = options.mode;
        let quorum = self.admin.describe_quorum().await?;
        ensure!(quorum.voters.iter().all(|voter| voter.directory_id.is_some()), voters::STATIC_QUORUM);

        let observer = quorum
            .observers
            .iter()
            .find(|observer| observer.id == node && ReplicaState::of(&quorum, observer) == ReplicaState::Up);
        if quorum.voters.iter().any(|voter| voter.id == node) {
            // A node that is an absent voter and a running observer at once has returned with a new disk, and
            // so with another directory id.
            ensure!(
                observer.is_none() || !voters::unavailable(&quorum).contains(&node),
                "node {node} is still a voter with its previous disk\n  Run `ottla cluster quorum \
                 remove-voter {node}` first."
            );
            return self.report_voter(node, "is already a voter", false, mode).await;
        }

        let directory_id = observer.and_then(|observer| observer.directory_id).with_context(|| {
            format!(
                "node {node} is not an observer that has caught up\n  Start it as a controller of this \
                 cluster, as with `ottla serve --join`, and wait until `ottla cluster quorum` lists it as \
                 up."
            )
        })?;

        let address = match address {
            Some(address) => address,
            None => self.controller_address(node).await?,
        };
        let listener = quorum.listener_name.as_deref().context(voters::STATIC_QUORUM)?;

        if !mode.is_dry_run {
            self.admin.add_voter(node, directory_id, listener, &address).await.map_err(|error| {
                anyhow!("{error}\n  Check that the leader can reach node {node} at {address}.")
            })?;
        }

        self.report_voter(node, mode.select("is a voter", "would become a voter"), true, mode).await
    }

    async fn controller_address(&self, node: BrokerId) -> anyhow::Result<Address> {
        let mut controllers = self.admin.describe_controllers().await.map_err(|error| {
            anyhow!(
                "cannot look up the controller listener of node {node}: {error}\n  Pass it with --address."
            )
        })?;
        controllers.remove(&node).with_context(|| {
            format!(
                "node {node} is not a controller\n  Add `controller` to its process.roles, and restart it."
            )
        })
    }

    pub(super) async fn remove_voter(&self, options: NodeOptions) -> anyhow::Result<ExitCode> {
        let node = BrokerId(options.node);
        let mode = options.mode;
        let quorum = self.admin.describe_quorum().await?;
        let Some(voter) = quorum.voters.iter().find(|voter| voter.id == node) else {
            return self.report_voter(node, "is not a voter", false, mode).await;
        };
        voters::check_voter_demotable(&quorum, node)?;

        if ReplicaState::of(&quorum, voter) != ReplicaState::Away {
            let brokers = status::of_cluster(&self.admin).await?;
            if brokers.iter().any(|broker| broker.id == node && broker.value(AUTO_JOIN) == Some(true)) {
                bail!(
                    "node {node} has {AUTO_JOIN}=true, and would become a voter again at once\n  Stop it, \
                     and run this command again."
                );
            }
        }

        if !mode.is_dry_run
            && let Some(directory_id) = voter.directory_id
        {
            self.admin.remove_voter(node, directory_id).await?;
        }

        self.report_voter(node, mode.select("is no longer a voter", "would stop being a voter"), true, mode)
            .await
    }

    async fn report_voter(
        &self,
        node: BrokerId,
        text: &str,
        is_changed: bool,
        mode: Mode,
    ) -> anyhow::Result<ExitCode> {
        self.print_message(&format!("node {node} {text}"))?;
        if !mode.is_dry_run {
            self.print_message(&voters::fault_tolerance(&self.admin.describe_quorum().await?))?;
        }

        if self.is_json {
            print_json(&json!({ "node": node.0, "unchanged": !is_changed }))?;
        }
        mode.finish();
        Ok(ExitCode::SUCCESS)
    }
}
