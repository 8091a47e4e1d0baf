//! A single-threaded cluster: broker hosts, a scripted controller, and a queue as the network. Time advances
//! only when a test advances it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::budget::BrokerBudgets;
use ottla_broker::message::{JobQueue, NodeMessage, NodeRequest, NodeResponse};
use ottla_broker::peer::{PeerChannel, PeerError, PeerRequest, PeerResponse};
use ottla_broker::request::response::Dispatch;
use ottla_broker::request::{ConnectionId, RequestId, ShardId};
use ottla_broker::shard::job::Job;
use ottla_broker::shard::{LogSnapshot, ShardInput};
use ottla_broker::testkit::requests::TOPIC;
use ottla_broker::testkit::wire::{self, PeerCall};
use ottla_broker::testkit::{BrokerHost, Options, START, advanced};
use ottla_metadata::delta::MetadataChanges;
use ottla_protocol::api::ApiKey;
use ottla_protocol::message::{Message, Request};
use ottla_protocol::messages::alter_partition_request::AlterPartitionRequest;
use ottla_protocol::messages::assign_replicas_to_dirs_request as assign;
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_registration_request::{BrokerRegistrationRequest, Listener};
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, DirectoryId, Offset, PartitionId, Uuid};
use ottla_protocol::wire::Reader;
use ottla_storage::io::simulated::{CrashMode, SimulatedDisk};
use ottla_storage::io::{Disk, read_file};
use ottla_storage::remote::simulated::SimulatedStore;

use crate::scenario::Scenario;

/// Broker `id` listens on `PORT + id`.
const PORT: u16 = 9000;

/// A message on the network, with the broker and the shard that sent the request.
enum Packet {
    Request(i32, ShardId, PeerRequest),
    Response(i32, ShardId, PeerResponse),
}

/// The brokers, the controller and the network. The controller is node 0.
pub struct Cluster {
    controller: Scenario,
    brokers: BTreeMap<i32, BrokerHost>,
    pub now: Now,
    network: VecDeque<Packet>,
    /// In-flight requests between brokers, keyed by receiver, with the broker and the shard that sent them.
    in_flight: BTreeMap<(i32, RequestId), (i32, ShardId, PeerCall)>,
    /// The receiver's connection for each sender, shard, channel and receiver.
    channels: BTreeMap<(i32, ShardId, PeerChannel, i32), ConnectionId>,
    /// Pairs of nodes that cannot reach each other, the lower id first.
    partitioned: BTreeSet<(i32, i32)>,
    /// Brokers that accept requests from other brokers but never respond.
    unresponsive: BTreeSet<i32>,
    /// Errors for requests to unresponsive brokers, each with the time at which the request times out.
    timeout_errors: Vec<(Monotonic, Packet)>,
    /// Response frames that clients have not taken.
    responses: BTreeMap<(i32, RequestId), Vec<u8>>,
    /// While set, [`Self::send`] does not run the cluster, so that client requests arrive in one round.
    pub batches_requests: bool,
    /// While set, AssignReplicasToDirs requests do not reach the controller.
    pub loses_assignments: bool,
    /// While set, an ApiVersions request has no effect on the long poll before it, as with Kafka's leaders.
    pub ignores_interrupts: bool,
    /// The jobs that [`Self::hold_log_jobs`] has kept from running.
    pub held_log_jobs: Vec<(ShardId, Job)>,
    /// The object store of brokers with `ottla.remote.storage.url`.
    pub store: SimulatedStore,
    /// While set, jobs that read records from the store hang, until [`Self::release_remote_reads`].
    pub holds_remote_reads: bool,
    /// Those jobs, with their brokers.
    pub held_remote_reads: Vec<(i32, (ShardId, Job))>,
    /// The flushes that wait for [`Self::release_flushes`], with their brokers; `None` while flushes run.
    pub held_flushes: Option<Vec<(i32, (ShardId, Job))>>,
    /// Number of requests between brokers, by API.
    pub delivered: BTreeMap<ApiKey, usize>,
    /// Timeout of the latest request between brokers, by API.
    pub timeouts: BTreeMap<ApiKey, Duration>,
    /// Number of broker starts, which makes incarnation ids unique.
    start_count: u128,
}

