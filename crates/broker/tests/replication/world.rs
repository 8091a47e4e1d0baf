//! A cluster on one thread: brokers as values, a controller, and a network that is a queue. Nothing waits, and time passes
//! when a test says so.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_broker::budget::BrokerBudgets;
use ottla_broker::config::StaticConfig;
use ottla_broker::config::source::ConfigResolver;
use ottla_broker::kraft_level::KRaftLevel;
use ottla_broker::message::{
    BootedLogDir, NodeMessage, NodeRequest, NodeResponse, PartitionCheckpoint, ProducerIdBlock, ReplicaFolder,
};
use ottla_broker::peer::{PeerChannel, PeerError, PeerRequest, PeerResponse, PeerResponseBody};
use ottla_broker::request::connection::ConnectionState;
use ottla_broker::request::response::{Answer, ResponseSink};
use ottla_broker::request::{ConnectionId, RequestId, ShardId};
use ottla_broker::shard::{
    Identity, InterShardEnvelope, LogDirs, Shard, ShardEffect, ShardInput, ShardSetup,
};
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame;
use ottla_protocol::message::{Message, Request};
use ottla_protocol::messages::alter_partition_request::AlterPartitionRequest;
use ottla_protocol::messages::assign_replicas_to_dirs_request as assign;
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_registration_request::{BrokerRegistrationRequest, Listener};
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{BrokerId, DirectoryId, Offset, PartitionId, ProducerId, Uuid};
use ottla_protocol::wire::{Reader, Writer};
use ottla_storage::io::simulated::{CrashMode, SimulatedDisk};
use ottla_storage::io::{Disk, read_file};
use ottla_storage::layout::TopicPartition;

use crate::scenario::Scenario;

/// The topic that every test is about.
pub const TOPIC: &str = "orders";
const PORT: u16 = 9000;

/// One broker.
struct Broker {
    shards: Vec<Shard>,
    disk: SimulatedDisk,
    connections: BTreeMap<ConnectionId, (ConnectionState, u64)>,
    opened: u64,
    image: Arc<MetadataImage>,
    checkpoints: BTreeMap<ShardId, Vec<PartitionCheckpoint>>,
    /// How often it has been started.
    lives: u128,
}

/// Who waits for a response of a broker.
#[derive(Clone, Debug)]
enum Asker {
    Client(u64),
    Peer { broker: i32, shard: ShardId, channel: PeerChannel, id: u64, api_key: ApiKey, version: i16 },
}

enum Mail {
    ToShard(i32, ShardId, InterShardEnvelope),
    Request(i32, ShardId, PeerRequest),
    Response(i32, ShardId, PeerResponse),
}

/// The cluster.
pub struct World {
    controller: Scenario,
    brokers: BTreeMap<i32, Broker>,
    pub now: Now,
    mail: VecDeque<Mail>,
    askers: BTreeMap<(i32, RequestId), Asker>,
    /// The connection of each channel, at the broker that it leads to.
    channels: BTreeMap<(i32, ShardId, PeerChannel, i32), ConnectionId>,
    /// Who does not reach whom. The controller is 0.
    cuts: BTreeSet<(i32, i32)>,
    /// Brokers that accept requests from other brokers but never respond.
    unresponsive: BTreeSet<i32>,
    /// Requests to unresponsive brokers: when each times out, and the broker and shard that sent it.
    unanswered: Vec<(Monotonic, i32, ShardId, PeerResponse)>,
    tickets: u64,
    /// What clients send next comes at once: nobody hears of anything in between.
    pub holds_mail: bool,
    /// AssignReplicasToDirs requests do not reach the controller.
    pub loses_assignments: bool,
    answers: BTreeMap<u64, Vec<u8>>,
    /// Requests between brokers, by API.
    pub delivered: BTreeMap<ApiKey, usize>,
    /// Timeout of the latest request between brokers, by API.
    pub timeouts: BTreeMap<ApiKey, Duration>,
    /// Blocks of producer ids that brokers were given.
    blocks: i64,
    shard_count: u16,
    configs: Vec<(&'static str, &'static str)>,
}

