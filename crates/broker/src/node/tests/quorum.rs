//! Several nodes in one cluster: their control planes on simulated disks, with a network that loses nothing.

mod voters;

use std::collections::BTreeMap;

use ottla_metadata::features::{KRAFT_VERSION, supported_features};
use ottla_protocol::api::{ApiKey, Listener as Served};
use ottla_protocol::messages::api_versions_response::{ApiVersionsResponse, SupportedFeatureKey};
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use ottla_protocol::types::{BrokerId, PartitionId};
use ottla_protocol::wire::Writer;
use ottla_storage::io::Operation;
use ottla_storage::io::simulated::{Fault, FaultKind, Survival};

use super::*;
use crate::message::{NodeMessage, NodeResponse};
use crate::peer::{PeerAnswer, PeerChannel, PeerError, PeerRequest, PeerResponse};

const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";
/// Time that a message takes.
const HOP: Duration = Duration::from_micros(200);
/// Time that a job of the disk takes.
const DISK: Duration = Duration::from_millis(1);
/// The longest that anything here may take.
const PATIENCE: Duration = Duration::from_secs(30);

/// Who waits for an answer to a request between nodes.
#[derive(Clone, Copy, Debug)]
struct Asked {
    from: i32,
    channel: PeerChannel,
    id: u64,
    api_key: ApiKey,
    version: i16,
}

struct Member {
    node: Node,
    is_ready: bool,
    asked: BTreeMap<u64, Asked>,
}

enum Event {
    Tell(i32, NodeInput),
    Ask(i32, i32, PeerRequest),
}

/// Nodes by their ids; those that are down are missing.
struct Cluster {
    setup: fn(i32) -> NodeSetup,
    now: Now,
    disks: BTreeMap<i32, SimulatedDisk>,
    members: BTreeMap<i32, Member>,
    /// What happens when, in order.
    events: BTreeMap<(Monotonic, u64), Event>,
    next: u64,
    responses: BTreeMap<u64, Option<Vec<u8>>>,
    /// Time that a node needs to open its logs.
    opening: Duration,
    /// A node that is down without anybody being told: what is sent to it gets no answer.
    silent: Option<i32>,
}

const STATIC_VOTERS: &str = "controller.quorum.voters=1@localhost:2001,2@localhost:2002,3@localhost:2003\n";

fn combined(id: i32) -> NodeSetup {
    member_setup(id, "broker,controller", STATIC_VOTERS)
}

fn member_setup(id: i32, roles: &str, quorum: &str) -> NodeSetup {
    let port = u16::try_from(id).unwrap();
    let listeners = [("broker", "PLAINTEXT", 1000 + port), ("controller", "CONTROLLER", 2000 + port)];
    let mut listeners: Vec<_> = listeners
        .into_iter()
        .filter(|(role, ..)| roles.contains(role))
        .map(|(_, name, port)| listener(name, port))
        .collect();
    let bound: Vec<_> = listeners.iter().map(|at| format!("{}://{}:{}", at.name, at.host, at.port)).collect();
    let text = format!(
        "process.roles={roles}\nnode.id={id}\ncontroller.listener.names=CONTROLLER\nlog.dirs=/a\nlisteners={}\n{quorum}",
        bound.join(",")
    );
    let controller_listeners = listeners.extract_if(.., |listener| listener.name == "CONTROLLER").collect();
    NodeSetup {
        static_config: Arc::new(StaticConfig::from_properties(&text).unwrap()),
        advertised_listeners: listeners,
        controller_listeners,
        shard_count: 1,
        process_memory: Default::default(),
        auto_format: AutoFormat::Always { cluster_id: Some(CLUSTER_ID.into()) },
    }
}

impl Cluster {
    fn start(ids: &[i32], setup: fn(i32) -> NodeSetup) -> Self {
        let mut cluster = Self {
            setup,
            now: start_time(),
            disks: ids.iter().map(|id| (*id, SimulatedDisk::new(*id as u64))).collect(),
            members: BTreeMap::new(),
            events: BTreeMap::new(),
            next: 0,
            responses: BTreeMap::new(),
            opening: HOP,
            silent: None,
        };
        for id in ids {
            cluster.boot(*id);
        }
        cluster
    }

