//! Mirrors of other clusters (docs/design/copies.md#mirrors).
//!
//! Every broker fetches the partitions that it leads. The unfenced broker with the lowest id also
//! synchronizes topics, offsets, ACLs and schemas, and ends promotions. All mirrors share this thread, but
//! neither a connection nor a task, and long computations run as jobs.

mod check;
mod definition;
mod fetch;
mod host;
mod promotion;
mod schemas;
mod sync;
mod unselected;
mod verify;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use ottla_client::{AutoCreate, Client};
use ottla_metadata::config::mirrors::{MIRROR_CLIENT_ID, MirrorSettings, validate_name};
use ottla_metadata::image::MetadataImage;
use ottla_metadata::inventory::StateKind;
use ottla_mirror::Assignment;
use ottla_mirror::sync::{Synchronizer, describe, synchronizer};
use ottla_monitor::{Monitor, Route, Sources};
use ottla_protocol::messages::Request;
use ottla_registry::workers::WorkerPool;
use ottla_reports::report::{MirrorProgress, SourceQuery, SourceReply, SourceTask};
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{sleep, timeout};

use self::definition::Definition;
use self::sync::Order;

pub(super) const SERVICE: super::Definition = super::Definition {
    name: "mirrors",
    state: &[StateKind::Mirrors],
    has_role: |sources| {
        sources.inter_broker_address.is_some()
            && !(sources.config.mirrors.definitions_dir.is_empty()
                && sources.image().configs.mirrors().is_empty())
    },
    run: |context| {
        Box::pin(async move {
            LocalSet::new().run_until(run(context.monitor, context.registry.workers.clone())).await
        })
    },
};

/// Timeout of a call of either cluster, with its retries.
const API_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of an operator's query, including its wait for a turn.
const QUERY_TIMEOUT: Duration = Duration::from_secs(25);
/// Maximum number of queries in progress.
const QUERIES_MAX: usize = 8;
/// Minimum time between two metadata images that are applied.
const IMAGE_INTERVAL: Duration = Duration::from_millis(10);
/// Time between two reads of a definition.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The node, as its mirrors use it.
struct Node {
    monitor: Arc<Monitor>,
    workers: WorkerPool,
    client: CachedClient,
}

/// A client of the local cluster, with the route that it was made for.
type CachedClient = Mutex<Option<(Route, Client)>>;

/// The state that the tasks of one mirror share.
struct Mirror {
    name: String,
    node: Rc<Node>,
    /// The definition, or the reason why there is none.
    definition: watch::Sender<Result<Arc<Definition>, String>>,
    assignments: watch::Sender<Vec<Assignment>>,
    settings: watch::Sender<MirrorSettings>,
    /// The client of the source for everything but fetches, with the definition that it was made from.
    source: RefCell<Option<(Arc<Definition>, Client)>>,
    /// The client of the local cluster whose id has the synchronizer epoch.
    epoch_client: CachedClient,
    /// The synchronizer, whose lock also keeps two rounds from overlapping.
    synchronizer: Mutex<Synchronizer>,
    /// This broker's last report to the monitor.
    progress: RefCell<MirrorProgress>,
}

/// Removes the reports when the service stops.
struct Reporter(Arc<Monitor>);

impl Drop for Reporter {
    fn drop(&mut self) {
        self.0.retain_mirrors(|_| false);
    }
}

async fn run(monitor: Arc<Monitor>, workers: WorkerPool) {
    let reporter = Reporter(Arc::clone(&monitor));
    let mut queries = monitor.serve_mirror_sources();
    let node = Rc::new(Node { monitor, workers, client: Mutex::default() });
    let mut images = node.sources().images.clone();
    images.mark_changed();

    // Dropping a set aborts its tasks.
    let mut running = BTreeMap::<String, (Rc<Mirror>, JoinSet<()>)>::new();
    let mut others = JoinSet::new();
    others.spawn_local(promotion::run(Rc::clone(&node)));
    let turns = Rc::new(Semaphore::new(QUERIES_MAX));

    loop {
        tokio::select! {
            Ok(()) = images.changed() => {
                let image = Arc::clone(&images.borrow_and_update());
                apply(&node, &image, &mut running).await;
                reporter.0.retain_mirrors(|name| running.contains_key(name));
                sleep(IMAGE_INTERVAL).await;
            }
            Some((query, reply)) = queries.recv() => {
                let mirror = running.get(&query.name).map(|(mirror, _)| Rc::clone(mirror));
                let node = Rc::clone(&node);
                let turns = Rc::clone(&turns);
                others.spawn_local(async move {
                    let serving = async {
                        let _turn = turns.acquire().await;
                        serve(node, mirror, query).await
                    };
                    let result = timeout(QUERY_TIMEOUT, serving).await;
                    let result = result.unwrap_or_else(|_| Err(anyhow!("the source did not respond in time")));
                    drop(reply.send(result.map_err(|error| describe(&error))));
                });
                while others.try_join_next().is_some() {}
            }
            else => return,
        }
    }
}