/// A request that a client has sent, and its version.
#[derive(Clone, Copy, Debug)]
pub struct Ticket(u64, i16);

impl World {
    /// Brokers 1 to `count`, each with so many shards, and no topic.
    pub fn new(count: i32, shard_count: u16, configs: &[(&'static str, &'static str)]) -> Self {
        let controller = Scenario::new(&[]);
        let mut world = Self {
            controller,
            brokers: BTreeMap::new(),
            now: Now { wall: Timestamp(1_700_000_000_000), mono: Monotonic(1_000_000_000_000) },
            mail: VecDeque::new(),
            askers: BTreeMap::new(),
            channels: BTreeMap::new(),
            cuts: BTreeSet::new(),
            unresponsive: BTreeSet::new(),
            unanswered: Vec::new(),
            tickets: 0,
            holds_mail: false,
            loses_assignments: false,
            answers: BTreeMap::new(),
            delivered: BTreeMap::new(),
            timeouts: BTreeMap::new(),
            blocks: 0,
            shard_count,
            configs: configs.to_vec(),
        };
        for id in 1..=count {
            let disk = SimulatedDisk::new(u64::from(id.unsigned_abs()));
            disk.create_dir_all(Path::new("/data")).unwrap();
            disk.sync_dir(Path::new("/")).unwrap();
            let broker = Broker {
                shards: Vec::new(),
                disk,
                connections: BTreeMap::new(),
                opened: 0,
                image: Arc::default(),
                checkpoints: BTreeMap::new(),
                lives: 0,
            };
            world.brokers.insert(id, broker);
            world.start(id);
        }
        world
    }

    /// The controller, whose decisions reach the brokers with [`Self::publish`].
    pub fn controller(&mut self) -> &mut Scenario {
        self.controller.now = self.now;
        &mut self.controller
    }

    /// Starts a broker on what its disk has, and has it registered and unfenced.
    pub fn start(&mut self, id: i32) {
        self.start_after(id, -1);
    }

    /// Starts a broker that reports its previous epoch, as it does after a clean stop or a kill.
    pub fn start_trusted(&mut self, id: i32) {
        self.start_after(id, self.broker_epoch(id));
    }

    fn broker_epoch(&self, id: i32) -> i64 {
        self.controller.image().cluster.broker(BrokerId(id)).unwrap().epoch.0
    }

    /// A broker's disk.
    pub fn disk(&self, id: i32) -> &SimulatedDisk {
        &self.brokers[&id].disk
    }

    fn start_after(&mut self, id: i32, previous_broker_epoch: i64) {
        let lives = {
            let broker = self.brokers.get_mut(&id).unwrap();
            broker.lives += 1;
            broker.lives
        };
        let number = u128::from(id.unsigned_abs());
        let request = BrokerRegistrationRequest {
            incarnation_id: Uuid::from_u128(number * 1000 + lives),
            listeners: vec![Listener {
                name: "PLAINTEXT".into(),
                host: "localhost".into(),
                port: PORT + u16::try_from(id).unwrap(),
                security_protocol: 0,
            }],
            previous_broker_epoch,
            rack: Some(format!("rack{id}")),
            ..Scenario::registration(id)
        };
        let controller = self.controller();
        controller.controller.end_session(BrokerId(id));
        assert_eq!(controller.register_with(&request), 0);
        self.make_shards(id);
        let (error, is_fenced, _) = self.controller().heartbeat(id, BrokerHeartbeatRequest::default());
        assert_eq!((error, is_fenced), (0, false));
        self.publish();
    }

