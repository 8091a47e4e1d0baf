//! The membership logic that Java's consumer, share consumer and Streams thread have in common.
//!
//! A member starts new partitions as soon as it learns of them. Java may start them later, and may report its
//! older assignment in between. A coordinator cannot tell that report from a revocation, so the protocol
//! itself allows two owners then, and only the member epoch of a commit protects the offsets.
//! Source: Kafka 4.4 `AbstractMembershipManager`, `AbstractHeartbeatRequestManager`,
//! `StreamsMembershipManager`.

use std::fmt::{self, Debug};

use ottla_coordinator::group::GroupResponse;
use ottla_protocol::error::ErrorCode;

use super::catalog::Partitions;
use super::member::{Context, Member, Next, Request, Settings, Subscription, error_of};

/// The messages of one protocol.
pub struct Dialect {
    pub request: fn(&Heartbeat<'_>) -> Request,
    /// Returns the member epoch of a successful response, and its assignment if it has one.
    pub read: fn(GroupResponse) -> (i32, Option<Assignment>),
}

/// The contents of a heartbeat. A field is `None` if the coordinator already knows it.
pub struct Heartbeat<'a> {
    pub settings: &'a Settings,
    pub member_id: &'a str,
    pub epoch: i32,
    /// The member joins, or its last heartbeat has failed.
    pub is_full: bool,
    pub subscription: Option<Subscription>,
    pub owned: Option<&'a Assignment>,
}

#[derive(Clone, Default, PartialEq, Eq)]
pub struct Assignment {
    pub active: Partitions,
    pub standby: Partitions,
}

pub struct ModernMember {
    dialect: Dialect,
    id: String,
    epoch: i32,
    owned: Assignment,
    /// The last assignment from the coordinator.
    target: Assignment,
    /// The time at which the application will have given up what is not in `target`.
    revoked_at_ms: i64,
    /// The values that the last heartbeats have reported, unless one has failed since.
    sent: Option<(Subscription, Assignment)>,
}

impl ModernMember {
    pub fn new(dialect: Dialect, id: String) -> Self {
        let owned = Assignment::default();
        Self { dialect, id, epoch: 0, target: owned.clone(), owned, revoked_at_ms: 0, sent: None }
    }

    fn on_assignment(&mut self, context: &mut Context<'_>, target: Assignment) {
        if target == self.target {
            return;
        }
        self.owned.active.extend(&target.active);
        self.owned.standby.extend(&target.standby);
        self.target = target;
        self.revoked_at_ms = context.now_ms + context.dice.pick(&[0, 0, 500, 3_000]);
    }
}

impl Member for ModernMember {
    fn request(&mut self, context: &mut Context<'_>) -> Request {
        if context.now_ms >= self.revoked_at_ms && self.owned != self.target {
            self.owned = self.target.clone();
        }

        let subscription = context.settings.subscription;
        let sent = if self.epoch == 0 { None } else { self.sent.as_ref() };
        let has_new_subscription = sent.is_none_or(|(sent, _)| *sent != subscription);
        let has_new_assignment = sent.is_none_or(|(_, sent)| *sent != self.owned);
        let request = (self.dialect.request)(&Heartbeat {
            settings: context.settings,
            member_id: &self.id,
            epoch: self.epoch,
            is_full: sent.is_none(),
            subscription: has_new_subscription.then_some(subscription),
            owned: has_new_assignment.then_some(&self.owned),
        });

        if has_new_subscription || has_new_assignment {
            self.sent = Some((subscription, self.owned.clone()));
        }
        request
    }

    fn on_response(&mut self, context: &mut Context<'_>, response: GroupResponse) -> Result<Next, String> {
        match error_of(&response) {
            ErrorCode::NONE => {}
            ErrorCode::NOT_COORDINATOR
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => {
                self.sent = None;
                return Ok(Next::Continue);
            }
            // The member loses its partitions, and joins again with the same id.
            ErrorCode::FENCED_MEMBER_EPOCH | ErrorCode::UNKNOWN_MEMBER_ID => {
                self.epoch = 0;
                self.owned = Assignment::default();
                self.target = Assignment::default();
                return Ok(Next::Continue);
            }
            error => return Err(format!("{} for a heartbeat", error.name())),
        }

        let (epoch, assignment) = (self.dialect.read)(response);
        if epoch <= 0 {
            return Err(format!("the member epoch {epoch}"));
        }
        self.epoch = epoch;
        if let Some(assignment) = assignment {
            self.on_assignment(context, assignment);
        }
        Ok(if self.is_stable() { Next::Rest } else { Next::Continue })
    }

    fn on_disconnect(&mut self) {
        self.sent = None;
    }

    fn leave(&self, settings: &Settings) -> Option<Request> {
        Some((self.dialect.request)(&Heartbeat {
            settings,
            member_id: &self.id,
            epoch: if settings.instance_id.is_some() { -2 } else { -1 },
            is_full: false,
            subscription: None,
            owned: None,
        }))
    }

    fn owned(&self) -> &Partitions {
        &self.owned.active
    }

    fn standby_tasks(&self) -> Option<&Partitions> {
        Some(&self.owned.standby)
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn is_stable(&self) -> bool {
        self.epoch > 0
            && self.owned == self.target
            && self.sent.as_ref().is_some_and(|(_, sent)| *sent == self.owned)
    }
}

impl Debug for ModernMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "epoch {} owns {:?}", self.epoch, self.owned.active)?;
        if !self.owned.standby.is_empty() {
            write!(f, " standby {:?}", self.owned.standby)?;
        }
        if self.owned.active != self.target.active {
            write!(f, " keeps {:?}", self.target.active)?;
        }
        Ok(())
    }
}