    fn boot(&mut self, id: i32) {
        let setup = (self.setup)(id);
        let seed = self.next + id as u64;
        let booted = Node::boot(self.disks[&id].shared(), &setup, self.now, seed).unwrap();
        if !booted.is_member {
            // It opens its logs at once.
            self.at(
                self.opening,
                Event::Tell(id, NodeInput::FromShard(NodeMessage::ShardReady { shard: ShardId(0) })),
            );
        }
        let member = Member { node: booted.node, is_ready: false, asked: BTreeMap::new() };
        self.members.insert(id, member);
        self.drain(id);
    }

    /// The process is killed, or with `survival` the power is cut.
    fn kill(&mut self, id: i32, survival: Option<Survival>) {
        let member = self.members.remove(&id).expect("the node lives");
        self.events.retain(|_, event| !matches!(event, Event::Tell(to, _) if *to == id));
        if let Some(survival) = survival {
            self.disks[&id].crash(survival);
        }
        // Whoever waits for it learns that the connection broke.
        for Asked { from, channel, id, .. } in member.asked.into_values() {
            let response = PeerResponse { channel, id, result: Err(PeerError::Disconnected) };
            self.at(HOP, Event::Tell(from, NodeInput::PeerResponse(response)));
        }
    }

    fn at(&mut self, delay: Duration, event: Event) {
        self.next += 1;
        self.events.insert((self.now.mono + delay, self.next), event);
    }

    fn tell(&mut self, id: i32, input: NodeInput) {
        let now = self.now;
        if let Some(member) = self.members.get_mut(&id) {
            member.node.handle(input, now);
            self.drain(id);
        }
    }

    fn drain(&mut self, id: i32) {
        while let Some(effect) = self.members.get_mut(&id).and_then(|member| member.node.poll_effect()) {
            match effect {
                NodeEffect::Run(job) => self.at(DISK, Event::Tell(id, NodeInput::JobDone(job.run()))),
                NodeEffect::SendToPeer(request) => {
                    let to = i32::from(request.to.port % 1000);
                    self.at(HOP, Event::Ask(id, to, request));
                }
                NodeEffect::Respond(response) => {
                    assert_eq!(response.shard, ShardId(0), "there is no other");
                    self.answered(id, response);
                }
                NodeEffect::StartShards(_) => {
                    self.at(
                        self.opening,
                        Event::Tell(id, NodeInput::FromShard(NodeMessage::ShardReady { shard: ShardId(0) })),
                    );
                }
                NodeEffect::Ready => {
                    let member = self.members.get_mut(&id).unwrap();
                    let own = member.node.image().cluster.broker(BrokerId(id));
                    assert!(
                        own.is_none_or(|broker| !broker.fenced),
                        "node {id} would not name itself to clients"
                    );
                    member.is_ready = true;
                }
                NodeEffect::Fatal(failure) => panic!("node {id} at {:?}: {failure}", self.now.mono),
                _ => {}
            }
        }
    }

    fn answered(&mut self, id: i32, response: NodeResponse) {
        let sequence = response.request.sequence;
        let Some(asked) = self.members.get_mut(&id).unwrap().asked.remove(&sequence) else {
            self.responses.insert(sequence, response.frame);
            return;
        };
        let Asked { from, channel, id, api_key, version } = asked;
        let result = response.frame.map_or(Err(PeerError::Disconnected), |frame| {
            let mut reader = Reader::new(&frame[4..]);
            ottla_protocol::frame::decode_response_head(&mut reader, api_key, version).unwrap();
            let body = Bytes::copy_from_slice(reader.rest());
            Ok(PeerAnswer { api_key, version, body })
        });
        let response = PeerResponse { channel, id, result };
        self.at(HOP, Event::Tell(from, NodeInput::PeerResponse(response)));
    }

