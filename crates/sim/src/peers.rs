//! Inter-broker connections of a simulated broker: one per thread, address and channel, opened on demand.
//!
//! It models the server's inter-broker client, including its failure modes.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ottla_broker::peer::{PeerAddress, PeerChannel, PeerError, PeerRequest, PeerResponse, PeerResponseBody};
use ottla_protocol::api::ApiKey;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::frame;
use ottla_protocol::message::{Message, Request};
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::wire::{Reader, Writer};

use crate::event::Event;
use crate::kernel::{MS, Sim};
use crate::network::{Caller, Frame, LinkId, ListenerId, NODE_USER};

/// Maximum number of requests per channel that wait for the connection.
const QUEUE_MAX: usize = 1024;
/// Reconnect backoff after the first failure. It doubles with each further failure.
const RETRY_BACKOFF: u64 = 10 * MS;
/// Maximum reconnect backoff.
const RETRY_BACKOFF_MAX: u64 = 250 * MS;

/// Key of a connection: the sending thread, the destination and the channel.
type Route = (usize, PeerAddress, PeerChannel);

/// A request in flight.
struct InFlight {
    id: u64,
    api_key: ApiKey,
    version: i16,
    deadline: u64,
}

#[derive(Default)]
struct Channel {
    link: Option<LinkId>,
    /// The peer's API versions; `None` until its ApiVersions response arrives.
    versions: Option<BTreeMap<i16, (i16, i16)>>,
    /// Requests that wait for the connection, with their deadlines.
    queue: VecDeque<(PeerRequest, u64)>,
    in_flight: BTreeMap<i32, InFlight>,
    next_correlation_id: i32,
    /// Number of consecutive failed connection attempts.
    failures: u32,
    retry_at: u64,
}

/// The outbound connections of one process.
pub struct Peers {
    machine: usize,
    incarnation: u64,
    channels: BTreeMap<Route, Channel>,
    routes: BTreeMap<LinkId, Route>,
    responses: VecDeque<(usize, PeerResponse)>,
    /// Time of the scheduled timer event, if any.
    planned: Option<u64>,
}

impl Peers {
    /// Creates the state of a process without connections.
    #[must_use]
    pub const fn new(machine: usize, incarnation: u64) -> Self {
        Self {
            machine,
            incarnation,
            channels: BTreeMap::new(),
            routes: BTreeMap::new(),
            responses: VecDeque::new(),
            planned: None,
        }
    }

    /// Returns the next response and the thread that waits for it.
    pub fn poll_response(&mut self) -> Option<(usize, PeerResponse)> {
        self.responses.pop_front()
    }

    /// Returns the connection on which a thread's request would be sent, if it is open.
    #[must_use]
    pub fn link_of(&self, thread: usize, request: &PeerRequest) -> Option<LinkId> {
        self.channels.get(&(thread, request.to.clone(), request.channel))?.link
    }

    /// Queues a thread's request on its channel.
    pub fn send(&mut self, sim: &Sim, thread: usize, request: PeerRequest) {
        let route = (thread, request.to.clone(), request.channel);
        let deadline = sim.now() + u64::try_from(request.timeout.as_nanos()).unwrap_or(u64::MAX / 2);
        let channel = self.channels.entry(route.clone()).or_default();

        if channel.queue.len() >= QUEUE_MAX {
            let response = PeerResponse::to(&request, Err(PeerError::Overloaded));
            return self.responses.push_back((thread, response));
        }

        channel.queue.push_back((request, deadline));

        // Without a connection, the timer is also needed to reconnect after the backoff.
        let due =
            if channel.link.is_none() { deadline.min(channel.retry_at.max(sim.now())) } else { deadline };
        self.advance(sim, &route);
        self.wake(sim, due);
    }

