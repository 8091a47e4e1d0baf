//! The connection of the `ottla migrate` commands, whose errors explain the mistakes of a migration.

use anyhow::ensure;
use ottla_client::Client;

use crate::cli::ClusterOptions;
use crate::commands::BRIEF_WAIT;
use crate::commands::connection::connect_with_hint;

/// The hint for a closed port. The general one suggests `ottla serve`, which would create a new cluster.
const NO_BROKER: &str = "The command needs a running broker; --bootstrap-server (-b) or OTTLA_BOOTSTRAP \
     selects another. If a roll has stopped the only one, start it by hand, with Kafka's configuration file.";

/// Connects to the cluster of `options`.
///
/// Errors: no broker is reached, or [`check_membership`] fails.
pub async fn connect(options: &ClusterOptions) -> anyhow::Result<Client> {
    check_membership(connect_with_hint(options, BRIEF_WAIT, NO_BROKER).await?)
}

/// Returns `client` if its bootstrap server is part of a running cluster.
///
/// Errors: the metadata has no brokers. Kafka with ZooKeeper receives them from its controller, and cannot
/// elect one while Ottla holds `/controller`.
pub fn check_membership(client: Client) -> anyhow::Result<Client> {
    ensure!(
        !client.cluster().brokers.is_empty(),
        "the bootstrap server lists no brokers, so it is not part of a running cluster\n  If it is Kafka \
         with ZooKeeper, it was started after Ottla took the cluster over, or before a rollback was \
         complete. Stop it, and then run Ottla there, or complete the rollback. If it has only just started, \
         try again."
    );
    Ok(client)
}