    fn ask(&mut self, from: i32, to: i32, request: &PeerRequest) {
        if self.silent == Some(to) {
            let response = PeerResponse::to(request, Err(PeerError::TimedOut));
            return self.at(request.timeout, Event::Tell(from, NodeInput::PeerResponse(response)));
        }
        let api_key = request.body.api_key();
        let version = *request.body.versions().end();
        if api_key == ApiKey::ApiVersions && self.members.contains_key(&to) {
            // The shards would answer.
            let range = supported_features()[KRAFT_VERSION];
            let (name, min_version, max_version) = (KRAFT_VERSION.to_string(), range.min, range.max);
            let supported_features = vec![SupportedFeatureKey { name, min_version, max_version }];
            let body =
                ApiVersionsResponse { supported_features, ..Default::default() }.to_vec(version).into();
            let response = PeerResponse::to(request, Ok(PeerAnswer { api_key, version, body }));
            return self.at(HOP, Event::Tell(from, NodeInput::PeerResponse(response)));
        }
        let refusal = if !self.members.contains_key(&to) {
            Some(PeerError::Refused)
        } else if !Node::serves(api_key, Served::Controller) {
            Some(PeerError::UnsupportedVersion)
        } else {
            None
        };
        if let Some(error) = refusal {
            let response = PeerResponse::to(request, Err(error));
            return self.at(HOP, Event::Tell(from, NodeInput::PeerResponse(response)));
        }
        let mut writer = Writer::new();
        request.body.encode(&mut writer, version);
        let id = self.request_id();
        let asked = Asked { from, channel: request.channel, id: request.id, api_key, version };
        self.members.get_mut(&to).unwrap().asked.insert(id.sequence, asked);
        let input = node_request(id, (api_key, version), "CONTROLLER", writer.into_vec().into());
        self.tell(to, input);
    }

    fn request_id(&mut self) -> RequestId {
        self.next += 1;
        RequestId { connection: ConnectionId(9), sequence: self.next }
    }

    /// Lets things happen until `done`, which must be soon. How long it took.
    fn run_until(&mut self, what: &str, done: impl Fn(&Self) -> bool) -> Duration {
        let start = self.now.mono;
        while !done(self) {
            let ticks = self.members.iter().map(|(id, member)| (member.node.poll_deadline(), *id)).min();
            let event = self.events.first_key_value().map(|((at, _), _)| *at);
            let (tick_at, id) = ticks.expect("somebody lives");
            let at = tick_at.min(event.unwrap_or(Monotonic::NEVER)).max(self.now.mono);
            assert!(at.since(start) < PATIENCE, "{what} did not happen: {}", self.describe());
            let passed = i64::try_from(at.since(start_time().mono).as_millis()).unwrap();
            self.now = Now { wall: Timestamp(start_time().wall.0 + passed), mono: at };
            if event.is_some_and(|event| event <= tick_at) {
                match self.events.pop_first().unwrap().1 {
                    Event::Tell(id, input) => self.tell(id, input),
                    Event::Ask(from, to, request) => self.ask(from, to, &request),
                }
            } else {
                self.tell(id, NodeInput::Tick);
            }
        }
        self.now.mono.since(start)
    }

    fn describe(&self) -> String {
        let describe = |(id, member): (&i32, &Member)| {
            let quorum = member.node.control.as_ref().map(|control| {
                let quorum = control.quorum.quorum();
                (quorum.role(), quorum.epoch(), quorum.high_watermark(), quorum.log().end_offset())
            });
            format!("\n{id}: {:?} ready {} {quorum:?}", member.node.phase, member.is_ready)
        };
        self.members.iter().map(describe).collect()
    }

    fn leader(&self) -> Option<i32> {
        let is_active = |member: &Member| member.node.control.as_ref().is_some_and(ControlPlane::is_active);
        self.members.iter().find(|(_, member)| is_active(member)).map(|(id, _)| *id)
    }

    fn is_every_broker_unfenced(&self) -> bool {
        let is_broker = |id: &i32| !(self.setup)(*id).advertised_listeners.is_empty();
        let ids: Vec<_> = self.members.keys().filter(|id| is_broker(id)).map(|id| BrokerId(*id)).collect();
        self.members.values().all(|member| {
            let unfenced = member.node.image().cluster.unfenced_brokers().map(|broker| broker.id);
            member.is_ready && unfenced.collect::<Vec<_>>() == ids
        })
    }