/// Starts, updates and stops the mirrors of `image`.
async fn apply(
    node: &Rc<Node>,
    image: &MetadataImage,
    running: &mut BTreeMap<String, (Rc<Mirror>, JoinSet<()>)>,
) {
    let names = image.configs.mirrors();
    if names.is_empty() {
        return running.clear();
    }

    let Ok(config) = node.sources().config_resolver.broker(image) else { return };
    let mut assignments = Assignment::all(image, config.node.id, &config.topic_config);
    running.retain(|name, _| names.contains(&**name));

    for name in names {
        if !running.contains_key(name) {
            let mirror = Mirror::load(Rc::clone(node), name).await;
            let mut tasks = JoinSet::new();
            tasks.spawn_local(reload(Rc::clone(&mirror)));
            tasks.spawn_local(fetch::run(Rc::clone(&mirror)));
            tasks.spawn_local(sync::run(Rc::clone(&mirror)));
            running.insert(name.to_owned(), (mirror, tasks));
        }
        update(&running[name].0.assignments, assignments.remove(name).unwrap_or_default());
        update(&running[name].0.settings, MirrorSettings::of(&image.configs, name));
    }
}

/// Sets the value of a channel, and notifies its receivers only if that is a change.
fn update<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|known| {
        if *known == value {
            return false;
        }
        *known = value;
        true
    });
}

/// Applies changes of a mirror's file, such as a new password.
async fn reload(mirror: Rc<Mirror>) {
    loop {
        sleep(RELOAD_INTERVAL).await;
        mirror.reload().await;
    }
}

/// Answers an operator's query. A mirror that is not running is loaded from its file for this query alone.
async fn serve(
    node: Rc<Node>,
    mirror: Option<Rc<Mirror>>,
    query: SourceQuery,
) -> anyhow::Result<SourceReply> {
    validate_name(&query.name).map_err(anyhow::Error::msg)?;
    let mirror = match mirror {
        Some(mirror) => mirror,
        None => Mirror::load(node, &query.name).await,
    };

    Ok(match query.task {
        SourceTask::Reach => check::reach(&mirror).await.map(|()| SourceReply::Reached)?,
        SourceTask::Check(selection) => SourceReply::Checked(check::check(&mirror, &selection).await?),
        SourceTask::Ends(topics) => SourceReply::Ends(check::ends(&mirror, &topics).await?),
        SourceTask::Synchronize => {
            SourceReply::Synchronized(sync::synchronize(&mirror, Order::default()).await)
        }
        SourceTask::SynchronizeTopics(scope) => {
            let order = Order { scope: Some(scope), accepts_retention: false };
            SourceReply::Synchronized(sync::synchronize(&mirror, order).await)
        }
        SourceTask::AcceptRetention(scope) => {
            let order = Order { scope: Some(scope), accepts_retention: true };
            SourceReply::Synchronized(sync::synchronize(&mirror, order).await)
        }
        SourceTask::RaiseStarts { topic, starts } => {
            sync::raise_starts(&mirror, &topic, starts).await.map(|()| SourceReply::StartsRaised)?
        }
        SourceTask::CheckReleases(range) => {
            SourceReply::HasOnlyReleases(verify::has_only_releases(&mirror, &range).await?)
        }
        SourceTask::CompareGroups { pattern, ends } => {
            SourceReply::ChangedGroups(sync::compare_groups(&mirror, pattern, ends).await?)
        }
        SourceTask::Verify(range) => SourceReply::Verified(verify::verify(&mirror, &range).await?),
    })
}

impl Node {
    fn sources(&self) -> &Sources {
        &self.monitor.sources
    }

    /// Returns `true` if this broker synchronizes the mirrors. For a moment, two may think so.
    fn is_synchronizer(&self) -> bool {
        synchronizer(&self.sources().image()) == Some(self.sources().config.node.id)
    }