    /// Opens the route's connection if requests are queued, or sends them if it is ready.
    fn advance(&mut self, sim: &Sim, route: &Route) {
        let Some(channel) = self.channels.get_mut(route) else { return };
        let Some(link) = channel.link else {
            if !channel.queue.is_empty() && sim.now() >= channel.retry_at {
                let link = self.connect(sim, route);
                self.routes.insert(link, route.clone());
            }
            return;
        };

        let Some(versions) = &channel.versions else { return };
        while let Some((request, deadline)) = channel.queue.pop_front() {
            // Use the highest version that both sides support.
            let api_key = request.body.api_key();
            let supported = request.body.versions();
            let common = versions
                .get(&(api_key as i16))
                .map(|(min, max)| (*supported.start().max(min), *supported.end().min(max)));
            let Some((_, version)) = common.filter(|(min, max)| min <= max) else {
                let response = PeerResponse::to(&request, Err(PeerError::UnsupportedVersion));
                self.responses.push_back((route.0, response));
                continue;
            };

            channel.next_correlation_id += 1;
            let correlation_id = channel.next_correlation_id;
            let in_flight = InFlight { id: request.id, api_key, version, deadline };
            channel.in_flight.insert(correlation_id, in_flight);
            let write = |writer: &mut Writer| request.body.encode(writer, version);
            sim.post(link, frame_of(api_key, version, correlation_id, write));
        }
    }

    /// Opens a connection and sends ApiVersions.
    fn connect(&mut self, sim: &Sim, (thread, to, name): &Route) -> LinkId {
        let caller = Caller::Node { machine: self.machine, incarnation: self.incarnation };
        let link = sim.connect_from(caller, NODE_USER.into(), machine_of(to), listener_of(to));
        if let Some(channel) = self.channels.get_mut(&(*thread, to.clone(), *name)) {
            channel.link = Some(link);
            channel.versions = None;
        }

        let request = ApiVersionsRequest {
            client_software_name: "ottla".to_owned(),
            client_software_version: "0".to_owned(),
            ..Default::default()
        };
        let version = ApiKey::ApiVersions.max_stable_version();
        let write = |writer: &mut Writer| request.encode(writer, version);
        sim.post(link, frame_of(ApiKey::ApiVersions, version, 0, write));
        link
    }

    /// Handles a response frame.
    pub fn received(&mut self, sim: &Sim, link: LinkId, bytes: &[u8]) {
        let Some(route) = self.routes.get(&link).cloned() else { return };
        let Some(channel) = self.channels.get_mut(&route) else { return };
        let mut reader = Reader::new(&bytes[4..]);

        // The first response on a connection is that to ApiVersions.
        if channel.versions.is_none() {
            channel.versions = Some(decode_versions(&mut reader));
            channel.failures = 0;
            return self.advance(sim, &route);
        }

        let correlation_id = i32::from_be_bytes([bytes[4], bytes[5], bytes[6], bytes[7]]);
        let Some(InFlight { id, api_key, version, .. }) = channel.in_flight.remove(&correlation_id) else {
            return;
        };

        let head = frame::decode_response_head(&mut reader, api_key, version);
        head.unwrap_or_else(|error| panic!("a response to {api_key}: {error}"));
        let body = Bytes::copy_from_slice(reader.rest());
        let result = Ok(PeerResponseBody { api_key, version, body });
        self.responses.push_back((route.0, PeerResponse { channel: route.2, id, result }));
    }

    /// Handles a closed connection. Queued requests fail with `error` if it was never established.
    pub fn closed(&mut self, sim: &Sim, link: LinkId, error: PeerError) {
        let Some(route) = self.routes.remove(&link) else { return };
        let Some(channel) = self.channels.get_mut(&route) else { return };
        channel.link = None;

        if channel.versions.take().is_none() {
            return self.connect_failed(sim, &route, error);
        }

        for InFlight { id, .. } in std::mem::take(&mut channel.in_flight).into_values() {
            let result = Err(PeerError::Disconnected);
            self.responses.push_back((route.0, PeerResponse { channel: route.2, id, result }));
        }
    }

    /// Fails all queued requests and starts the reconnect backoff.
    fn connect_failed(&mut self, sim: &Sim, route: &Route, error: PeerError) {
        let Some(channel) = self.channels.get_mut(route) else { return };
        let backoff = RETRY_BACKOFF << channel.failures.min(8);
        channel.retry_at = sim.now() + backoff.min(RETRY_BACKOFF_MAX);
        channel.failures += 1;
        for (request, _) in std::mem::take(&mut channel.queue) {
            self.responses.push_back((route.0, PeerResponse::to(&request, Err(error))));
        }
    }

    /// Schedules the timer event for `at`, unless an earlier one is scheduled.
    fn wake(&mut self, sim: &Sim, at: u64) {
        if self.planned.is_none_or(|planned| at < planned) {
            self.planned = Some(at);
            let event = Event::Peers { machine: self.machine, incarnation: self.incarnation };
            sim.after(at.saturating_sub(sim.now()), event);
        }
    }