    /// A client's request through one node, and its response.
    fn call<R: Request>(&mut self, through: i32, request: &R, version: i16) -> R::Response {
        self.call_by(through, "PLAINTEXT", request, version)
    }

    fn call_by<R: Request>(
        &mut self,
        through: i32,
        listener: &str,
        request: &R,
        version: i16,
    ) -> R::Response {
        let id = self.request_id();
        let body = Bytes::from(request.to_vec(version));
        self.tell(through, node_request(id, (R::API_KEY, version), listener, body));
        self.run_until("the response", |cluster| cluster.responses.contains_key(&id.sequence));
        let frame = self.responses.remove(&id.sequence).unwrap().expect("the connection stays open");
        let mut reader = Reader::new(&frame[4..]);
        ottla_protocol::frame::decode_response_head(&mut reader, R::API_KEY, version).unwrap();
        R::Response::decode(&mut reader, version).unwrap()
    }

    fn create_topic(&mut self, through: i32, name: &str) {
        let mut request = create_topics(&[(name, 3)]);
        request.topics[0].replication_factor = 3;
        let response = self.call(through, &request, 7);
        assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
    }

    fn knows_topics(&self, names: &[&str]) -> bool {
        self.members.values().all(|member| topic_names(member.node.image()) == names)
    }
}

fn node_request(
    id: RequestId,
    (api_key, api_version): (ApiKey, i16),
    listener: &str,
    body: Bytes,
) -> NodeInput {
    let context = RequestContext {
        api_key,
        api_version,
        correlation_id: 99,
        client_id: None,
        client_address: [127, 0, 0, 1].into(),
        listener: listener.into(),
    };
    NodeInput::FromShard(NodeMessage::Request(NodeRequest {
        shard: ShardId(0),
        request: id,
        context,
        body,
        envelope: None,
    }))
}

/// Until the fault is lifted.
fn no_room() -> Fault {
    Fault { operation: Some(Operation::Write), after: 0, count: u64::MAX, kind: FaultKind::Full { torn: 0 } }
}

fn three() -> Cluster {
    let mut cluster = Cluster::start(&[1, 2, 3], combined);
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    cluster
}

#[test]
fn three_nodes_make_a_cluster_in_which_each_answers_for_all() {
    let mut cluster = three();
    for (through, name) in [(1, "a"), (2, "b"), (3, "c")] {
        cluster.create_topic(through, name);
    }
    cluster.run_until("everybody knows", |cluster| cluster.knows_topics(&["a", "b", "c"]));
}

/// Source: Kafka `KafkaRaftServer.startup`, which starts the controller first.
#[test]
fn the_only_controller_serves_other_brokers_while_it_opens_its_own_logs() {
    let mut cluster = Cluster::start(&[1, 2], |id| {
        let roles = if id == 1 { "broker,controller" } else { "broker" };
        member_setup(id, roles, "controller.quorum.voters=1@localhost:2001\n")
    });
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    cluster.kill(1, None);
    cluster.opening = Duration::from_secs(20);
    cluster.boot(1);
    let response = cluster.call(2, &create_topics(&[("orders", 1)]), 7);
    assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
    assert!(!cluster.members[&1].is_ready);
    let is_fenced = |cluster: &Cluster| {
        cluster.members[&1].node.image().cluster.broker(BrokerId(2)).is_none_or(|broker| broker.fenced)
    };
    cluster.run_until("it serves", |cluster| cluster.is_every_broker_unfenced() || is_fenced(cluster));
    assert!(!is_fenced(&cluster), "broker 2 lives");
}