    /// Returns the client of the local cluster.
    async fn client(&self) -> anyhow::Result<Client> {
        self.client_as(MIRROR_CLIENT_ID, &self.client).await
    }

    /// Returns a client of the local cluster with `client_id`, and keeps it in `cache`.
    async fn client_as(&self, client_id: &str, cache: &CachedClient) -> anyhow::Result<Client> {
        let mut known = cache.lock().await;
        let route = self.sources().route();
        if let Some((_, client)) = known.as_ref().filter(|(known, _)| *known == route)
            && client.options().connection.client_id == client_id
        {
            return Ok(client.clone());
        }

        let client = self.sources().connect(|options| {
            client_id.clone_into(&mut options.connection.client_id);
            options.api_timeout = API_TIMEOUT;
            options.connection.request_timeout = API_TIMEOUT;
            options.retry_backoff = Duration::from_millis(20);
            options.unknown_topic_wait = Duration::ZERO;
        });
        Ok(known.insert((route, client.await?)).1.clone())
    }

    /// Sends a request to the coordinator of `group`, once.
    async fn call_coordinator<R: Request>(&self, group: &str, request: &R) -> anyhow::Result<R::Response> {
        let client = self.client().await?;
        Ok(client.send_to(client.group_coordinator(group).await?, request).await?)
    }
}

impl Mirror {
    async fn load(node: Rc<Node>, name: &str) -> Rc<Self> {
        let mirror = Rc::new(Self {
            name: name.to_owned(),
            definition: watch::Sender::new(Err(String::new())),
            assignments: watch::Sender::default(),
            settings: watch::Sender::new(MirrorSettings::of(&node.sources().image().configs, name)),
            node,
            source: RefCell::default(),
            epoch_client: Mutex::default(),
            synchronizer: Mutex::default(),
            progress: RefCell::default(),
        });
        mirror.reload().await;
        mirror
    }

    async fn reload(&self) {
        let dir = self.node.sources().config.mirrors.definitions_dir.clone();
        let name = self.name.clone();
        let known = self.definition.borrow().clone().ok();
        if let Ok(loaded) = tokio::task::spawn_blocking(move || Definition::load(&dir, &name, known)).await {
            update(&self.definition, loaded.map_err(|error| describe(&error)));
        }
    }

    fn definition(&self) -> anyhow::Result<Arc<Definition>> {
        self.definition.borrow().clone().map_err(anyhow::Error::msg)
    }

    /// Returns the client of the source.
    async fn source(&self) -> anyhow::Result<Client> {
        let definition = self.definition()?;
        let known = self.source.borrow().clone().filter(|(known, _)| Arc::ptr_eq(known, &definition));
        if let Some((_, client)) = known {
            return Ok(client);
        }

        let client =
            Client::builder(&definition.bootstrap).options(definition.options.clone()).connect().await?;
        self.source.replace(Some((definition, client.clone())));
        Ok(client)
    }

    /// Returns the client of the source with the current metadata of all its topics.
    async fn source_with_topics(&self) -> anyhow::Result<Client> {
        let client = self.source().await?;
        let refreshed = client.refresh_all().await;

        // After a failure the client is dropped, because it would keep the leader epochs of a source that was
        // replaced.
        let brokers = refreshed.inspect_err(|_| drop(self.source.take()))?.brokers.len();
        ensure!(brokers <= ottla_mirror::BROKERS_MAX, "the source reports {brokers} brokers");

        // Clusters that were formatted by the same script have the same id. So the source counts as this
        // cluster only if they also share a topic id.
        let cluster = client.cluster();
        let sources = self.node.sources();
        let is_own = cluster.cluster_id.as_ref() == Some(&sources.cluster_id)
            && cluster.topics.values().any(|topic| sources.image().topics.by_id(topic.id).is_some());
        ensure!(!is_own, "bootstrap.servers of the mirror's file names this cluster itself");
        Ok(client)
    }

    /// Changes this broker's report.
    fn report(&self, change: impl FnOnce(&mut MirrorProgress)) {
        let mut progress = self.progress.borrow_mut();
        change(&mut progress);
        self.node.monitor.set_mirror(&self.name, progress.clone());
    }
}

/// Refreshes the client's list of brokers, which may lack those that were added since it connected.
async fn with_brokers(client: Client) -> anyhow::Result<Client> {
    client.refresh(&[], AutoCreate::Forbidden).await?;
    Ok(client)
}
