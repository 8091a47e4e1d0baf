//! `ottla cluster remove`: the cluster forgets a node that is empty and stopped.
//!
//! It has to be stopped: a broker that runs registers again, and a controller that joins by itself votes again.

use std::process::ExitCode;

use anyhow::bail;
use ottla_client::{BrokerDescription, QuorumDescription};
use ottla_protocol::types::BrokerId;
use serde_json::json;

use super::super::output::print_json;
use super::{ClusterAdmin, cordon, survey, voters};

impl ClusterAdmin {
    /// Each step may have been done before, so that what was broken off is gone on with.
    pub(super) async fn remove(&self, node: BrokerId) -> anyhow::Result<ExitCode> {
        let (quorum, broker) = self.check_removable(node).await?;
        let vote = quorum.voters.iter().find(|voter| voter.id == node).and_then(|voter| voter.directory_id);
        if let Some(broker) = &broker {
            // Configs outlive a registration, and the next node to join may be given this id.
            if let Err(error) = cordon::lift(&self.admin, broker).await {
                eprintln!("a later node with this id may need `ottla cluster uncordon {node}`: {error}");
            }
            self.admin.unregister_broker(node).await?;
        }
        if let Some(directory_id) = vote {
            self.admin.remove_voter(node, directory_id).await?;
        }
        if self.is_json {
            print_json(
                &json!({ "node": node.0, "was_broker": broker.is_some(), "was_voter": vote.is_some() }),
            )?;
        }
        let outcome = if broker.is_some() || vote.is_some() { "is removed" } else { "is not in the cluster" };
        self.say(&format!("node {node} {outcome}"))?;
        self.say(&voters::outlook(&self.admin.describe_quorum().await?))?;
        Ok(ExitCode::SUCCESS)
    }

    /// What is left to do about a broker that was drained, for people.
    pub(super) async fn next_step(&self, node: BrokerId) -> String {
        let quorum = self.admin.describe_quorum().await;
        match quorum.map_or(Ok(()), |quorum| voters::check_dispensable(&quorum, node)) {
            Ok(()) => format!("broker {node} is empty: stop it, then `ottla cluster remove {node}`"),
            Err(error) => {
                format!("broker {node} is empty, but not ready for `ottla cluster remove {node}`: {error}")
            }
        }
    }

    /// The quorum, and the node's registration if it has one.
    async fn check_removable(
        &self,
        node: BrokerId,
    ) -> anyhow::Result<(QuorumDescription, Option<BrokerDescription>)> {
        let mut has_waited = false;
        loop {
            let quorum = self.admin.describe_quorum().await?;
            voters::check_dispensable(&quorum, node)?;
            if let Some(load) = survey(&self.admin.list_topics().await?).0.get(&node) {
                bail!(
                    "node {node} still has {} replicas: first `ottla cluster drain {node} --run`",
                    load.replicas
                );
            }
            let broker = self.admin.describe_cluster().await?.brokers.into_iter().find(|it| it.id == node);
            if broker.as_ref().is_none_or(|broker| broker.is_fenced) && !voters::is_heard_of(&quorum, node) {
                return Ok((quorum, broker));
            }
            if has_waited {
                bail!("node {node} is running, and would come back by itself: stop it first");
            }
            // It may have been stopped a moment ago.
            tokio::time::sleep(voters::SILENCE_MAX * 5 / 4).await;
            has_waited = true;
        }
    }
}