#[test]
fn a_cordoned_directory_is_so_after_a_restart() {
    let mut cluster = Cluster::start(&[1, 2, 3], |id| {
        let cordoned = if id == 1 { "cordoned.log.dirs=*\n" } else { "" };
        member_setup(id, "broker,controller", &format!("{STATIC_VOTERS}{cordoned}"))
    });
    let is_cordoned = |cluster: &Cluster| {
        let image = cluster.members[&2].node.image();
        cluster.is_every_broker_unfenced()
            && image.cluster.broker(BrokerId(1)).is_some_and(|broker| !broker.has_uncordoned_dir())
    };
    cluster.run_until("it is cordoned", is_cordoned);
    cluster.kill(1, None);
    cluster.boot(1);
    cluster.run_until("it is cordoned again", is_cordoned);
}

/// Found by compat/quorum/run: each called itself the active one, and Kafka's tools did not find the way from a follower to the leader.
#[test]
fn every_controller_says_which_one_is_active() {
    let mut cluster = three();
    let leader = cluster.leader().unwrap();
    for through in 1..=3 {
        let request = DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
        let response = cluster.call_by(through, "CONTROLLER", &request, 1);
        let ids: Vec<i32> = response.brokers.iter().map(|controller| controller.broker_id).collect();
        assert_eq!((response.controller_id, ids), (leader, vec![1, 2, 3]), "through {through}");
    }
}

#[test]
fn when_the_active_controller_is_killed_another_one_decides_within_a_second() {
    let mut cluster = three();
    cluster.create_topic(1, "before");
    let killed = cluster.leader().unwrap();
    cluster.kill(killed, None);
    let gap = cluster.run_until("another leader", |cluster| cluster.leader().is_some());
    assert!(gap < Duration::from_secs(1), "{gap:?}");
    cluster.boot(killed);
    cluster.run_until("it is back", Cluster::is_every_broker_unfenced);
    cluster.create_topic(killed, "later");
    cluster.run_until("everybody knows", |cluster| cluster.knows_topics(&["before", "later"]));
}

#[test]
fn an_active_controller_that_falls_silent_is_fenced_within_its_session_like_any_broker() {
    let mut cluster = three();
    let silent = cluster.leader().unwrap();
    cluster.members.remove(&silent);
    cluster.silent = Some(silent);
    let took = cluster.run_until("it is fenced", Cluster::is_every_broker_unfenced);
    // A moment for the fence to be committed.
    assert!((8000..9050).contains(&took.as_millis()), "{took:?}");
}

/// Found by `compat/cluster/faults`: with short sessions all brokers were fenced while their heartbeats waited for the silent one.
#[test]
fn an_active_controller_that_falls_silent_costs_no_other_broker_its_session() {
    let mut cluster = Cluster::start(&[1, 2, 3], |id| {
        let periods = "broker.session.timeout.ms=2000\nbroker.heartbeat.interval.ms=500\n";
        member_setup(id, "broker,controller", &format!("{STATIC_VOTERS}{periods}"))
    });
    cluster.run_until("all serve", |cluster| cluster.members.values().all(|member| member.is_ready));
    let silent = cluster.leader().unwrap();
    cluster.members.remove(&silent);
    cluster.silent = Some(silent);
    let end = cluster.now.mono + Duration::from_secs(10);
    cluster.run_until("time passes", |cluster| {
        for (id, member) in &cluster.members {
            assert!(!member.node.image().cluster.broker(BrokerId(*id)).unwrap().fenced, "broker {id}");
        }
        cluster.now.mono >= end
    });
}

/// Seeds 300718 and 301891 of three leisurely nodes: it named an epoch that was not its last, and was struck from those who may lead.
#[test]
fn a_broker_that_is_killed_while_it_registers_goes_on_with_that_registration() {
    for (survival, goes_on) in [(Survival::Everything, true), (Survival::Nothing, false)] {
        let mut cluster = three();
        let leader = cluster.leader().unwrap();
        let id = leader % 3 + 1;
        let epoch = |cluster: &Cluster| {
            cluster.members[&leader].node.image().cluster.broker(BrokerId(id)).unwrap().epoch
        };
        let served = epoch(&cluster);
        cluster.kill(id, Some(Survival::Everything));
        cluster.boot(id);
        cluster.run_until("who has served gets a new epoch", |cluster| epoch(cluster) != served);
        let unused = epoch(&cluster);
        cluster.kill(id, Some(survival));
        cluster.boot(id);
        cluster.run_until("it is back", Cluster::is_every_broker_unfenced);
        assert_eq!(epoch(&cluster) == unused, goes_on, "{survival:?}");
    }
}

