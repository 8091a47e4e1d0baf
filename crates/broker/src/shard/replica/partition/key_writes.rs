//! A leader's table of recently written keys, for conditional append (docs/design/groups.md#queue-features).

use std::sync::Arc;

use ottla_protocol::budget::Tenant;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::types::Offset;
use ottla_storage::conditions::{KEY_SLOTS, KeyWrites};

use super::Partition;
use crate::shard::context::ShardContext;

/// Number of slots of a partition whose topic has used up its share of the budget.
const KEY_SLOTS_MIN: usize = 16;

impl Partition {
    /// Returns the table. A new one assumes that every key was written just before `log_end_offset`.
    pub fn key_writes(&mut self, cx: &ShardContext, log_end_offset: Offset) -> &mut KeyWrites {
        let table = self.key_writes.get_or_insert_with(|| {
            // A table is created even if the budget is exhausted, but with only a few slots.
            let budget = cx.budgets.queue_bytes.of(&Tenant::Topic(Arc::clone(&self.topic)));
            let size = |slot_count: usize| slot_count * size_of::<Offset>();
            let is_admitted = budget.admits(size(KEY_SLOTS), cx.budgets.process_memory.for_queues());
            let slot_count = if is_admitted { KEY_SLOTS } else { KEY_SLOTS_MIN };

            let unknown_end = if has_bug(Bug::ForgetKeyWrites) { Offset::ZERO } else { log_end_offset };
            Box::new((KeyWrites::new(unknown_end, slot_count), budget.reserve(size(slot_count))))
        });
        &mut table.0
    }

    /// Drops the table, because the log may get records that it does not cover.
    #[inline]
    pub fn forget_key_writes(&mut self) {
        self.key_writes = None;
    }
}
