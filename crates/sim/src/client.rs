//! The base of every simulated client: connections, metadata cache, coordinator lookup and retries.

use std::collections::BTreeMap;
use std::future::Future;
use std::marker::PhantomData;
use std::rc::Rc;
use std::sync::Arc;

use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame;
use ottla_protocol::message::{Message, Request};
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::types::Uuid;
use ottla_protocol::wire::{Reader, Writer};

use crate::history::ClientContext;
use crate::kernel::{MS, SECOND, Sim};
use crate::network::{Frame, LinkId, Pending, RequestError, WORKLOAD_USER};

/// Default request timeout, in nanoseconds.
pub const TIMEOUT: u64 = 6 * SECOND;

/// The `KeyType` of a FindCoordinator request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CoordinatorType {
    /// Group coordinator.
    Group = 0,
    /// Transaction coordinator.
    Transaction = 1,
}

/// Cached metadata of a topic.
#[derive(Clone, Debug)]
pub struct Topic {
    /// The topic id, which changes if the topic is deleted and created again.
    pub id: Uuid,
    /// Leader id of each partition; -1 for none.
    pub leaders: Vec<i32>,
}

/// A simulated Kafka client.
pub struct Client {
    /// The simulation kernel.
    pub sim: Sim,
    /// The handle of the history, for the checks that apply to every client.
    pub context: ClientContext,
    /// The client id, which is sent in every request and names the client in the trace.
    pub name: String,
    user: Arc<str>,
    links: BTreeMap<usize, LinkId>,
    topics: BTreeMap<String, Topic>,
    /// Highest leader epoch seen for each partition, and its leader. An isolated node can report an older
    /// one.
    /// Source: Kafka `Metadata.lastSeenLeaderEpochs`.
    leaders: BTreeMap<(Uuid, i32), (i32, i32)>,
    coordinators: BTreeMap<(CoordinatorType, String), usize>,
    next_correlation_id: i32,
}

/// The pending response to a request of type `R`.
pub struct PendingResponse<R: Request> {
    pending: Pending,
    version: i16,
    request: PhantomData<R>,
}

impl<R: Request> PendingResponse<R> {
    /// Waits for the response and decodes it. Errors: the request timed out or the connection closed.
    pub async fn get(self) -> Result<R::Response, RequestError> {
        let bytes = self.pending.await?;

        // The first four bytes are the length prefix.
        let mut reader = Reader::new(&bytes[4..]);
        let decoded = frame::decode_response_head(&mut reader, R::API_KEY, self.version)
            .and_then(|_| <R::Response as Message>::decode(&mut reader, self.version));
        let response = decoded.unwrap_or_else(|error| panic!("a response to {}: {error}", R::NAME));
        assert!(reader.finish().is_ok(), "trailing bytes after a response to {}", R::NAME);

        Ok(response)
    }
}

impl Client {
    /// Creates a client of the workload without connections.
    #[must_use]
    pub fn new(context: &ClientContext, name: impl Into<String>) -> Self {
        Self::with_user(context, name, WORKLOAD_USER)
    }

    /// Creates a client that authenticates as `user` in a run with an authorizer.
    #[must_use]
    pub fn with_user(context: &ClientContext, name: impl Into<String>, user: &str) -> Self {
        Self {
            sim: Rc::clone(&context.sim),
            context: context.clone(),
            name: name.into(),
            user: user.into(),
            links: BTreeMap::new(),
            topics: BTreeMap::new(),
            leaders: BTreeMap::new(),
            coordinators: BTreeMap::new(),
            next_correlation_id: 0,
        }
    }

    /// Sends a request in the newest stable version. `timeout` is in nanoseconds.
    pub fn send<R: Request>(&mut self, machine: usize, request: &R, timeout: u64) -> PendingResponse<R> {
        self.send_version(machine, request, R::API_KEY.max_stable_version(), timeout)
    }

    /// Like [`Self::send`], in the given version.
    pub fn send_version<R: Request>(
        &mut self,
        machine: usize,
        request: &R,
        version: i16,
        timeout: u64,
    ) -> PendingResponse<R> {
        let link = self.link(machine);
        self.next_correlation_id += 1;
        let correlation_id = self.next_correlation_id;

        let mut writer = Writer::new();
        let start = frame::begin_request(&mut writer, R::API_KEY, version, correlation_id, Some(&self.name));
        request.encode(&mut writer, version);
        frame::end_frame(&mut writer, start, 0).unwrap_or_else(|error| panic!("{error}"));

        // A simulated request has no length prefix, so the first four bytes are dropped.
        let frame = Frame {
            api: R::API_KEY,
            bytes: writer.into_vec().split_off(4),
            must_be_timely: must_be_timely(R::API_KEY),
        };

        let pending = self.sim.send(link, correlation_id, frame, timeout);
        PendingResponse { pending, version, request: PhantomData }
    }

    fn link(&mut self, machine: usize) -> LinkId {
        let known = self.links.get(&machine).copied().filter(|link| self.sim.is_open(*link));
        let link = known.unwrap_or_else(|| self.sim.connect(machine, Arc::clone(&self.user)));
        self.links.insert(machine, link);
        link
    }

    /// Returns `true` if the node has closed this client's connection.
    #[must_use]
    pub fn was_disconnected(&self, machine: usize) -> bool {
        self.links.get(&machine).is_some_and(|link| !self.sim.is_open(*link))
    }

    /// Closes the connection to a node. Requests already sent may still arrive.
    pub fn disconnect(&mut self, machine: usize) {
        if let Some(link) = self.links.remove(&machine) {
            self.sim.close(link);
        }
    }

