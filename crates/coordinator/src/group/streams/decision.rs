//! A decision about one group in the making, and what follows when its records are committed or refused.

use std::sync::Arc;

use super::super::classic::ClassicGroup;
use super::super::coordinator::{Done, GroupCoordinator, Reply};
use super::super::decision::{self, Replayed};
use super::record::to_record;
use super::{Change, StreamsGroup};
use crate::host::Record;

/// Changes of a group that apply as they are made.
pub(super) type Decision<'a> = decision::Decision<'a, StreamsGroup>;

impl Replayed for StreamsGroup {
    type Change = Change;

    fn record(&self, change: &Change) -> Record {
        to_record(&self.id, change)
    }

    fn replay(&mut self, change: Change) -> Change {
        self.replay(change)
    }

    fn memory_size(&self) -> usize {
        self.memory.amount()
    }
}

/// What follows a decision about a streams group.
#[derive(Debug)]
pub(in super::super) struct StreamsDone {
    pub(super) group: Arc<str>,
    /// The request that waits. `None` once it is answered, or if nobody asked.
    pub(in super::super) reply: Option<Reply>,
    pub(super) undo: Undo,
}

/// How a decision is taken back: from the last to the first.
#[derive(Debug, Default)]
pub(super) struct Undo {
    /// An empty classic group had the id before.
    pub(super) classic_before: Option<Box<ClassicGroup>>,
    /// The group was made.
    pub(super) is_created: bool,
    /// What was changed, in the order in which it was made.
    pub(super) changes: Vec<Change>,
}

impl GroupCoordinator {
    /// Writes what was decided, and goes on when it is committed.
    pub(super) fn write_streams(&mut self, records: Vec<Record>, done: StreamsDone) {
        self.write_decision(Arc::clone(&done.group), records, Done::Streams(Box::new(done)));
    }

    /// Takes a decision back.
    pub(super) fn undo_streams(&mut self, group_id: &Arc<str>, undo: Undo) {
        let Self { groups, streams_groups, shared, .. } = self;
        if let Some(group) = streams_groups.get_mut(group_id) {
            group.take_back(undo.changes);
            group.configured = None;
            group.checked_topics = None;
            group.watch_all(shared);
        }
        if undo.is_created
            && let Some(mut group) = streams_groups.remove(group_id)
        {
            group.cancel_timers(shared);
        }
        if let Some(mut group) = undo.classic_before {
            group.resume(shared);
            groups.insert(Arc::clone(group_id), *group);
        }
    }

    /// Takes a decision back whose records the log refused.
    pub(in super::super) fn undo_streams_done(&mut self, done: StreamsDone) {
        self.undo_streams(&done.group, done.undo);
    }
}