/// A client's request: its broker, id and version.
#[derive(Clone, Copy, Debug)]
pub struct Ticket(i32, RequestId, i16);

impl Cluster {
    /// Starts brokers 1 to `count`, without topics.
    pub fn new(count: i32, shard_count: u16, configs: &[(&'static str, &'static str)]) -> Self {
        let mut cluster = Self {
            controller: Scenario::new(&[]),
            brokers: BTreeMap::new(),
            now: Now { mono: Monotonic(1_000_000_000_000), ..START },
            network: VecDeque::new(),
            in_flight: BTreeMap::new(),
            channels: BTreeMap::new(),
            partitioned: BTreeSet::new(),
            unresponsive: BTreeSet::new(),
            timeout_errors: Vec::new(),
            responses: BTreeMap::new(),
            batches_requests: false,
            loses_assignments: false,
            ignores_interrupts: false,
            held_log_jobs: Vec::new(),
            store: SimulatedStore::new(0),
            holds_remote_reads: false,
            held_remote_reads: Vec::new(),
            held_flushes: None,
            delivered: BTreeMap::new(),
            timeouts: BTreeMap::new(),
            start_count: 0,
        };
        for node_id in 1..=count {
            let options = Options {
                node_id,
                shard_count,
                is_cluster_mode: true,
                broker_configs: configs.to_vec(),
                first_directory_id: 2000 + u128::from(node_id.unsigned_abs()),
                store: configs
                    .iter()
                    .any(|it| it.0 == "ottla.remote.storage.url")
                    .then(|| cluster.store.clone()),
                ..Options::default()
            };
            let mut host = BrokerHost::new(options, cluster.now);
            host.next_producer_id = i64::from(node_id) * 1_000_000;
            cluster.brokers.insert(node_id, host);
            cluster.start(node_id);
        }
        cluster
    }

    /// Returns the controller. Its decisions reach the brokers with [`Self::publish`].
    pub fn controller(&mut self) -> &mut Scenario {
        self.controller.now = self.now;
        &mut self.controller
    }

    fn broker(&mut self, id: i32) -> &mut BrokerHost {
        self.brokers.get_mut(&id).unwrap()
    }

    fn broker_epoch(&self, id: i32) -> i64 {
        self.controller.image().cluster.broker(BrokerId(id)).unwrap().epoch.0
    }

    /// Returns a broker's disk.
    pub fn disk(&self, id: i32) -> &SimulatedDisk {
        &self.brokers[&id].disk
    }

    /// Starts a broker from its disk, registers it and unfences it.
    pub fn start(&mut self, id: i32) {
        self.start_after(id, -1);
    }

    /// Starts a broker that reports its previous epoch, as it does after a clean stop or a kill.
    pub fn start_trusted(&mut self, id: i32) {
        self.start_after(id, self.broker_epoch(id));
    }

    fn start_after(&mut self, id: i32, previous_broker_epoch: i64) {
        self.start_count += 1;
        let port = PORT + u16::try_from(id).unwrap();
        let listener =
            Listener { name: "PLAINTEXT".into(), host: "localhost".into(), port, security_protocol: 0 };
        let request = BrokerRegistrationRequest {
            incarnation_id: Uuid::from_u128(1000 + self.start_count),
            listeners: vec![listener],
            previous_broker_epoch,
            rack: Some(format!("rack{id}")),
            ..Scenario::registration(id)
        };
        let controller = self.controller();
        controller.controller.end_session(BrokerId(id));
        assert_eq!(controller.register_with(&request), 0);
        let image = Arc::new(controller.image().clone());
        let broker = self.broker(id);
        (broker.image, broker.options.budgets) = (image, BrokerBudgets::default());
        broker.boot(false);
        let (error, is_fenced, _) = self.controller().heartbeat(id, BrokerHeartbeatRequest::default());
        assert_eq!((error, is_fenced), (0, false));
        self.publish();
    }