/// Seed 61 of three nodes.
#[test]
fn a_new_active_controller_decides_what_it_has_asked_the_former_one_and_answers_nobody() {
    let mut cluster = three();
    cluster.create_topic(1, "kept");
    let topic_id = cluster.members[&1].node.image().topics.by_name("kept").unwrap().id;
    let killed = cluster.leader().unwrap();
    cluster.kill(killed, None);
    let others: Vec<i32> = cluster.members.keys().copied().collect();
    for id in others {
        let replica = (PartitionId { topic_id, partition: 0 }, DirectoryId::LOST);
        cluster.tell(id, NodeInput::FromShard(NodeMessage::ReplicasPlaced { replicas: vec![replica] }));
    }
    cluster.run_until("another leader", |cluster| cluster.leader().is_some());
    cluster.create_topic(cluster.leader().unwrap(), "later");
}

/// Seed 42 of three nodes.
#[test]
fn an_active_controller_whose_shards_take_long_to_stop_is_not_woken_for_nothing() {
    let mut cluster = three();
    let leader = cluster.leader().unwrap();
    cluster.tell(leader, NodeInput::Stop);
    cluster.run_until("it stops", |cluster| cluster.members[&leader].node.phase == Phase::StoppingShards);
    // Another broker may be dead: that is looked into.
    cluster.tell(leader, NodeInput::FromShard(NodeMessage::HeartbeatsEnded { connection: ConnectionId(9) }));
    let (until, steps) = (cluster.now.mono + Duration::from_secs(15), std::cell::Cell::new(0));
    cluster.run_until("time passes", |cluster| {
        steps.set(steps.get() + 1);
        cluster.now.mono >= until || steps.get() > 100_000
    });
    assert!(cluster.now.mono >= until, "a deadline that is due does not pass");
}

#[test]
fn a_client_is_not_told_that_the_controller_has_changed() {
    for through_leader in [true, false] {
        let mut cluster = three();
        let leader = cluster.leader().unwrap();
        let through = if through_leader { leader } else { leader % 3 + 1 };
        let (id, body) = (cluster.request_id(), create_topics(&[("a", 1)]).to_vec(7));
        cluster.tell(through, node_request(id, (ApiKey::CreateTopics, 7), "PLAINTEXT", body.into()));
        if !through_leader {
            cluster
                .run_until("the leader decides", |cluster| !cluster.members[&leader].node.waiting.is_empty());
        }
        // It has decided, and loses office before anybody has the record.
        let now = cluster.now;
        let node = &mut cluster.members.get_mut(&leader).unwrap().node;
        let control = node.control.as_mut().unwrap();
        control.quorum.discard_pending(now);
        cluster.tell(leader, NodeInput::Tick);
        cluster.run_until("the response", |cluster| cluster.responses.contains_key(&id.sequence));
        let frame = cluster.responses.remove(&id.sequence).unwrap().expect("the connection stays open");
        let mut reader = Reader::new(&frame[4..]);
        ottla_protocol::frame::decode_response_head(&mut reader, ApiKey::CreateTopics, 7).unwrap();
        let response = <CreateTopicsRequest as Request>::Response::decode(&mut reader, 7).unwrap();
        let code = ErrorCode(response.topics[0].error_code);
        assert!(matches!(code, ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS), "{code}");
    }
}

