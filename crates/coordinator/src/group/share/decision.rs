//! A decision about one group in the making, and what follows when its records are committed or refused.

use std::sync::Arc;

use super::super::coordinator::{Done, GroupCoordinator, Reply};
use super::super::decision::{self, Replayed};
use super::change::Change;
use super::jobs::Follows;
use super::record::to_record;
use super::{ShareGroup, ShareOperation};
use crate::host::Record;
use crate::journal::Fate;

/// Changes of a group that apply as they are made.
pub(super) type Decision<'a> = decision::Decision<'a, ShareGroup>;

impl Replayed for ShareGroup {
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

/// What follows a decision about a share group.
#[derive(Debug)]
pub(in super::super) struct ShareDone {
    pub(super) group: Arc<str>,
    /// The request that waits. `None` once it is answered, or if nobody asked.
    pub(super) reply: Option<Reply>,
    /// What the host does when the records are committed.
    pub(super) job: Option<(ShareOperation, Follows)>,
    pub(super) undo: Undo,
}

/// How a decision is taken back.
#[derive(Debug, Default)]
pub(super) struct Undo {
    /// The group was made.
    pub(super) is_created: bool,
    /// What was changed, in the order in which it was made.
    pub(super) changes: Vec<Change>,
}

impl ShareDone {
    /// What follows a decision that nobody waits for.
    pub(super) fn quiet(group: &Arc<str>, changes: Vec<Change>) -> Self {
        let undo = Undo { is_created: false, changes };
        Self { group: Arc::clone(group), reply: None, job: None, undo }
    }
}

impl GroupCoordinator {
    /// Writes what was decided, and goes on when it is committed.
    pub(super) fn write_share(&mut self, records: Vec<Record>, done: ShareDone) {
        self.write_decision(Arc::clone(&done.group), records, Done::Share(Box::new(done)));
    }

    /// The records of a decision are committed, or are not.
    pub(in super::super) fn finish_share(&mut self, done: &mut ShareDone, fate: Fate) {
        self.shared.finish_reply(&mut done.reply, fate);
        if fate == Fate::Committed {
            if let Some((operation, follows)) = done.job.take() {
                self.begin_share_job(&done.group, operation, follows);
            }
        } else if let Some((_, follows)) = &mut done.job {
            self.fail_follows(follows, fate);
        }
    }

    /// Takes a decision back whose records the log refused.
    pub(in super::super) fn undo_share_done(&mut self, done: ShareDone) {
        self.undo_share(&done.group, done.undo);
    }

    /// Takes a decision back.
    pub(super) fn undo_share(&mut self, group_id: &Arc<str>, undo: Undo) {
        let Self { share, shared, .. } = self;
        if let Some(group) = share.groups.get_mut(group_id) {
            group.take_back(undo.changes);
            group.checked_topics = None;
            group.watch_all(shared);
        }
        if undo.is_created
            && let Some(mut group) = share.groups.remove(group_id)
        {
            group.cancel_timers(shared);
        }
    }
}