    /// Publishes the controller's image to every broker that it can reach, and runs until idle.
    pub fn publish(&mut self) {
        self.publish_image();
        self.run_until_idle();
    }

    fn publish_image(&mut self) {
        let image = Arc::new(self.controller.image().clone());
        for (_, broker) in self.brokers.iter_mut().filter(|(id, _)| !self.partitioned.contains(&(0, **id))) {
            broker.publish_image(&image, &Arc::new(MetadataChanges::between(&broker.image, &image)));
        }
    }

    /// Kills a broker's process, which keeps all written data. With `crash_mode` the machine also loses
    /// power.
    pub fn kill(&mut self, id: i32, crash_mode: Option<CrashMode>) {
        self.broker(id).kill();
        if let Some(crash_mode) = crash_mode {
            self.disk(id).crash(crash_mode);
        }
        // The senders of its pending requests see their connections close.
        self.in_flight.retain(|(to, _), (from, shard, call)| {
            if *to == id {
                let response = call.complete(Err(PeerError::Disconnected));
                self.network.push_back(Packet::Response(*from, *shard, response));
            }
            *to != id && *from != id
        });
        for ((from, shard, channel, to), connection) in take(&mut self.channels) {
            if from == id || to == id {
                self.broker(to).disconnect(connection);
            } else {
                self.channels.insert((from, shard, channel, to), connection);
            }
        }
        self.run_until_idle();
    }

    /// Fails a broker's log directory, and removes its replica of partition 0 from the ISR.
    pub fn fail_disk(&mut self, id: i32) {
        self.broker(id).handle_all(|| ShardInput::LogDirFailed { log_dir: 0 });
        let partition = self.id(0);
        let isr = self.controller.image().topics.partition(partition).unwrap().isr.clone();
        let change = PartitionChangeRecord {
            partition_id: 0,
            topic_id: partition.topic_id.0,
            isr: Some(isr.into_iter().map(|member| member.0).filter(|member| *member != id).collect()),
            ..Default::default()
        };
        self.controller().append(&[change.into()]);
        self.publish();
    }

    /// Leaves `bytes` of free space on a broker's disk.
    pub fn set_free_space(&mut self, id: i32, bytes: u64) {
        self.disk(id).set_capacity(self.disk(id).space_used() + bytes);
    }

    /// Reports a broker's log directory as stalled or recovered.
    pub fn set_stalled(&mut self, id: i32, is_stalled: bool) {
        self.broker(id).handle_all(|| ShardInput::LogDirStalled { log_dir: 0, is_stalled });
        self.run_until_idle();
    }

    /// Keeps the jobs that open or truncate a broker's logs from running. Only one broker may do so.
    pub fn hold_log_jobs(&mut self, id: i32) {
        self.broker(id).queues_log_jobs = true;
    }

    /// Ends [`Self::hold_log_jobs`], and runs the held jobs.
    pub fn release_log_jobs(&mut self, id: i32) {
        let jobs = take(&mut self.held_log_jobs);
        self.broker(id).jobs.extend(jobs);
        self.broker(id).queues_log_jobs = false;
        self.run_until_idle();
    }

    /// Runs the held flushes, and all later ones.
    pub fn release_flushes(&mut self) {
        self.held_flushes.take().into_iter().flatten().for_each(|(id, job)| self.broker(id).jobs.push(job));
        self.run_until_idle();
    }

    /// Runs the held reads of the store, and all later ones.
    pub fn release_remote_reads(&mut self) {
        self.holds_remote_reads = false;
        take(&mut self.held_remote_reads).into_iter().for_each(|(id, job)| self.broker(id).jobs.push(job));
        self.run_until_idle();
    }