    /// Closes all connections.
    pub fn disconnect_all(&mut self) {
        let machines: Vec<usize> = self.links.keys().copied().collect();
        for machine in machines {
            self.disconnect(machine);
        }
    }

    /// Sends a request and waits for its response for at most [`TIMEOUT`]. Disconnects on failure.
    pub async fn call<R: Request>(
        &mut self,
        machine: usize,
        request: &R,
    ) -> Result<R::Response, RequestError> {
        self.call_with_timeout(machine, request, TIMEOUT).await
    }

    /// Like [`Self::call`], with a timeout in nanoseconds.
    pub async fn call_with_timeout<R: Request>(
        &mut self,
        machine: usize,
        request: &R,
        timeout: u64,
    ) -> Result<R::Response, RequestError> {
        let result = self.send(machine, request, timeout).get().await;
        if let Err(lost) = &result {
            let name = &self.name;
            self.sim.log(|| format!("{name}: {} to node {}: {lost}", R::NAME, machine + 1));
            self.disconnect(machine);
        }
        result
    }

    /// Waits for a random retry backoff.
    pub fn backoff(&self) -> impl Future<Output = ()> + use<> {
        self.sim.think(50 * MS, 300 * MS)
    }

    /// Returns a random node.
    #[must_use]
    pub fn any_node(&self) -> usize {
        let members = &self.sim.network.borrow().members;
        members[self.sim.index(members.len())]
    }

    /// Clears the cached leaders and coordinators.
    pub fn refresh(&mut self) {
        self.topics.clear();
        self.coordinators.clear();
    }

    /// Fetches a topic's metadata once. Returns `None` if the topic does not exist or the request fails.
    pub async fn fetch_metadata(&mut self, name: &str) -> Option<Topic> {
        let topic = MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() };
        let request = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
        let node = self.any_node();
        let response = self.call(node, &request).await.ok()?;
        let topic = response.topics.into_iter().next().filter(|topic| topic.error_code == 0)?;

        let mut leaders = vec![-1; topic.partitions.len()];
        for partition in topic.partitions {
            // An isolated node may report a former leader, so the leader of the highest epoch wins.
            let reported = (partition.leader_epoch, partition.leader_id);
            let newest = self.leaders.entry((topic.topic_id, partition.partition_index)).or_insert(reported);
            if reported.0 >= newest.0 {
                *newest = reported;
            }
            if let Some(leader) = leaders.get_mut(partition.partition_index as usize) {
                *leader = newest.1;
            }
        }

        Some(Topic { id: topic.topic_id, leaders })
    }

    /// Returns a topic's metadata, retrying until the topic exists.
    pub async fn topic(&mut self, name: &str) -> Topic {
        loop {
            if let Some(topic) = self.topics.get(name) {
                return topic.clone();
            }

            match self.fetch_metadata(name).await {
                Some(topic) => drop(self.topics.insert(name.to_owned(), topic)),
                None => self.backoff().await,
            }
        }
    }

    /// Returns the topic id and the partition's leader, retrying until there is one.
    pub async fn leader(&mut self, name: &str, partition: i32) -> (Uuid, usize) {
        loop {
            let topic = self.topic(name).await;
            let leader = topic.leaders.get(partition as usize).copied().unwrap_or(-1);

            // The node with id `n` runs on machine `n - 1`. The conversion fails for -1, which means no
            // leader.
            if let Ok(leader) = usize::try_from(leader - 1) {
                return (topic.id, leader);
            }

            self.topics.remove(name);
            self.backoff().await;
        }
    }

    /// Returns the highest leader epoch seen for a partition, or -1.
    #[must_use]
    pub fn leader_epoch(&self, topic_id: Uuid, partition: i32) -> i32 {
        self.leaders.get(&(topic_id, partition)).map_or(-1, |(epoch, _)| *epoch)
    }

    /// Records a leader epoch of a partition, so that the client ignores leaders of older epochs.
    /// Source: KIP-320; Kafka `Metadata.updateLastSeenEpochIfNewer`.
    pub fn update_leader_epoch(&mut self, topic_id: Uuid, partition: i32, leader_epoch: i32) {
        let newest = self.leaders.entry((topic_id, partition)).or_insert((-1, -1));
        if leader_epoch > newest.0 {
            *newest = (leader_epoch, -1);
            self.topics.clear();
        }
    }

    /// Returns the coordinator of a group or transactional id, retrying until there is one.
    pub async fn coordinator(&mut self, of: CoordinatorType, key: &str) -> usize {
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
                self.call(node, &request).await.ok().and_then(|found| found.coordinators.into_iter().next());

            match found.filter(|found| found.error_code == 0) {
                Some(found) => {
                    let node = usize::try_from(found.node_id - 1).unwrap_or(0);
                    self.coordinators.insert((of, key.to_owned()), node);
                }
                None => self.backoff().await,
            }
        }
    }

    /// Sends one request to a coordinator. `code` extracts the response's error code; a coordinator error or
    /// a lost response clears the coordinator cache.
    pub async fn call_coordinator<R: Request>(
        &mut self,
        of: CoordinatorType,
        key: &str,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<(R::Response, ErrorCode), RequestError> {
        let node = self.coordinator(of, key).await;
        let result = self.call(node, request).await;
        let is_gone = result.as_ref().map_or(true, |response| {
            matches!(
                ErrorCode(code(response)),
                ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_NOT_AVAILABLE
            )
        });

        if is_gone {
            self.coordinators.clear();
        }
        result.map(|response| {
            let code = ErrorCode(code(&response));
            (response, code)
        })
    }
}

/// Returns `true` for APIs that change state and have no way to detect a stale request. Late delivery of
/// these breaks Apache Kafka too. All other requests may arrive at any time.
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
