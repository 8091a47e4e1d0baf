//! What every simulated client does: connections, topics and their leaders, coordinators, and trying again.

use std::collections::BTreeMap;
use std::future::Future;
use std::marker::PhantomData;
use std::rc::Rc;

use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame;
use ottla_protocol::message::{Message, Request};
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::types::Uuid;
use ottla_protocol::wire::{Reader, Writer};

use crate::history::Scene;
use crate::kernel::{MS, SECOND, Sim};
use crate::network::{Frame, LinkId, Lost, Pending};

/// How long a client waits for an answer.
pub const TIMEOUT: u64 = 6 * SECOND;

/// Whom a coordinator coordinates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Coordinated {
    /// The members and offsets of a group.
    Group = 0,
    /// The transactions of a producer.
    Transaction = 1,
}

/// What a client knows of a topic.
#[derive(Clone, Debug)]
pub struct Topic {
    /// Its id.
    pub id: Uuid,
    /// Leaders by partition; -1 for none.
    pub leaders: Vec<i32>,
}

/// One client program.
pub struct Client {
    /// The world.
    pub sim: Sim,
    /// Its name.
    pub name: String,
    links: BTreeMap<usize, LinkId>,
    topics: BTreeMap<String, Topic>,
    /// The newest epoch of each partition that this client has heard of, and its leader: a node that is cut off knows an older one.
    /// Source: Kafka `Metadata.lastSeenLeaderEpochs`.
    leaders: BTreeMap<(Uuid, i32), (i32, i32)>,
    coordinators: BTreeMap<(Coordinated, String), usize>,
    next_correlation_id: i32,
}

/// An answer that will be of one kind.
pub struct Answer<R: Request> {
    pending: Pending,
    version: i16,
    request: PhantomData<R>,
}

impl<R: Request> Answer<R> {
    /// Waits for it.
    pub async fn get(self) -> Result<R::Response, Lost> {
        let bytes = self.pending.await?;
        let mut reader = Reader::new(&bytes[4..]);
        let decoded = frame::decode_response_head(&mut reader, R::API_KEY, self.version)
            .and_then(|_| <R::Response as Message>::decode(&mut reader, self.version));
        let response = decoded.unwrap_or_else(|error| panic!("a response to {}: {error}", R::NAME));
        assert!(reader.finish().is_ok(), "bytes behind a response to {}", R::NAME);
        Ok(response)
    }
}

impl Client {
    /// A client that has not connected yet.
    #[must_use]
    pub fn new(scene: &Scene, name: impl Into<String>) -> Self {
        Self {
            sim: Rc::clone(&scene.sim),
            name: name.into(),
            links: BTreeMap::new(),
            topics: BTreeMap::new(),
            leaders: BTreeMap::new(),
            coordinators: BTreeMap::new(),
            next_correlation_id: 0,
        }
    }

    /// Sends a request in the newest version.
    pub fn send<R: Request>(&mut self, machine: usize, request: &R, timeout: u64) -> Answer<R> {
        let version = R::API_KEY.max_stable_version();
        let link = self.link(machine);
        self.next_correlation_id += 1;
        let correlation_id = self.next_correlation_id;
        let mut writer = Writer::new();
        let start = frame::begin_request(&mut writer, R::API_KEY, version, correlation_id, Some(&self.name));
        request.encode(&mut writer, version);
        frame::end_frame(&mut writer, start, 0).unwrap_or_else(|error| panic!("{error}"));
        let frame = Frame {
            api: R::API_KEY,
            bytes: writer.into_vec().split_off(4),
            must_be_timely: must_be_timely(R::API_KEY),
        };
        let pending = self.sim.send(link, correlation_id, frame, timeout);
        Answer { pending, version, request: PhantomData }
    }

    fn link(&mut self, machine: usize) -> LinkId {
        let known = self.links.get(&machine).copied().filter(|link| self.sim.is_open(*link));
        let link = known.unwrap_or_else(|| self.sim.connect(machine));
        self.links.insert(machine, link);
        link
    }

    /// Closes the connection to a node: what was sent may still arrive.
    pub fn disconnect(&mut self, machine: usize) {
        if let Some(link) = self.links.remove(&machine) {
            self.sim.close(link);
        }
    }

    /// Closes all connections.
    pub fn disconnect_all(&mut self) {
        let machines: Vec<usize> = self.links.keys().copied().collect();
        machines.into_iter().for_each(|machine| self.disconnect(machine));
    }

    /// Asks a node, and hangs up if it does not answer in time.
    pub async fn ask<R: Request>(&mut self, machine: usize, request: &R) -> Result<R::Response, Lost> {
        self.ask_for(machine, request, TIMEOUT).await
    }

    /// Asks a node, and waits for so long.
    pub async fn ask_for<R: Request>(
        &mut self,
        machine: usize,
        request: &R,
        timeout: u64,
    ) -> Result<R::Response, Lost> {
        let answer = self.send(machine, request, timeout).get().await;
        if let Err(lost) = &answer {
            let name = &self.name;
            self.sim.say(|| format!("{name}: {} to node {}: {lost}", R::NAME, machine + 1));
            self.disconnect(machine);
        }
        answer
    }

