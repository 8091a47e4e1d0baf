//! The queue of effects, which holds messages back until the election state that they depend on is durable.
//!
//! A message is released only after every election state that preceded it has been persisted. A replica
//! therefore grants a vote, claims an epoch or names a leader only if it will remember that after a crash.
//! Kafka gets the same guarantee by writing the state synchronously (`QuorumState.durableTransitionTo`); here
//! the write is asynchronous and the messages wait.

use std::collections::VecDeque;

use super::Effect;
use super::election_state::ElectionState;

/// The effects that the host has not taken yet. Invariant: `persisted <= requested`, and every held message
/// waits for a sequence number above `persisted`.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// Effects that are ready for the host, in order.
    effects: VecDeque<Effect>,
    /// Held messages, each with the sequence number of the election state that it depends on, in ascending
    /// order.
    held: VecDeque<(u64, Effect)>,
    /// Sequence number of the last state handed to the host for persisting.
    requested: u64,
    /// Sequence number of the last durable state.
    persisted: u64,
}

impl Outbox {
    /// Queues an effect immediately.
    pub(super) fn push(&mut self, effect: Effect) {
        self.effects.push_back(effect);
    }

    /// Queues a message once all earlier election states are durable.
    pub(super) fn send(&mut self, message: Effect) {
        if self.is_durable() {
            debug_assert!(self.held.is_empty(), "a message must not overtake a held one");
            self.effects.push_back(message);
        } else {
            self.held.push_back((self.requested, message));
        }
    }

    /// Queues an [`Effect::Persist`] and returns its sequence number.
    pub(super) fn persist(&mut self, state: ElectionState) -> u64 {
        self.requested += 1;
        self.effects.push_back(Effect::Persist { state, sequence: self.requested });
        self.requested
    }

    /// Marks all states up to `sequence` as durable, and releases the messages that waited for them.
    pub(super) fn persisted(&mut self, sequence: u64) {
        self.persisted = self.persisted.max(sequence.min(self.requested));

        while let Some((_, message)) = self.held.pop_front_if(|(needed, _)| *needed <= self.persisted) {
            self.effects.push_back(message);
        }
    }

    /// Returns `true` if every election state is durable.
    pub(super) fn is_durable(&self) -> bool {
        self.persisted == self.requested
    }

    /// Returns the sequence number of the last durable state.
    pub(super) fn persisted_sequence(&self) -> u64 {
        self.persisted
    }

    /// Returns the sequence number of the last state handed to the host.
    pub(super) fn requested_sequence(&self) -> u64 {
        self.requested
    }

    pub(super) fn pop(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::types::Offset;

    use super::*;

    fn message(offset: i64) -> Effect {
        Effect::AdvanceHighWatermark(Offset(offset))
    }

    #[test]
    fn message_is_held_until_earlier_states_are_durable() {
        let mut outbox = Outbox::default();
        let drained = |outbox: &mut Outbox| std::iter::from_fn(|| outbox.pop()).collect::<Vec<_>>();
        outbox.send(message(0));
        let state = ElectionState::FIRST;
        outbox.persist(state.clone());
        outbox.send(message(1));
        outbox.persist(state.clone());
        outbox.send(message(2));
        let persist = |sequence| Effect::Persist { state: state.clone(), sequence };
        assert_eq!(drained(&mut outbox), [message(0), persist(1), persist(2)]);
        outbox.persisted(1);
        assert_eq!(drained(&mut outbox), [message(1)]);
        assert!(!outbox.is_durable());
        outbox.persisted(2);
        outbox.send(message(3));
        assert_eq!(drained(&mut outbox), [message(2), message(3)]);
    }
}