    /// Handles due reconnects and request timeouts.
    pub fn tick(&mut self, sim: &Sim) {
        let now = sim.now();

        // An event that an earlier one has superseded finds the timer not due.
        if self.planned.is_none_or(|planned| planned > now) {
            return;
        }

        self.planned = None;
        let is_due = |channel: &Channel| channel.due().is_some_and(|due| due <= now);
        let due: Vec<Route> = self
            .channels
            .iter()
            .filter(|(_, channel)| is_due(channel))
            .map(|(route, _)| route.clone())
            .collect();

        for route in due {
            self.expire_or_reconnect(sim, &route);
        }

        if let Some(next) = self.channels.values().filter_map(Channel::due).min() {
            self.wake(sim, next.max(now + 1));
        }
    }

    /// Handles a channel that is due: reconnects it, or fails its overdue requests and closes its connection.
    fn expire_or_reconnect(&mut self, sim: &Sim, route: &Route) {
        let now = sim.now();
        let Some(channel) = self.channels.get_mut(route) else { return };
        let link = channel.link;

        // The connection is not established. Keep trying until the oldest queued request expires.
        if channel.versions.is_none() {
            if channel.queue.front().is_none_or(|(_, deadline)| *deadline > now) {
                return self.advance(sim, route);
            }
            match link {
                Some(link) => {
                    sim.close(link);
                    self.closed(sim, link, PeerError::Unreachable);
                }
                None => self.connect_failed(sim, route, PeerError::Unreachable),
            }
            return;
        }

        // The connection is established, so a request in flight is overdue.
        let overdue: Vec<i32> = channel
            .in_flight
            .iter()
            .filter(|(_, request)| request.deadline <= now)
            .map(|(correlation_id, _)| *correlation_id)
            .collect();
        for correlation_id in overdue {
            if let Some(InFlight { id, .. }) = channel.in_flight.remove(&correlation_id) {
                let result = Err(PeerError::TimedOut);
                self.responses.push_back((route.0, PeerResponse { channel: route.2, id, result }));
            }
        }

        if let Some(link) = link {
            // Responses arrive in order, so those after an overdue one are late too.
            sim.close(link);
            self.closed(sim, link, PeerError::Disconnected);
        }
    }
}

impl Channel {
    /// Returns the time of the next reconnect or timeout.
    fn due(&self) -> Option<u64> {
        let in_flight = self.in_flight.values().map(|request| request.deadline);
        let waiting = self.queue.front().map(|(_, deadline)| match self.link {
            None => self.retry_at.min(*deadline),
            Some(_) => *deadline,
        });
        in_flight.chain(waiting).min()
    }
}

/// Encodes a request frame.
fn frame_of(api: ApiKey, version: i16, correlation_id: i32, write: impl FnOnce(&mut Writer)) -> Frame {
    let mut writer = Writer::new();
    let start = frame::begin_request(&mut writer, api, version, correlation_id, Some("broker"));
    write(&mut writer);
    frame::end_frame(&mut writer, start, 0).unwrap_or_else(|error| panic!("{error}"));
    // An envelope may hold a request that the protocol cannot detect as stale.
    Frame { api, bytes: writer.into_vec().split_off(4), must_be_timely: api == ApiKey::Envelope }
}

/// Decodes the version ranges of an ApiVersions response.
fn decode_versions(reader: &mut Reader<'_>) -> BTreeMap<i16, (i16, i16)> {
    let version = ApiKey::ApiVersions.max_stable_version();
    let response = frame::decode_response_head(reader, ApiKey::ApiVersions, version)
        .and_then(|_| <ApiVersionsRequest as Request>::Response::decode(reader, version));
    let response = response.unwrap_or_else(|error| panic!("a response to ApiVersions: {error}"));
    response.api_keys.iter().map(|api| (api.api_key, (api.min_version, api.max_version))).collect_map()
}

/// Returns the machine index of an address. Hosts are named `node1`, `node2` and so on.
fn machine_of(to: &PeerAddress) -> usize {
    let number = to.host.strip_prefix("node").and_then(|number| number.parse::<usize>().ok());
    number.unwrap_or_else(|| panic!("unknown address {to:?}")) - 1
}

fn listener_of(to: &PeerAddress) -> ListenerId {
    if to.port == ListenerId::Controller.port() { ListenerId::Controller } else { ListenerId::Clients }
}
