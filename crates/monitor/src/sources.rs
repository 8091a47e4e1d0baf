//! The monitor's access to the other threads of its node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_broker::budget::BrokerBudgets;
use ottla_broker::config::source::ConfigResolver;
use ottla_broker::message::NodeResponse;
use ottla_broker::node::status::NodeStatus;
use ottla_broker::shard::Shard;
use ottla_client::{Address, Client, ClientOptions};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::image::{BrokerRegistration, MetadataImage};
use ottla_protocol::clock::SharedClock;
use ottla_protocol::time::{Now, Timestamp};
use tokio::sync::{oneshot, watch};

use crate::control_plane::ControlPlane;
use crate::disk_timers::DiskTimers;
use crate::host::{Host, ShardRequest};
use crate::route::{LocalShortcut, Route};

/// The state that the monitor reads, and its channels to the shards.
pub struct Sources {
    /// The static configuration.
    pub config: BrokerConfig,
    /// The source of the dynamic configs.
    pub config_resolver: ConfigResolver,
    /// The budgets that the node's clients share.
    pub budgets: BrokerBudgets,
    /// The decision whether the wall clock is trusted.
    pub clock: SharedClock,
    /// The timers of each log directory.
    pub disk_timers: Vec<Arc<DiskTimers>>,
    /// The id of the cluster.
    pub cluster_id: String,
    /// The broker epoch of the previous process, according to the log directories.
    pub previous_broker_epoch: Option<i64>,
    /// The time of the last start of this node on a copied directory, if there was one.
    pub last_start_on_copy: Option<Timestamp>,
    /// The clocks, credentials and threads of the node.
    pub host: Arc<dyn Host>,
    /// The bound address of the inter-broker listener, or `None` if the node is only a controller.
    pub inter_broker_address: Option<SocketAddr>,
    /// The latest image that the control plane has published.
    pub images: watch::Receiver<Arc<MetadataImage>>,
    /// The state of the control plane, as of the last input that its thread has handled.
    pub control_plane: watch::Receiver<ControlPlane>,
    /// Set once the node accepts clients. Until then the data shards may be recovering, and do not respond.
    pub has_started: Arc<AtomicBool>,
    /// Number of all shards, including the controller shard.
    pub total_shard_count: usize,
    /// Number of data shards.
    pub shard_count: usize,
}

impl Sources {
    /// Returns the latest metadata image.
    pub fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.images.borrow())
    }

    /// Returns the status of the control plane, without waiting for its thread.
    pub fn node_status(&self) -> NodeStatus {
        self.control_plane.borrow().status.clone()
    }

    /// Returns the indexes of the data shards, or none while they may still be recovering.
    pub fn data_shards(&self) -> std::ops::Range<usize> {
        0..if self.has_started.load(Ordering::Relaxed) { self.shard_count } else { 0 }
    }

    /// Runs `read` on the thread of a shard, between two of its rounds. Returns `None` if the shard has
    /// stopped.
    ///
    /// `read` must take less than a millisecond, so larger state needs several calls.
    pub(crate) async fn read_shard<T: Send + 'static>(
        &self,
        index: usize,
        read: impl FnOnce(&Shard, Now) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, result) = oneshot::channel();
        self.host
            .send(index, ShardRequest::Read(Box::new(move |shard, now| drop(sender.send(read(shard, now))))));
        result.await.ok()
    }

    /// Connects to the brokers' inter-broker listeners with this node's credentials. `configure` may change
    /// the options.
    ///
    /// Errors: no broker is registered or reachable, or this node has no credentials for brokers.
    pub async fn connect(&self, configure: impl FnOnce(&mut ClientOptions)) -> anyhow::Result<Client> {
        let listener = &self.config.node.inter_broker_listener;
        anyhow::ensure!(self.host.can_connect(listener), "it has no credentials for listener {listener}");
        let addresses: Vec<_> = self.route().brokers.iter().map(Address::to_string).collect();
        anyhow::ensure!(!addresses.is_empty(), "no broker with listener {listener} is registered");

        let mut connection = self.host.connection_options(listener);
        let own =
            self.image().cluster.brokers.get(&self.config.node.id).and_then(|broker| self.address_of(broker));
        if let (Some(advertised), Some(bound)) = (own, self.inter_broker_address) {
            connection.transport = Some(Arc::new(LocalShortcut::new(advertised, bound)));
        }

        let mut options = ClientOptions { connection, ..ClientOptions::default() };
        configure(&mut options);
        Ok(Client::builder(addresses.join(",")).options(options).connect().await?)
    }

    /// Returns the settings that [`Self::connect`] would use now.
    pub fn route(&self) -> Route {
        let tls = self.host.connection_options(&self.config.node.inter_broker_listener).tls;
        Route {
            brokers: self
                .image()
                .cluster
                .brokers
                .values()
                .filter_map(|broker| self.address_of(broker))
                .collect(),
            tls: tls.map(|tls| tls.config()),
        }
    }

    fn address_of(&self, broker: &BrokerRegistration) -> Option<Address> {
        let endpoint = broker.endpoint(&self.config.node.inter_broker_listener)?;
        Some(Address::new(&*endpoint.host, endpoint.port))
    }

    pub(crate) fn respond(&self, response: NodeResponse) {
        // If the shard has stopped, its connections are closed.
        self.host.send(usize::from(response.shard.0), ShardRequest::Respond(response));
    }
}
