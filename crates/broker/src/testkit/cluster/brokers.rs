//! The shards of the machines, their clients, and the scripted controller.

use std::mem::take;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::features::OTTLA_VERSION;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::testkit::Scenario;
use ottla_protocol::api::ApiKey;
use ottla_protocol::message::{Message, Request};
use ottla_protocol::messages::alter_partition_request::AlterPartitionRequest;
use ottla_protocol::messages::assign_replicas_to_dirs_request as assign;
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_registration_request::{BrokerRegistrationRequest, Feature, Listener};
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, DirectoryId, Offset, PartitionId, TopicId, Uuid};
use ottla_protocol::wire::Reader;
use ottla_storage::io::{Disk, read_file};

use super::{Cluster, Event, Sender};
use crate::budget::BrokerBudgets;
use crate::message::{JobQueue, NodeMessage, NodeRequest, NodeResponse};
use crate::node::NodeInput;
use crate::peer::PeerRequest;
use crate::request::response::Dispatch;
use crate::request::{ConnectionId, RequestId, ShardId};
use crate::shard::job::Job;
use crate::shard::{LogSnapshot, ShardInput};
use crate::testkit::requests::TOPIC;
use crate::testkit::wire::{self, PeerCall};
use crate::testkit::{BrokerHost, Options, START};

/// Broker `id` listens on `PORT + id`.
const PORT: u16 = 9000;

/// A client's request: its broker, id and version.
#[derive(Clone, Copy, Debug)]
pub struct Ticket(i32, RequestId, i16);