    fn make_shards(&mut self, id: i32) {
        let image = Arc::new(self.controller.image().clone());
        let broker = self.brokers.get_mut(&id).unwrap();
        let mut configs = vec![
            ("process.roles", "broker"),
            ("controller.listener.names", "CONTROLLER"),
            ("listeners", "PLAINTEXT://localhost:9092"),
            ("controller.quorum.voters", "100@localhost:9093"),
            ("log.dirs", "/data"),
        ];
        configs.extend(&self.configs);
        let node_id = id.to_string();
        configs.push(("node.id", &node_id));
        let dirs = [BootedLogDir {
            index: 0,
            path: PathBuf::from("/data"),
            directory_id: DirectoryId(Uuid::from_u128(2000 + u128::from(id.unsigned_abs()))),
            clean_shutdown: false,
            is_offline: false,
            replicas: found(&broker.disk, &image, &broker.checkpoints),
            copies: Vec::new(),
            missing: missing(&broker.disk, &broker.checkpoints),
        }];
        let config = Arc::new(StaticConfig::from_iter(configs));
        let budgets = BrokerBudgets::default();
        let setup = |shard| ShardSetup {
            secret_seed: [0; 32],
            id: ShardId(shard),
            shard_count: self.shard_count,
            identity: Identity {
                cluster_id: "cluster".into(),
                node_id: BrokerId(id),
                kraft_version: KRaftLevel::default(),
            },
            disk: Arc::new(broker.disk.clone()),
            log_dirs: LogDirs::new(&dirs),
            settings: ConfigResolver::new(Arc::clone(&config), BrokerId(id)),
            image: Arc::clone(&image),
            budgets: budgets.clone(),
            seed: u64::from(shard) + 7,
        };
        broker.shards = (0..self.shard_count).map(|id| Shard::new(setup(id), self.now).unwrap()).collect();
        broker.image = image;
    }

    /// Lets every broker that the controller reaches know what it has decided, and act on it.
    pub fn publish(&mut self) {
        self.show_image();
        self.settle();
    }

    fn show_image(&mut self) {
        let image = Arc::new(self.controller.image().clone());
        let (now, cuts) = (self.now, &self.cuts);
        for (_, broker) in self.brokers.iter_mut().filter(|(id, _)| !cuts.contains(&(0, **id))) {
            let changes = Arc::new(MetadataChanges::between(&broker.image, &image));
            broker.image = Arc::clone(&image);
            for shard in &mut broker.shards {
                let (image, changes) = (Arc::clone(&image), Arc::clone(&changes));
                shard.handle(ShardInput::Publish { image, changes }, now);
            }
        }
    }

    /// Ends a broker as kill -9 does: what was written stays. With `survival` the machine loses its power, too.
    pub fn kill(&mut self, id: i32, survival: Option<CrashMode>) {
        let broker = self.brokers.get_mut(&id).unwrap();
        broker.shards.clear();
        broker.connections.clear();
        if let Some(survival) = survival {
            broker.disk.crash(survival);
        }
        // Whoever waits for it hears that the connection has broken.
        let asked: Vec<_> =
            self.askers.iter().filter(|((broker, _), _)| *broker == id).map(|(k, _)| *k).collect();
        for key in asked {
            if let Some(asker) = self.askers.remove(&key) {
                self.answer_error(&asker, PeerError::Disconnected);
            }
        }
        self.askers.retain(|_, asker| !matches!(asker, Asker::Peer { broker, .. } if *broker == id));
        let closed: Vec<_> =
            self.channels.iter().filter(|((from, _, _, to), _)| *from == id || *to == id).collect();
        let closed: Vec<_> = closed.into_iter().map(|(key, connection)| (*key, *connection)).collect();
        for (key, connection) in closed {
            self.channels.remove(&key);
            let now = self.now;
            if let Some(broker) = self.brokers.get_mut(&key.3)
                && let Some(shard) = broker.shards.get_mut(usize::from(connection.shard().0))
            {
                shard.handle(ShardInput::ConnectionClosed(connection), now);
            }
        }
        self.settle();
    }

