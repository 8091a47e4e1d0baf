//! The host of one node's [`Synchronizer`]. It outlives the node's crashes and learns of metadata late, so a
//! former synchronizer overlaps with its successor. It also loses its memory at random.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use ottla_metadata::config::mirrors::{MirrorSettings, SynchronizerId};
use ottla_metadata::image::MetadataImage;
use ottla_mirror::sync::{
    self, Call, Extent, Host, Options, Pending, Reply, Report, SchemaImport, Side, Synchronizer, Transport,
};
use ottla_protocol::message::Request;
use ottla_protocol::time::Now;
use ottla_protocol::types::BrokerId;

use super::super::queues::scheduler;
use super::{Mirror, NAME};
use crate::client::{Client, TIMEOUT};
use crate::kernel::{MS, SECOND};
use crate::machine::broker_id;

/// `mirror.refresh.interval.ms`.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3);

/// Runs the synchronizer of a node until the promotion is complete.
pub async fn run(mirror: Rc<Mirror>, node: usize) {
    let sim = mirror.target.sim.clone();
    let host = Node::new(&mirror);
    let mut synchronizer = Synchronizer::default();
    while !mirror.is_promoted.get() {
        let image = host.image();
        if sim.is_working() && sim.chance(30) {
            host.stale_until.set(sim.now() + sim.range(0, 15 * SECOND));
        }
        if sim.chance(100) {
            synchronizer = Synchronizer::default();
        }

        let mut interval = SECOND;
        let is_started = !MirrorSettings::of(&image.configs, NAME).topics.is_empty();
        if is_started && !mirror.is_comparing.get() && sync::synchronizer(&image) == Some(broker_id(node)) {
            let report = synchronizer.synchronize(&host, &options(&mirror), Extent::Changes).await;
            sim.log(|| format!("synchronizer {}: {report:?}", node + 1));
            mirror.target.history().count("rounds of synchronization", 1);
            interval = report.next_interval(REFRESH_INTERVAL).as_nanos() as u64;
        }
        sim.sleep(interval).await;
    }
}

/// Ends promotions while `node` is the synchronizer. As in the server, that does not wait for a round.
pub async fn end_promotions(mirror: Rc<Mirror>, node: usize) {
    let sim = mirror.target.sim.clone();
    let host = Node::new(&mirror);
    while !mirror.is_promoted.get() {
        if sync::synchronizer(&host.image()) == Some(broker_id(node))
            && let Err(error) = sync::end_promotions(&host, NAME).await
        {
            sim.log(|| format!("synchronizer {} fails to end the promotion: {error:#}", node + 1));
        }
        sim.sleep(500 * MS).await;
    }
}

/// Runs the round that precedes a planned promotion, on a node without any memory of earlier rounds.
pub async fn synchronize_everything(mirror: &Mirror) -> Report {
    mirror.is_comparing.set(true);
    let report =
        Synchronizer::default().synchronize(&Node::new(mirror), &options(mirror), Extent::Everything).await;
    mirror.is_comparing.set(false);
    report
}

fn options(mirror: &Mirror) -> Options {
    Options {
        name: NAME.to_owned(),
        cluster_id: mirror.target.sim.cluster_id().to_owned(),
        registry_group: "schema-registry".to_owned(),
        delivery_count_limit: 5,
        record_lock_duration_ms: 30_000,
        refresh_interval: REFRESH_INTERVAL,
        partition_count_max: 100,
        follows_log_start: true,
        principals: BTreeMap::new(),
        imports_schemas: false,
        scope: None,
        accepts_retention: false,
    }
}

/// One node's view of both clusters.
struct Node<'a> {
    mirror: &'a Mirror,
    image: RefCell<Arc<MetadataImage>>,
    /// The time until which `image` is not updated.
    stale_until: Cell<u64>,
    /// The client id from [`Host::identify`].
    client_id: RefCell<Option<String>>,
}

impl<'a> Node<'a> {
    fn new(mirror: &'a Mirror) -> Self {
        Self { mirror, image: RefCell::default(), stale_until: Cell::new(0), client_id: RefCell::default() }
    }
}

impl Host for Node<'_> {
    fn now(&self) -> Now {
        self.mirror.now()
    }

    fn image(&self) -> Arc<MetadataImage> {
        if self.stale_until.get() <= self.mirror.target.sim.now() {
            self.image.replace(self.mirror.image());
        }
        self.image.borrow().clone()
    }

    fn identify(&self, id: Option<SynchronizerId<'_>>) {
        self.client_id.replace(id.map(|id| id.to_string()));
    }

    fn send(&self, side: Side, broker: Option<BrokerId>, call: Call) -> Pending<'_, anyhow::Result<Reply>> {
        if matches!(call, Call::DeleteRecords(_)) {
            // The copy of the delay topic may delete only the records that its source has deleted.
            let partition = (scheduler::SOURCE.to_owned(), 0);
            let end = self.mirror.source.history().deletion_end(&partition);
            self.mirror.target.history().delete_records(&partition, end);
        }

        let cluster = match side {
            Side::Source => &self.mirror.source,
            Side::Local => &self.mirror.target,
        };
        let client_id = if side == Side::Local { self.client_id.borrow().clone() } else { None };
        Box::pin(self.mirror.run_in(cluster, async move |client| {
            if let Some(client_id) = client_id {
                client.name = client_id;
            }

            let machine = broker.map_or_else(|| client.any_node(), |id| id.0 as usize - 1);
            call.send_with(&mut Connection { client, machine }).await
        }))
    }

    fn sleep(&self, duration: Duration) -> Pending<'_, ()> {
        let nanos = duration.as_nanos() as u64;
        Box::pin(self.mirror.run_in(&self.mirror.target, async move |client| client.sim.sleep(nanos).await))
    }

    fn run_job(&self, job: Box<dyn FnOnce() + Send>) -> Pending<'_, ()> {
        Box::pin(async move { job() })
    }

    fn import_schemas(&self) -> Pending<'_, anyhow::Result<SchemaImport>> {
        unreachable!("the simulated source has no schema registry")
    }
}

/// A client's connection to one node.
struct Connection<'a> {
    client: &'a mut Client,
    machine: usize,
}

impl Transport for Connection<'_> {
    async fn send<R: Request>(&mut self, request: &R, version_max: i16) -> anyhow::Result<R::Response> {
        let version = R::API_KEY.max_stable_version().min(version_max);
        let response = self.client.send_version(self.machine, request, version, TIMEOUT).get().await;
        response.map_err(|error| anyhow!("{} to node {}: {error}", R::NAME, self.machine + 1))
    }
}