    /// Returns the state of a broker's replica of partition 0.
    pub fn replica(&self, id: i32) -> LogSnapshot {
        self.brokers[&id].replica(self.id(0)).unwrap()
    }

    /// Expires a broker's session with the controller.
    pub fn expire_session(&mut self, id: i32) {
        let now = self.now.mono;
        self.broker(id).handle_all(|| ShardInput::SessionExpiresAt(now));
    }

    /// Returns the number of connections that one broker has opened to another.
    pub fn connections_between(&self, from: i32, to: i32) -> usize {
        self.channels.keys().filter(|key| (key.0, key.3) == (from, to)).count()
    }

    /// Stops a broker's shards. Its process keeps running, as it would on a slow disk.
    pub fn stop(&mut self, id: i32) {
        self.broker(id).handle_all(|| ShardInput::Stop);
        self.run_until_idle();
    }

    /// Ends a broker's session, so that the controller fences it and elects other leaders.
    pub fn fence(&mut self, id: i32) {
        self.controller().controller.end_session(BrokerId(id));
        let now = self.now.mono;
        while self.controller().run(|controller, _| controller.fence_stale_broker(now)).is_some() {}
        self.publish();
    }

    /// Partitions the network between two nodes.
    pub fn partition(&mut self, one: i32, other: i32) {
        self.partitioned.insert((one.min(other), one.max(other)));
    }

    /// Ends one network partition.
    pub fn reconnect(&mut self, one: i32, other: i32) {
        self.partitioned.remove(&(one.min(other), one.max(other)));
    }

    /// Pauses a broker as other brokers see it: their requests to it time out, and its own are lost.
    pub fn pause(&mut self, id: i32) {
        self.unresponsive.insert(id);
    }

    /// Ends all network partitions and pauses.
    pub fn heal(&mut self) {
        self.partitioned.clear();
        self.unresponsive.clear();
        self.publish();
    }

    fn is_partitioned(&self, one: i32, other: i32) -> bool {
        self.partitioned.contains(&(one.min(other), one.max(other)))
    }

    /// Advances the clock, and runs the cluster at every deadline.
    pub fn advance(&mut self, duration: Duration) {
        let until = self.now.mono + duration;
        for _ in 0..1_000_000 {
            self.run_until_idle();
            let deadlines = self.brokers.values().map(BrokerHost::poll_deadline);
            let next = deadlines.chain(self.timeout_errors.iter().map(|(at, _)| *at)).min().unwrap();
            let now = advanced(self.now, next.max(self.now.mono).min(until).since(self.now.mono));
            self.now = now;
            self.brokers.values_mut().for_each(|broker| broker.now = now);
            if next > until {
                return;
            }
            let expired = self.timeout_errors.extract_if(.., |(at, _)| *at <= now.mono);
            self.network.extend(expired.map(|(_, packet)| packet));
            self.brokers.values_mut().for_each(BrokerHost::tick_expired);
        }
        panic!("a shard spins on an expired deadline");
    }

    /// Performs effects and delivers packets until none is left. The clock does not advance.
    fn run_until_idle(&mut self) {
        let ids: Vec<i32> = self.brokers.keys().copied().collect();
        for _ in 0..1_000_000 {
            if ids.iter().filter(|id| self.perform_effects(**id)).count() > 0 {
                continue;
            }
            match self.network.pop_front() {
                None => return,
                Some(Packet::Request(from, shard, request)) => self.deliver(from, shard, &request),
                Some(Packet::Response(to, shard, response)) => {
                    self.broker(to).handle_in_round(shard, ShardInput::PeerResponse(response));
                }
            }
        }
        panic!("the cluster never becomes idle");
    }