    /// A broker's log directory fails, and the controller takes its replica of partition 0 out of the in-sync ones.
    pub fn fail_disk(&mut self, id: i32) {
        (0..self.shard_count)
            .for_each(|at| self.tell(id, ShardId(at), ShardInput::LogDirFailed { log_dir: 0 }));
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
        let disk = &self.brokers[&id].disk;
        disk.set_capacity(disk.space_used() + bytes);
    }

    /// Reports a broker's log directory as stalled or recovered.
    pub fn set_stalled(&mut self, id: i32, is_stalled: bool) {
        for at in 0..self.shard_count {
            self.tell(id, ShardId(at), ShardInput::LogDirStalled { log_dir: 0, is_stalled });
        }
        self.settle();
    }

    /// Lets a broker's session with the controller expire.
    pub fn expire_session(&mut self, id: i32) {
        for at in 0..self.shard_count {
            self.tell(id, ShardId(at), ShardInput::SessionExpiresAt(self.now.mono));
        }
    }

    /// Number of connections that one broker has opened to another.
    pub fn connections_between(&self, from: i32, to: i32) -> usize {
        self.channels.keys().filter(|key| (key.0, key.3) == (from, to)).count()
    }

    /// Asks a broker to stop. Its process lives on, as if a disk took its time.
    pub fn stop(&mut self, id: i32) {
        (0..self.shard_count).for_each(|at| self.tell(id, ShardId(at), ShardInput::Stop));
        self.settle();
    }

    /// The controller finds that a broker is gone, and appoints other leaders.
    pub fn fence(&mut self, id: i32) {
        self.controller().controller.end_session(BrokerId(id));
        let now = self.now.mono;
        while self.controller().run(|controller, _| controller.fence_stale_broker(now)).is_some() {}
        self.publish();
    }

    /// Cuts, or mends, the network between two nodes. The controller is 0.
    pub fn cut(&mut self, one: i32, other: i32) {
        self.cuts.insert((one.min(other), one.max(other)));
    }

    /// Pauses a broker as other brokers see it: their requests to it time out, and its own are lost.
    pub fn pause(&mut self, id: i32) {
        self.unresponsive.insert(id);
    }

    pub fn mend(&mut self) {
        self.cuts.clear();
        self.unresponsive.clear();
        self.publish();
    }

    fn is_cut(&self, one: i32, other: i32) -> bool {
        self.cuts.contains(&(one.min(other), one.max(other)))
    }

    /// Lets time pass, with all that happens in it.
    pub fn after(&mut self, time: Duration) {
        let until = self.now.mono + time;
        for _ in 0..100_000 {
            self.settle();
            let shards = self.brokers.values().flat_map(|broker| &broker.shards);
            let next = shards.map(Shard::poll_deadline).min().unwrap_or(Monotonic::NEVER);
            let next = self.unanswered.iter().map(|(at, ..)| *at).fold(next, Monotonic::min);
            let reached = next.max(self.now.mono).min(until);
            let passed = reached.since(self.now.mono);
            self.now.wall.0 += i64::try_from(passed.as_millis()).unwrap();
            self.now.mono = reached;
            if next > until {
                return;
            }
            let now = self.now;
            let due = self.unanswered.extract_if(.., |(at, ..)| *at <= now.mono);
            self.mail.extend(due.map(|(_, broker, shard, response)| Mail::Response(broker, shard, response)));
            for shard in self.brokers.values_mut().flat_map(|broker| &mut broker.shards) {
                if shard.poll_deadline() <= now.mono {
                    shard.handle(ShardInput::Tick, now);
                }
            }
        }
        panic!("a deadline that is due does not pass");
    }

    /// Lets everybody do what can be done at once.
    pub fn settle(&mut self) {
        for _ in 0..1_000_000 {
            let ids: Vec<i32> = self.brokers.keys().copied().collect();
            for id in ids {
                for at in 0..self.shard_count {
                    self.run_shard(id, ShardId(at));
                }
            }
            let Some(mail) = self.mail.pop_front() else { return };
            match mail {
                Mail::ToShard(id, shard, message) => self.tell(id, shard, ShardInput::FromShard(message)),
                Mail::Response(id, shard, response) => {
                    self.tell(id, shard, ShardInput::PeerResponse(response))
                }
                Mail::Request(id, shard, request) => self.deliver(id, shard, &request),
            }
        }
        panic!("the brokers never stop talking");
    }

