//! The connections to the brokers that lead the partitions of this node's groups.
//!
//! Each is opened on first use, to the address in the metadata image. No broker is a bootstrap server for the
//! others, so a frozen one makes only its own partitions unknown.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Context;
use ottla_client::{Address, Connection};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::types::BrokerId;

use crate::sources::Sources;

/// Maximum time for an exchange with another broker, including the login. It exceeds that broker's timeout
/// for its own shards.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// The open connections.
#[derive(Default)]
pub(super) struct Peers(Mutex<BTreeMap<BrokerId, Arc<Connection>>>);

impl Peers {
    /// Runs `exchange` on the connection to `node`. Returns `None` if it fails or times out.
    pub async fn call<T>(
        &self,
        sources: &Sources,
        image: &MetadataImage,
        node: BrokerId,
        exchange: impl AsyncFnOnce(&Connection) -> anyhow::Result<T>,
    ) -> Option<T> {
        let calling = async {
            let open = self.connections().get(&node).filter(|connection| !connection.is_closed()).cloned();
            let connection = match open {
                Some(connection) => connection,
                None => Arc::new(connect(sources, image, node).await?),
            };
            self.connections().insert(node, Arc::clone(&connection));
            exchange(&connection).await
        };

        let result = tokio::time::timeout(PEER_TIMEOUT, calling).await;
        match result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(value) => Some(value),
            Err(error) => {
                tracing::debug!(broker = node.0, %error, "failed to read offsets for the lag of groups");
                self.connections().remove(&node);
                None
            }
        }
    }

    pub fn close_all(&self) {
        self.connections().clear();
    }

    fn connections(&self) -> MutexGuard<'_, BTreeMap<BrokerId, Arc<Connection>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn connect(sources: &Sources, image: &MetadataImage, node: BrokerId) -> anyhow::Result<Connection> {
    let listener = &sources.config.node.inter_broker_listener;
    anyhow::ensure!(sources.host.can_connect(listener), "this node cannot connect to listener {listener}");
    let endpoint = image.cluster.brokers.get(&node).and_then(|broker| broker.endpoint(listener));
    let endpoint = endpoint.with_context(|| format!("the broker has no listener {listener}"))?;
    let address = Address::new(&*endpoint.host, endpoint.port);
    Ok(Connection::connect(&address, sources.host.connection_options(listener)).await?)
}