impl Cluster {
    /// Starts brokers 1 to `count` under a scripted controller, without topics.
    pub fn new(count: i32, shard_count: u16, configs: &[(&'static str, &'static str)]) -> Self {
        let mut cluster = Self::empty(Now { mono: Monotonic(1_000_000_000_000), ..START });
        cluster.controller = Some(Scenario::new(&[]));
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

    /// Returns the scripted controller. Its decisions reach the brokers with [`Self::publish`].
    pub fn controller(&mut self) -> &mut Scenario {
        let controller = self.controller.as_mut().expect("the controller is scripted");
        controller.now = self.now;
        controller
    }

    fn image(&self) -> &MetadataImage {
        self.controller.as_ref().expect("the controller is scripted").image()
    }

    /// Returns the shards of a machine.
    pub fn broker(&mut self, id: i32) -> &mut BrokerHost {
        self.brokers.get_mut(&id).unwrap()
    }

    fn broker_epoch(&self, id: i32) -> i64 {
        self.image().cluster.broker(BrokerId(id)).unwrap().epoch.0
    }

    /// Starts a broker from its disk, registers it and unfences it.
    pub fn start(&mut self, id: i32) {
        self.start_after(id, -1);
    }

    /// Starts a broker that reports its previous epoch, as it does after a clean stop.
    pub fn start_trusted(&mut self, id: i32) {
        self.start_after(id, self.broker_epoch(id));
    }

    fn start_after(&mut self, id: i32, previous_broker_epoch: i64) {
        self.start_count += 1;
        let port = PORT + u16::try_from(id).unwrap();
        let listener =
            Listener { name: "PLAINTEXT".into(), host: "localhost".into(), port, security_protocol: 0 };
        let mut request = BrokerRegistrationRequest {
            incarnation_id: Uuid::from_u128(1000 + self.start_count),
            listeners: vec![listener],
            previous_broker_epoch,
            rack: Some(format!("rack{id}")),
            ..Scenario::registration(id)
        };
        if let Some(max_supported_version) = self.ottla_version {
            let name = OTTLA_VERSION.into();
            request.features.push(Feature { name, min_supported_version: 0, max_supported_version });
        }

        let controller = self.controller();
        controller.controller.end_session(BrokerId(id));
        assert_eq!(controller.register_with(&request), 0);
        let image = Arc::new(controller.image().clone());
        let broker = self.broker(id);
        broker.image = image;
        broker.options.budgets = BrokerBudgets::default();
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
        let image = Arc::new(self.image().clone());
        for (_, broker) in self.brokers.iter_mut().filter(|(id, _)| !self.partitioned.contains(&(0, **id))) {
            broker.publish_image(&image, &Arc::new(MetadataChanges::between(&broker.image, &image)));
        }
    }

    /// Fails a broker's log directory, and removes its replica of partition 0 from the ISR.
    pub fn fail_disk(&mut self, id: i32) {
        self.broker(id).handle_all(|| ShardInput::LogDirFailed { log_dir: 0 });
        let partition = self.id(0);
        let isr = self.image().topics.partition(partition).unwrap().isr.clone();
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
        self.broker(id).handle_all(|| ShardInput::Session(crate::message::Session::until(now)));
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

    /// Ends all network partitions and pauses.
    pub fn heal(&mut self) {
        self.partitioned.clear();
        self.unresponsive.clear();
        self.publish();
    }

    /// Performs the queued effects of all shards. Returns `true` if that may have caused more effects.
    pub(super) fn perform_effects(&mut self) -> bool {
        let ids: Vec<i32> = self.brokers.keys().copied().collect();
        ids.into_iter().filter(|id| self.perform_effects_of(*id)).count() > 0
    }

    fn perform_effects_of(&mut self, id: i32) -> bool {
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
        assert!(self.controller.is_none() || broker.closed.is_empty(), "broker {id} closes connections");
        let is_busy = !broker.to_node.is_empty();
        for (shard, request) in take(&mut broker.to_peers) {
            self.schedule(self.latency, Event::Request(Sender { machine: id, shard: Some(shard) }, request));
        }
        for (request, response) in take(&mut self.broker(id).responses) {
            self.on_response(id, request, Some(wire::assemble(&response)));
        }
        for message in take(&mut self.broker(id).to_node) {
            match message {
                NodeMessage::Request(_) | NodeMessage::AllocateProducerIds { .. }
                    if self.controller.is_none() =>
                {
                    self.handle(id, NodeInput::FromShard(message));
                }
                _ if self.controller.is_none() => {}
                NodeMessage::Request(request) => self.alter_partition(id, &request),
                NodeMessage::ReplicasPlaced { replicas } => {
                    let entry =
                        |partition_index| assign::PartitionData { partition_index, ..Default::default() };
                    let entries =
                        replicas.iter().map(|(it, directory)| (it.topic_id, *directory, entry(it.partition)));
                    self.assign_replicas(id, entries);
                }
                NodeMessage::LogsReported { logs } => {
                    let entries =
                        logs.iter().map(|log| (log.partition.topic_id, log.directory, log.to_entry()));
                    self.assign_replicas(id, entries);
                }
                NodeMessage::AllocateProducerIds { .. } => {
                    self.broker(id).to_node.push(message);
                    self.broker(id).grant_producer_ids(1000);
                }
                _ => {}
            }
        }
        is_busy
    }

    pub(super) fn deliver_to_shards(&mut self, from: Sender, shard: ShardId, to: i32, request: &PeerRequest) {
        let (call, body) = PeerCall::new(request);
        let channel = self.channels.entry((from.machine, shard, request.channel, to));
        let connection = *channel.or_insert_with(|| self.brokers.get_mut(&to).unwrap().connect());
        let is_ignored = self.ignores_interrupts && call.api_key == ApiKey::ApiVersions;
        let connection = if is_ignored { self.broker(to).connect() } else { connection };
        *self.delivered.entry(call.api_key).or_default() += 1;
        self.timeouts.insert(call.api_key, request.timeout);
        let id =
            self.dispatch(to, connection, &wire::request_frame("broker", call.api_key, call.version, &body));
        self.in_flight.insert((to, id), (from, call));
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
    fn assign_replicas(
        &mut self,
        id: i32,
        entries: impl Iterator<Item = (TopicId, DirectoryId, assign::PartitionData)>,
    ) {
        if self.loses_assignments || self.is_partitioned(0, id) {
            return;
        }
        let directories = entries.map(|(topic_id, directory, entry)| {
            let topics = vec![assign::TopicData { topic_id: topic_id.0, partitions: vec![entry] }];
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
        self.client_connections.insert(to, connection);
        self.send_on_last_connection(to, version, request)
    }

    /// Like [`Self::send`], on the connection that its last call for this broker has opened.
    pub fn send_on_last_connection<R: Request>(&mut self, to: i32, version: i16, request: &R) -> Ticket {
        let connection = self.client_connections[&to];
        let id = self.dispatch(to, connection, &wire::encode("test", version, request));
        if !self.batches_requests {
            self.run_until_idle();
        }
        Ticket(to, id, version)
    }

    /// Takes the response to a client's request, if it has arrived.
    pub fn take<R: Request>(&mut self, Ticket(broker, id, version): Ticket) -> Option<R::Response> {
        self.responses.remove(&(broker, id)).flatten().map(|frame| wire::decode::<R>(&frame, version))
    }

    /// Returns the id of a partition of [`TOPIC`].
    pub fn id(&self, partition: i32) -> PartitionId {
        let topic = self.image().topics.by_name(TOPIC).unwrap();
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