    fn tell(&mut self, id: i32, shard: ShardId, input: ShardInput) {
        let now = self.now;
        if let Some(shard) = self.brokers.get_mut(&id).unwrap().shards.get_mut(usize::from(shard.0)) {
            shard.handle(input, now);
        }
    }

    fn run_shard(&mut self, id: i32, at: ShardId) {
        loop {
            let now = self.now;
            let Some(shard) = self.brokers.get_mut(&id).unwrap().shards.get_mut(usize::from(at.0)) else {
                return;
            };
            shard.end_round(now);
            let mut is_idle = true;
            while let Some(effect) = self
                .brokers
                .get_mut(&id)
                .unwrap()
                .shards
                .get_mut(usize::from(at.0))
                .and_then(Shard::poll_effect)
            {
                is_idle = false;
                self.perform(id, at, effect);
            }
            if is_idle {
                return;
            }
        }
    }

    fn perform(&mut self, id: i32, at: ShardId, effect: ShardEffect) {
        match effect {
            ShardEffect::Respond { request, response } => self.respond(id, request, &response),
            ShardEffect::Close(connection) => panic!("broker {id} closes {connection:?}"),
            ShardEffect::ToNode(NodeMessage::Request(request)) => self.ask_controller(id, &request),
            ShardEffect::ToNode(NodeMessage::Checkpoints { shard, entries }) => {
                self.brokers.get_mut(&id).unwrap().checkpoints.insert(shard, entries);
            }
            ShardEffect::ToNode(NodeMessage::AllocateProducerIds { shard }) => {
                self.blocks += 1;
                let block = ProducerIdBlock { first: ProducerId(self.blocks * 1000), count: 1000 };
                self.tell(id, shard, ShardInput::ProducerIds(Ok(block)));
            }
            ShardEffect::ToNode(NodeMessage::ReplicasPlaced { replicas }) => {
                self.assign_replicas(id, &replicas)
            }
            ShardEffect::ToNode(_) | ShardEffect::Stopped => {}
            ShardEffect::ToShard { shard, message } => self.mail.push_back(Mail::ToShard(id, shard, message)),
            ShardEffect::Run(job) => self.tell(id, at, ShardInput::JobDone(job.run())),
            ShardEffect::SendToPeer(request) => self.mail.push_back(Mail::Request(id, at, request)),
        }
    }

    fn respond(&mut self, id: i32, request: RequestId, response: &ResponseSink) {
        let Some(asker) = self.askers.remove(&(id, request)) else { return };
        let bytes = assemble(response);
        match asker {
            Asker::Client(ticket) => {
                self.answers.insert(ticket, bytes);
            }
            Asker::Peer { broker, shard, channel, id, api_key, version } => {
                let mut reader = Reader::new(&bytes[4..]);
                frame::decode_response_head(&mut reader, api_key, version).unwrap();
                let body = Bytes::copy_from_slice(reader.rest());
                let result = Ok(PeerResponseBody { api_key, version, body });
                self.mail.push_back(Mail::Response(broker, shard, PeerResponse { channel, id, result }));
            }
        }
    }

    fn answer_error(&mut self, asker: &Asker, error: PeerError) {
        if let Asker::Peer { broker, shard, channel, id, .. } = *asker {
            let response = PeerResponse { channel, id, result: Err(error) };
            self.mail.push_back(Mail::Response(broker, shard, response));
        }
    }