#[test]
fn an_active_controller_whose_disk_is_full_gives_way_and_comes_back_when_there_is_room() {
    let mut cluster = three();
    let full = cluster.leader().unwrap();
    let other = full % 3 + 1;
    cluster.disks[&full].inject(no_room());
    let response = cluster.call(other, &create_topics(&[("refused", 1)]), 7);
    assert_ne!(response.topics[0].error_code, 0, "nobody could write it down");
    let gap =
        cluster.run_until("another leader", |cluster| cluster.leader().is_some_and(|leader| leader != full));
    assert!(gap < Duration::from_secs(1), "{gap:?}");
    let response = cluster.call(other, &create_topics(&[("later", 1)]), 7);
    assert_eq!(response.topics[0].error_code, 0);
    // The brokers' sessions end at the others only.
    cluster.run_until("it is fenced", |cluster| {
        let image = cluster.members[&other].node.image();
        image.cluster.broker(BrokerId(full)).is_some_and(|broker| broker.fenced)
    });
    cluster.disks[&full].lift_faults();
    cluster.run_until("it is back", |cluster| {
        cluster.is_every_broker_unfenced() && cluster.knows_topics(&["later"])
    });
}

#[test]
fn nodes_whose_disks_are_all_full_live_on_and_decide_again_when_there_is_room() {
    let mut cluster = three();
    for disk in cluster.disks.values() {
        disk.inject(no_room());
    }
    let response = cluster.call(1, &create_topics(&[("refused", 1)]), 7);
    assert_ne!(response.topics[0].error_code, 0, "nobody could write it down");
    let (until, steps) = (cluster.now.mono + Duration::from_secs(25), std::cell::Cell::new(0));
    cluster.run_until("time passes", |cluster| {
        steps.set(steps.get() + 1);
        cluster.now.mono >= until
    });
    assert!(steps.get() < 10_000, "{} steps in 25 seconds in which nothing can be done", steps.get());
    cluster.disks.values().for_each(|disk| _ = disk.lift_faults());
    cluster.run_until("all are well again", |cluster| {
        cluster.leader().is_some() && cluster.is_every_broker_unfenced()
    });
    cluster.create_topic(1, "later");
}

#[test]
fn whatever_the_first_thing_is_that_finds_no_room_no_node_ends() {
    for after in 0..25 {
        let mut cluster = three();
        for disk in cluster.disks.values() {
            disk.inject(Fault { after, ..no_room() });
        }
        // While nobody can decide, a request waits: longer than this test does.
        for name in ["a", "b", "c"] {
            let (id, body) = (cluster.request_id(), create_topics(&[(name, 1)]).to_vec(7));
            cluster.tell(1, node_request(id, (ApiKey::CreateTopics, 7), "PLAINTEXT", body.into()));
        }
        let until = cluster.now.mono + Duration::from_secs(5);
        cluster.run_until("time passes", |cluster| cluster.now.mono >= until);
        cluster.disks.values().for_each(|disk| _ = disk.lift_faults());
        cluster.run_until("all are well again", |cluster| {
            cluster.leader().is_some() && cluster.is_every_broker_unfenced()
        });
        cluster.create_topic(1, "later");
    }
}

#[test]
fn what_was_acknowledged_survives_a_power_cut_of_all_nodes() {
    let mut cluster = three();
    cluster.create_topic(2, "kept");
    for id in 1..=3 {
        cluster.kill(id, Some(Survival::Nothing));
    }
    for id in 1..=3 {
        cluster.boot(id);
    }
    cluster.run_until("all are back", Cluster::is_every_broker_unfenced);
    assert!(cluster.knows_topics(&["kept"]));
}

#[test]
fn an_active_controller_that_wakes_up_too_late_decides_nothing() {
    let mut cluster = three();
    let paused = cluster.leader().unwrap();
    // Longer than any session, and than the quorum waits for its leader.
    cluster.now.mono = cluster.now.mono + Duration::from_secs(20);
    cluster.tell(paused, NodeInput::Tick);
    assert_eq!(cluster.leader(), None);
    cluster.run_until("all are well again", |cluster| {
        cluster.leader().is_some() && cluster.is_every_broker_unfenced()
    });
}

