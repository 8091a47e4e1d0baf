//! The interface of a member of any protocol, and the settings of its application.

use std::fmt::Debug;

use ottla_coordinator::group::{GroupRequest, GroupResponse};
use ottla_protocol::error::ErrorCode;

use super::catalog::{Metadata, Partitions, TOPICS};
use super::dice::Dice;

pub const GROUP: &str = "g";
/// The session timeout of every member but a classic one, which chooses its own.
pub const SESSION_TIMEOUT_MS: i32 = 20_000;
pub const REBALANCE_TIMEOUT_MS: i32 = 30_000;

/// A request with its API version.
pub type Request = (i16, GroupRequest);

/// A client of the group, without its connection. It has at most one request in flight.
pub trait Member: Debug {
    /// Returns the next request.
    fn request(&mut self, context: &mut Context<'_>) -> Request;

    /// Handles the response to the last request. Errors: Java's client would throw to the application.
    fn on_response(&mut self, context: &mut Context<'_>, response: GroupResponse) -> Result<Next, String>;

    /// Handles the loss of the last request or of its response.
    fn on_disconnect(&mut self);

    /// Returns the request that a closing client sends, after it has given up its partitions.
    fn leave(&self, settings: &Settings) -> Option<Request>;

    /// Returns the partitions that the application consumes, or its active tasks.
    fn owned(&self) -> &Partitions;

    fn standby_tasks(&self) -> Option<&Partitions> {
        None
    }

    fn id(&self) -> &str;

    /// Returns `true` if the member has joined, and has no rebalance to begin or to finish.
    fn is_stable(&self) -> bool;
}

/// The next step of a member after a response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// It sends another request soon, to retry or to continue a rebalance.
    Continue,
    /// It is a member with a current assignment, and waits for the heartbeat interval.
    Rest,
}

/// The surroundings of a member.
pub struct Context<'a> {
    pub now_ms: i64,
    pub settings: &'a Settings,
    pub metadata: &'a Metadata,
    pub dice: &'a mut Dice,
}

/// The configuration of one process. Only the subscription changes while it runs.
#[derive(Clone, Debug)]
pub struct Settings {
    pub protocol: Protocol,
    pub instance_id: Option<String>,
    pub subscription: Subscription,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Protocol {
    Classic { assignors: &'static [&'static str], session_timeout_ms: i32 },
    Consumer { assignor: Option<&'static str> },
    Streams { process_id: String },
    Share,
}

impl Protocol {
    pub fn is_classic(&self) -> bool {
        matches!(self, Self::Classic { .. })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// The topics that are named, or that `pattern` matches whenever they exist.
    pub topics: &'static [usize],
    pub pattern: Option<&'static str>,
}

impl Subscription {
    /// Returns the topics that are subscribed by name.
    pub fn names(&self) -> Vec<String> {
        let named = if self.pattern.is_some() { &[] } else { self.topics };
        named.iter().map(|topic| TOPICS[*topic].to_owned()).collect()
    }
}

/// Returns the error code of the response to a member's request.
pub fn error_of(response: &GroupResponse) -> ErrorCode {
    ErrorCode(match response {
        GroupResponse::JoinGroup(response) => response.error_code,
        GroupResponse::SyncGroup(response) => response.error_code,
        GroupResponse::Heartbeat(response) => response.error_code,
        GroupResponse::LeaveGroup(response) => response.error_code,
        GroupResponse::ConsumerGroupHeartbeat(response) => response.error_code,
        GroupResponse::StreamsGroupHeartbeat(heartbeat) => heartbeat.response.error_code,
        GroupResponse::ShareGroupHeartbeat(response) => response.error_code,
        other => panic!("no member has requested {other:?}"),
    })
}