    /// Brings a broker's request to another one.
    fn deliver(&mut self, from: i32, shard: ShardId, request: &PeerRequest) {
        let to = i32::from(request.to.port - PORT);
        let (channel, id) = (request.channel, request.id);
        if self.unresponsive.contains(&from) || self.unresponsive.contains(&to) {
            let response = PeerResponse { channel, id, result: Err(PeerError::Unreachable) };
            return self.unanswered.push((self.now.mono + request.timeout, from, shard, response));
        }
        if self.is_cut(from, to) || self.brokers[&to].shards.is_empty() {
            let response = PeerResponse { channel, id, result: Err(PeerError::Unreachable) };
            return self.mail.push_back(Mail::Response(from, shard, response));
        }
        let key = (from, shard, channel, to);
        let connection = match self.channels.get(&key) {
            Some(connection) => *connection,
            None => self.connect(to),
        };
        self.channels.insert(key, connection);
        let (api_key, version) = (request.body.api_key(), *request.body.versions().end());
        *self.delivered.entry(api_key).or_default() += 1;
        self.timeouts.insert(api_key, request.timeout);
        let mut writer = Writer::new();
        let start = frame::begin_request(&mut writer, api_key, version, 1, Some("broker"));
        request.body.encode(&mut writer, version);
        frame::end_frame(&mut writer, start, 0).unwrap();
        let asker = Asker::Peer { broker: from, shard, channel, id, api_key, version };
        self.ask(to, connection, &writer.into_vec()[4..], asker);
    }

    fn connect(&mut self, to: i32) -> ConnectionId {
        let shard_count = u64::from(self.shard_count);
        let broker = self.brokers.get_mut(&to).unwrap();
        let number = broker.opened;
        broker.opened += 1;
        let id = ConnectionId::new(ShardId((number % shard_count) as u16), number);
        let state = ConnectionState::new(id, "127.0.0.1:50000".parse().unwrap(), "PLAINTEXT".into());
        broker.connections.insert(id, (state, 0));
        id
    }

    fn ask(&mut self, to: i32, connection: ConnectionId, frame: &[u8], asker: Asker) {
        let now = self.now;
        let broker = self.brokers.get_mut(&to).unwrap();
        let (state, sequence) = broker.connections.get_mut(&connection).unwrap();
        let request = RequestId { connection, sequence: *sequence };
        *sequence += 1;
        self.askers.insert((to, request), asker);
        let mut sink = ResponseSink::default();
        let shard = &mut broker.shards[usize::from(connection.shard().0)];
        match shard.request(state, request, frame, &mut sink, now) {
            Answer::Ready => self.respond(to, request, &sink),
            Answer::Later => {}
            Answer::Nothing | Answer::Close => panic!("broker {to} has no answer to {request:?}"),
        }
    }

    /// The controller answers a broker, if it hears it.
    fn ask_controller(&mut self, id: i32, request: &NodeRequest) {
        assert_eq!(request.context.api_key, ApiKey::AlterPartition, "nothing else is asked in these tests");
        if self.is_cut(0, id) {
            let response = NodeResponse { shard: request.shard, request: request.request, frame: None };
            return self.tell(id, request.shard, ShardInput::NodeResponse(response));
        }
        let version = request.context.api_version;
        let body = AlterPartitionRequest::decode(&mut Reader::new(&request.body), version).unwrap();
        let response = self.controller().run(|controller, context| {
            context.api_version = version;
            controller.alter_partition(&body, context)
        });
        let mut writer = Writer::new();
        let start = frame::begin_response(&mut writer, ApiKey::AlterPartition, version, 0);
        response.encode(&mut writer, version);
        frame::end_frame(&mut writer, start, 0).unwrap();
        let frame = Some(writer.into_vec());
        let response = NodeResponse { shard: request.shard, request: request.request, frame };
        self.tell(id, request.shard, ShardInput::NodeResponse(response));
        self.show_image();
    }