/// Seed 24110 of three leisurely nodes.
#[test]
fn an_active_controller_that_stops_decides_nothing_more() {
    let mut cluster = three();
    let leader = cluster.leader().unwrap();
    cluster.tell(leader, NodeInput::Stop);
    cluster.run_until("it is quiet", |cluster| {
        let node = &cluster.members[&leader].node;
        node.phase == Phase::StoppingShards && node.jobs == 0 && node.waiting.is_empty()
    });
    let now = cluster.now;
    let broker = BrokerId(leader % 3 + 1);
    let broker_epoch = cluster.members[&leader].node.image().cluster.broker(broker).unwrap().epoch.0;
    let request =
        BrokerHeartbeatRequest { broker_id: broker.0, broker_epoch, want_fence: true, ..Default::default() };
    let id = cluster.request_id();
    let heartbeat =
        node_request(id, (ApiKey::BrokerHeartbeat, 1), "CONTROLLER", Bytes::from(request.to_vec(1)));
    // It leaves office with the first, and the second comes in the same round.
    let node = &mut cluster.members.get_mut(&leader).unwrap().node;
    node.handle(NodeInput::FromShard(NodeMessage::ShardStopped { shard: ShardId(0), is_clean: true }), now);
    assert!(matches!(node.phase, Phase::LeavingOffice(_)));
    node.handle(heartbeat, now);
    cluster.drain(leader);
    assert_ne!(cluster.leader(), Some(leader));
}

#[test]
fn broker_without_controlled_shutdown_stops_its_shards_at_once() {
    let mut cluster = Cluster::start(&[1, 2, 3], |id| {
        let enable = format!("controlled.shutdown.enable={}\n", id == 1);
        member_setup(id, "broker,controller", &format!("{STATIC_VOTERS}{enable}"))
    });
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    cluster.tell(1, NodeInput::Stop);
    cluster.tell(2, NodeInput::Stop);
    assert!(matches!(cluster.members[&1].node.phase, Phase::Departing(_)));
    assert_eq!(cluster.members[&2].node.phase, Phase::StoppingShards);
}

#[test]
fn requests_to_controllers_have_the_configured_timeouts() {
    let mut cluster = Cluster::start(&[1, 2], |id| {
        let keys = "controller.quorum.voters=1@localhost:2001\ncontroller.socket.timeout.ms=1234\n\
                    controller.quorum.request.timeout.ms=2345\n";
        member_setup(id, if id == 1 { "controller" } else { "broker" }, keys)
    });
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    let (id, body) = (cluster.request_id(), create_topics(&[("a", 1)]).to_vec(7));
    cluster.tell(2, node_request(id, (ApiKey::CreateTopics, 7), "PLAINTEXT", body.into()));
    let timeouts = std::cell::RefCell::new(BTreeMap::new());
    cluster.run_until("each channel is used", |cluster| {
        for event in cluster.events.values() {
            if let Event::Ask(2, _, request) = event {
                timeouts.borrow_mut().insert(request.channel, request.timeout.as_millis());
            }
        }
        timeouts.borrow().len() == 3
    });
    let expected =
        [(PeerChannel::Quorum, 2345), (PeerChannel::Lifecycle, 1234), (PeerChannel::Forwarding, 1234)];
    assert_eq!(timeouts.into_inner(), expected.into());
}

/// The controller knows neither the broker's static configuration nor, if it is Kafka's, what Ottla supports.
#[test]
fn a_broker_validates_its_configs_before_it_forwards_them() {
    use super::configs::{incremental, legacy};
    let mut cluster = three();
    let broker = cluster.leader().unwrap() % 3 + 1;
    let name = broker.to_string();
    for (key, value, code) in [
        ("principal.builder.class", "a.Builder", 40),
        ("cordoned.log.dirs", "/elsewhere", 42),
        ("log.retention.ms", "0", 42),
        ("log.retention.ms", "5", 0),
    ] {
        let response = cluster.call(broker, &incremental(&name, key, value), 1);
        assert_eq!(response.responses[0].error_code, code, "{key}={value}");
        let response = cluster.call(broker, &legacy(&name, key, value), 2);
        assert_eq!(response.responses[0].error_code, code, "{key}={value}");
    }
    let mut mixed = incremental("", "log.retention.ms", "7");
    mixed.resources.extend(incremental(&name, "log.roll.ms", "0").resources);
    let response = cluster.call(broker, &mixed, 1);
    assert!(response.responses.iter().all(|it| it.error_code == 42), "{response:?}");
}
