//! A running application: a member with its connection and its timing.

use ottla_coordinator::group::{GroupResponse, RequestToken};
use ottla_protocol::error::ErrorCode;

use super::catalog::Metadata;
use super::classic::ClassicMember;
use super::cluster::Cluster;
use super::dice::Dice;
use super::member::{Context, Member, Next, Protocol, Settings, error_of};
use super::modern::ModernMember;
use super::trace::{Sent, Trace};
use super::{consumer, share, streams};

/// The state of the request in flight.
enum Connection {
    Idle,
    Waiting(RequestToken),
    /// The response is in flight.
    Receiving(Box<GroupResponse>),
    /// The request or its response is lost, and the member will notice the disconnect.
    Broken,
}

pub struct Process {
    /// The client id. It is also the member id, unless the coordinator chooses that.
    pub name: String,
    pub settings: Settings,
    pub member: Box<dyn Member>,
    /// The time of the next step; `i64::MAX` while the coordinator holds the request.
    pub due_ms: i64,
    /// The process has paused, and the coordinator has not confirmed its assignment since. It may have been
    /// removed, and cannot know that. No protocol keeps such a process from consuming, so it counts as no
    /// owner. Any other process is never silent for a session timeout, and counts at all times.
    pub may_be_expired: bool,
    /// A loading coordinator has received the last request. It accepts every classic Heartbeat.
    is_unverified: bool,
    connection: Connection,
}

/// The outcome of a step of a process.
pub enum Outcome {
    Pending,
    /// The coordinator has confirmed the membership and the assignment.
    Confirmed,
    /// The application has received an exception, for this error code and cause.
    Failed(ErrorCode, String),
}

/// The parts of the world that a process uses.
pub struct Surroundings<'a, 'b> {
    pub cluster: &'a mut Cluster<'b>,
    pub metadata: &'a Metadata,
    pub dice: &'a mut Dice,
    pub trace: &'a Trace,
    pub loss_percent: usize,
}

impl Process {
    pub fn new(name: String, settings: Settings, start_ms: i64) -> Self {
        let modern = |dialect| Box::new(ModernMember::new(dialect, name.clone()));
        let member: Box<dyn Member> = match settings.protocol {
            Protocol::Classic { assignors, session_timeout_ms } => {
                Box::new(ClassicMember::new(assignors, session_timeout_ms))
            }
            Protocol::Consumer { .. } => modern(consumer::DIALECT),
            Protocol::Streams { .. } => modern(streams::DIALECT),
            Protocol::Share => modern(share::DIALECT),
        };
        Self {
            name,
            settings,
            member,
            due_ms: start_ms,
            may_be_expired: false,
            is_unverified: false,
            connection: Connection::Idle,
        }
    }

    pub fn is_waiting_for(&self, token: RequestToken) -> bool {
        matches!(self.connection, Connection::Waiting(waiting) if waiting == token)
    }

    pub fn deliver(&mut self, response: GroupResponse, arrival_ms: i64) {
        self.connection = Connection::Receiving(Box::new(response));
        self.due_ms = arrival_ms;
    }

    /// Delays the next request until `end_ms`. Returns `false` if a request is in flight.
    pub fn maybe_pause(&mut self, end_ms: i64) -> bool {
        if !matches!(self.connection, Connection::Idle) {
            return false;
        }
        self.due_ms = end_ms;
        self.may_be_expired = true;
        true
    }

    /// Takes the step that is due.
    pub fn step(&mut self, world: &mut Surroundings<'_, '_>) -> Outcome {
        let now_ms = world.cluster.now_ms();
        match std::mem::replace(&mut self.connection, Connection::Idle) {
            Connection::Idle => self.send(world),
            Connection::Receiving(response) => return self.receive(world, *response),
            Connection::Broken => {
                self.member.on_disconnect();
                self.due_ms = now_ms + 100;
            }
            Connection::Waiting(_) => unreachable!("a waiting process is never due"),
        }
        Outcome::Pending
    }

    fn send(&mut self, world: &mut Surroundings<'_, '_>) {
        let now_ms = world.cluster.now_ms();
        let mut context =
            Context { now_ms, settings: &self.settings, metadata: world.metadata, dice: world.dice };
        let request = self.member.request(&mut context);
        world.trace.add(now_ms, format_args!("{} sends {}", self.name, Sent(&request.1)));
        self.is_unverified = world.cluster.is_loading();

        if !world.dice.chance(world.loss_percent) {
            self.connection = Connection::Waiting(world.cluster.send(&self.name, request));
            self.due_ms = i64::MAX;
            return;
        }

        if world.dice.chance(75) {
            world.cluster.send(&self.name, request);
            world.trace.add(now_ms, format_args!("{} loses the response", self.name));
        } else {
            world.trace.add(now_ms, format_args!("{} loses the request", self.name));
        }
        self.connection = Connection::Broken;
        self.due_ms = now_ms + world.dice.within(1..1_500);
    }

    fn receive(&mut self, world: &mut Surroundings<'_, '_>, response: GroupResponse) -> Outcome {
        let now_ms = world.cluster.now_ms();
        let error = error_of(&response);

        let mut context =
            Context { now_ms, settings: &self.settings, metadata: world.metadata, dice: world.dice };
        let next = self.member.on_response(&mut context, response);
        world.trace.add(now_ms, format_args!("{}   gets {}: {:?}", self.name, error.name(), self.member));

        match next {
            Err(cause) => Outcome::Failed(error, cause),
            Ok(Next::Continue) => {
                self.due_ms = now_ms + world.dice.pick(&[1, 10, 100, 500, 2_500]);
                Outcome::Pending
            }
            Ok(Next::Rest) => {
                self.due_ms = now_ms + world.dice.within(1_000..5_000);
                if self.is_unverified {
                    return Outcome::Pending;
                }
                self.may_be_expired = false;
                Outcome::Confirmed
            }
        }
    }
}