    /// Performs a broker's queued effects. Returns `true` if that may have caused more effects.
    fn perform_effects(&mut self, id: i32) -> bool {
        let broker = self.brokers.get_mut(&id).unwrap();
        broker.drain();
        while !broker.jobs.is_empty() {
            self.held_log_jobs.extend(broker.jobs.extract_if(.., |(_, job)| matches!(job, Job::Log { .. })));
            let held = broker.jobs.extract_if(.., |(_, job)| {
                self.holds_remote_reads && matches!(job.queue(), JobQueue::RemoteRead)
            });
            self.held_remote_reads.extend(held.map(|job| (id, job)));
            if let Some(held) = &mut self.held_flushes {
                let is_flush = |job: &Job| matches!(job, Job::Flush { .. } | Job::Commit { .. });
                held.extend(broker.jobs.extract_if(.., |(_, job)| is_flush(job)).map(|job| (id, job)));
            }
            broker.run_jobs_once();
        }
        assert_eq!(broker.closed, [], "broker {id} closes connections");
        let is_busy = !broker.to_node.is_empty();
        self.network.extend(broker.to_peers.drain(..).map(|(shard, it)| Packet::Request(id, shard, it)));
        for (request, response) in take(&mut broker.responses) {
            self.on_response(id, request, wire::assemble(&response));
        }
        for message in take(&mut self.broker(id).to_node) {
            match message {
                NodeMessage::Request(request) => self.alter_partition(id, &request),
                NodeMessage::ReplicasPlaced { replicas } => self.assign_replicas(id, &replicas),
                NodeMessage::AllocateProducerIds { .. } => {
                    self.broker(id).to_node.push(message);
                    self.broker(id).grant_producer_ids(1000);
                }
                _ => {}
            }
        }
        is_busy
    }

    fn on_response(&mut self, id: i32, request: RequestId, frame: Vec<u8>) {
        match self.in_flight.remove(&(id, request)) {
            Some((to, shard, call)) => {
                self.network.push_back(Packet::Response(to, shard, call.complete(Ok(&frame))))
            }
            None => _ = self.responses.insert((id, request), frame),
        }
    }

    /// Delivers a broker's request to another broker.
    fn deliver(&mut self, from: i32, shard: ShardId, request: &PeerRequest) {
        let to = i32::from(request.to.port - PORT);
        let (call, body) = PeerCall::new(request);
        let unreachable = Packet::Response(from, shard, call.complete(Err(PeerError::Unreachable)));
        if self.unresponsive.contains(&from) || self.unresponsive.contains(&to) {
            return self.timeout_errors.push((self.now.mono + request.timeout, unreachable));
        }
        if self.is_partitioned(from, to) || self.brokers[&to].is_down() {
            return self.network.push_back(unreachable);
        }
        let channel = self.channels.entry((from, shard, request.channel, to));
        let connection = *channel.or_insert_with(|| self.brokers.get_mut(&to).unwrap().connect());
        let is_ignored = self.ignores_interrupts && call.api_key == ApiKey::ApiVersions;
        let connection = if is_ignored { self.broker(to).connect() } else { connection };
        *self.delivered.entry(call.api_key).or_default() += 1;
        self.timeouts.insert(call.api_key, request.timeout);
        let id =
            self.dispatch(to, connection, &wire::request_frame("broker", call.api_key, call.version, &body));
        self.in_flight.insert((to, id), (from, shard, call));
    }

    /// Passes a request frame to a broker. An immediate response is queued like a deferred one.
    fn dispatch(&mut self, to: i32, connection: ConnectionId, frame: &[u8]) -> RequestId {
        let (id, dispatch, sink) = self.broker(to).dispatch(connection, frame);
        match dispatch {
            Dispatch::Done => self.broker(to).responses.push((id, sink)),
            Dispatch::Deferred => {}
            Dispatch::NoResponse | Dispatch::Close => panic!("broker {to} does not respond to {id:?}"),
        }
        id
    }