    /// The controller receives a broker's AssignReplicasToDirs, unless the network is partitioned.
    fn assign_replicas(&mut self, id: i32, replicas: &[(PartitionId, DirectoryId)]) {
        if self.loses_assignments || self.is_cut(0, id) {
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
        self.show_image();
    }

    /// Sends a client's request. The answer is there as soon as [`Self::take`] finds it.
    pub fn send<R: Request>(&mut self, to: i32, version: i16, request: &R) -> Ticket {
        self.tickets += 1;
        let ticket = self.tickets;
        let mut writer = Writer::new();
        let start = frame::begin_request(&mut writer, R::API_KEY, version, 1, Some("test"));
        request.encode(&mut writer, version);
        frame::end_frame(&mut writer, start, 0).unwrap();
        let connection = self.connect(to);
        self.ask(to, connection, &writer.into_vec()[4..], Asker::Client(ticket));
        if !self.holds_mail {
            self.settle();
        }
        Ticket(ticket, version)
    }

    /// The answer to a client's request, if it has come.
    pub fn take<R: Request>(&mut self, ticket: Ticket) -> Option<R::Response> {
        let bytes = self.answers.remove(&ticket.0)?;
        let mut reader = Reader::new(&bytes[4..]);
        frame::decode_response_head(&mut reader, R::API_KEY, ticket.1).unwrap();
        Some(<R::Response as Message>::decode(&mut reader, ticket.1).unwrap())
    }

    /// The partition's id.
    pub fn id(&self, partition: i32) -> PartitionId {
        let topic = self.controller.image().topics.by_name(TOPIC).unwrap();
        PartitionId { topic_id: topic.id, partition }
    }

    /// Up to where a broker has said last that its log is on the disk.
    pub fn recovery_point(&self, broker: i32, topic: &str) -> Option<Offset> {
        let mut entries = self.brokers[&broker].checkpoints.values().flatten();
        entries.find(|entry| *entry.topic == *topic).map(|entry| entry.recovery_point)
    }

    /// The bytes of a broker's log of a partition.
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

/// The replicas that a boot would find.
fn found(
    disk: &SimulatedDisk,
    image: &MetadataImage,
    checkpoints: &BTreeMap<ShardId, Vec<PartitionCheckpoint>>,
) -> Vec<ReplicaFolder> {
    let partitions =
        image.topics.iter().flat_map(|topic| topic.partitions.keys().map(|index| (&topic.name, *index)));
    let found = partitions.filter_map(|(topic, partition)| {
        let name = format!("{topic}-{partition}");
        disk.list(&PathBuf::from("/data").join(&name)).ok()?;
        let mut entries = checkpoints.values().flatten();
        let known = entries.find(|entry| *entry.topic == **topic && entry.partition == partition);
        Some(ReplicaFolder {
            name,
            topic: topic.to_string(),
            partition,
            recovery_point: known.map_or(Offset::ZERO, |entry| entry.recovery_point),
            log_start_offset: known.map_or(Offset::ZERO, |entry| entry.log_start_offset),
            high_watermark: known.map_or(Offset::ZERO, |entry| entry.high_watermark),
            cleaned_up_to: known.and_then(|entry| entry.cleaned_up_to),
        })
    });
    found.collect()
}

/// The checkpointed replicas whose directories a boot would not find.
fn missing(
    disk: &SimulatedDisk,
    checkpoints: &BTreeMap<ShardId, Vec<PartitionCheckpoint>>,
) -> Vec<(TopicPartition, Offset)> {
    let entries = checkpoints.values().flatten();
    let gone =
        entries.filter(|it| disk.list(Path::new(&format!("/data/{}-{}", it.topic, it.partition))).is_err());
    gone.map(|entry| (TopicPartition::new(&entry.topic, entry.partition), entry.recovery_point)).collect()
}

/// The bytes of a response with those of the files in their places.
fn assemble(sink: &ResponseSink) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut from = 0;
    for splice in &sink.splices {
        bytes.extend_from_slice(&sink.bytes[from..splice.at]);
        from = splice.at;
        let mut region = vec![0; usize::try_from(splice.size).unwrap()];
        assert_eq!(splice.file.read_at(&mut region, splice.position).unwrap(), region.len());
        bytes.extend(region);
    }
    bytes.extend_from_slice(&sink.bytes[from..]);
    bytes
}