    /// A moment before something is tried again.
    pub fn pause(&self) -> impl Future<Output = ()> + use<> {
        self.sim.doze(50 * MS, 300 * MS)
    }

    /// Any node.
    #[must_use]
    pub fn any_node(&self) -> usize {
        let members = &self.sim.network.borrow().members;
        members[self.sim.index(members.len())]
    }

    /// Forgets who leads, who coordinates.
    pub fn refresh(&mut self) {
        self.topics.clear();
        self.coordinators.clear();
    }

    /// One look at the topic. `None` if there is none, or nobody answers.
    pub async fn look(&mut self, name: &str) -> Option<Topic> {
        let topic = MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() };
        let request = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
        let node = self.any_node();
        let response = self.ask(node, &request).await.ok()?;
        let topic = response.topics.into_iter().next().filter(|topic| topic.error_code == 0)?;
        let mut leaders = vec![-1; topic.partitions.len()];
        for partition in topic.partitions {
            let heard = (partition.leader_epoch, partition.leader_id);
            let newest = self.leaders.entry((topic.topic_id, partition.partition_index)).or_insert(heard);
            if heard.0 >= newest.0 {
                *newest = heard;
            }
            if let Some(leader) = leaders.get_mut(partition.partition_index as usize) {
                *leader = newest.1;
            }
        }
        Some(Topic { id: topic.topic_id, leaders })
    }

    /// A topic that exists, or will soon.
    pub async fn topic(&mut self, name: &str) -> Topic {
        loop {
            if let Some(topic) = self.topics.get(name) {
                return topic.clone();
            }
            match self.look(name).await {
                Some(topic) => drop(self.topics.insert(name.to_owned(), topic)),
                None => self.pause().await,
            }
        }
    }

    /// The topic's id, and the node that leads the partition.
    pub async fn leader(&mut self, name: &str, partition: i32) -> (Uuid, usize) {
        loop {
            let topic = self.topic(name).await;
            let leader = topic.leaders.get(partition as usize).copied().unwrap_or(-1);
            if let Ok(leader) = usize::try_from(leader - 1) {
                return (topic.id, leader);
            }
            self.topics.remove(name);
            self.pause().await;
        }
    }

    /// The newest epoch of a partition that this client has heard of; -1 if it has heard of none.
    #[must_use]
    pub fn leader_epoch(&self, topic_id: Uuid, partition: i32) -> i32 {
        self.leaders.get(&(topic_id, partition)).map_or(-1, |(epoch, _)| *epoch)
    }

    /// Takes note that a partition has had a leader in this epoch: no former one is asked any more.
    /// Source: KIP-320; Kafka `Metadata.updateLastSeenEpochIfNewer`.
    pub fn heard_of(&mut self, topic_id: Uuid, partition: i32, leader_epoch: i32) {
        let newest = self.leaders.entry((topic_id, partition)).or_insert((-1, -1));
        if leader_epoch > newest.0 {
            *newest = (leader_epoch, -1);
            self.topics.clear();
        }
    }

    /// The node that coordinates a group or a producer.
    pub async fn coordinator(&mut self, of: Coordinated, key: &str) -> usize {
        loop {
            if let Some(node) = self.coordinators.get(&(of, key.to_owned())) {
                return *node;
            }
            let request = FindCoordinatorRequest {
                key_type: of as i8,
                coordinator_keys: vec![key.to_owned()],
                ..Default::default()
            };
            let node = self.any_node();
            let found =
                self.ask(node, &request).await.ok().and_then(|found| found.coordinators.into_iter().next());
            match found.filter(|found| found.error_code == 0) {
                Some(found) => {
                    let node = usize::try_from(found.node_id - 1).unwrap_or(0);
                    self.coordinators.insert((of, key.to_owned()), node);
                }
                None => self.pause().await,
            }
        }
    }

    /// Asks a coordinator once. The error code that `code` finds in the answer makes this client look for another one.
    pub async fn ask_coordinator<R: Request>(
        &mut self,
        of: Coordinated,
        key: &str,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<(R::Response, ErrorCode), Lost> {
        let node = self.coordinator(of, key).await;
        let answer = self.ask(node, request).await;
        let is_gone = answer.as_ref().map_or(true, |answer| {
            matches!(
                ErrorCode(code(answer)),
                ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_NOT_AVAILABLE
            )
        });
        if is_gone {
            self.coordinators.clear();
        }
        answer.map(|answer| {
            let code = ErrorCode(code(&answer));
            (answer, code)
        })
    }
}

/// Requests that change something and that nothing in the protocol tells from newer ones: a proxy that delivers them late breaks
/// Apache Kafka, too. All others may arrive whenever they like.
const fn must_be_timely(api: ApiKey) -> bool {
    !matches!(
        api,
        ApiKey::Produce
            | ApiKey::Fetch
            | ApiKey::Metadata
            | ApiKey::FindCoordinator
            | ApiKey::InitProducerId
            | ApiKey::EndTxn
            | ApiKey::TxnOffsetCommit
            | ApiKey::OffsetFetch
            | ApiKey::ListOffsets
    )
}