    /// The controller handles a broker's AlterPartition, unless the network is partitioned.
    fn alter_partition(&mut self, id: i32, request: &NodeRequest) {
        // Tests create `__remote_log_metadata` themselves, on the brokers that they choose.
        let is_creation =
            request.context.api_key == ApiKey::CreateTopics && self.broker(id).options.store.is_some();
        assert!(
            is_creation || request.context.api_key == ApiKey::AlterPartition,
            "unexpected request to the controller"
        );
        if is_creation || self.is_partitioned(0, id) {
            let response = NodeResponse { shard: request.shard, request: request.request, frame: None };
            return self.broker(id).handle_at(request.shard, ShardInput::NodeResponse(response));
        }
        let version = request.context.api_version;
        let body = AlterPartitionRequest::decode(&mut Reader::new(&request.body), version).unwrap();
        let response = self.controller().run(|controller, context| {
            context.api_version = version;
            controller.alter_partition(&body, context)
        });
        let response = ShardInput::NodeResponse(wire::node_response(request, &response));
        self.broker(id).handle_in_round(request.shard, response);
        self.publish_image();
    }

    /// The controller receives a broker's AssignReplicasToDirs, unless the network is partitioned.
    fn assign_replicas(&mut self, id: i32, replicas: &[(PartitionId, DirectoryId)]) {
        if self.loses_assignments || self.is_partitioned(0, id) {
            return;
        }
        let directories = replicas.iter().map(|(partition, directory)| {
            let partitions = vec![assign::PartitionData { partition_index: partition.partition }];
            let topics = vec![assign::TopicData { topic_id: partition.topic_id.0, partitions }];
            assign::DirectoryData { id: directory.0, topics }
        });
        let request = assign::AssignReplicasToDirsRequest {
            broker_id: id,
            broker_epoch: self.broker_epoch(id),
            directories: directories.collect(),
        };
        self.controller().run(|controller, _| controller.assign_replicas_to_dirs(&request));
        self.publish_image();
    }

    /// Sends a client's request on a new connection. [`Self::take`] returns the response.
    pub fn send<R: Request>(&mut self, to: i32, version: i16, request: &R) -> Ticket {
        let connection = self.broker(to).connect();
        let id = self.dispatch(to, connection, &wire::encode("test", version, request));
        if !self.batches_requests {
            self.run_until_idle();
        }
        Ticket(to, id, version)
    }

    /// Takes the response to a client's request, if it has arrived.
    pub fn take<R: Request>(&mut self, Ticket(broker, id, version): Ticket) -> Option<R::Response> {
        self.responses.remove(&(broker, id)).map(|frame| wire::decode::<R>(&frame, version))
    }

    /// Returns the id of a partition of [`TOPIC`].
    pub fn id(&self, partition: i32) -> PartitionId {
        let topic = self.controller.image().topics.by_name(TOPIC).unwrap();
        PartitionId { topic_id: topic.id, partition }
    }

    /// Returns the recovery point that a broker last reported for `topic`.
    pub fn recovery_point(&self, broker: i32, topic: &str) -> Option<Offset> {
        let mut entries = self.brokers[&broker].checkpoints();
        entries.find(|entry| *entry.topic == *topic).map(|entry| entry.recovery_point)
    }

    /// Returns the bytes of a broker's log of a partition.
    pub fn log(&self, broker: i32, partition: i32) -> Vec<u8> {
        let disk = &self.brokers[&broker].disk;
        let dir = PathBuf::from(format!("/data/{TOPIC}-{partition}"));
        let entries = disk.list(&dir).unwrap_or_default();
        let mut names: Vec<String> = entries.into_iter().map(|entry| entry.name).collect();
        names.sort();
        let logs = names.iter().filter(|name| name.ends_with(".log"));
        logs.flat_map(|name| read_file(disk, &dir.join(name), 1 << 30).unwrap().unwrap()).collect()
    }
}
