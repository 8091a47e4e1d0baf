//! The skipping of ids that `_schemas` may lack, after a restore or a forced promotion
//! (docs/design/schemas.md#lost-ids).
//!
//! Records and clients may still have such ids, also in contexts that the topic has never seen. So a skip
//! raises the [id floor](ALL_CONTEXTS). A skip that is due applies at once, and the next write stores it.

use ottla_metadata::authorizer::AclOperation;
use serde_json::{Value, json};

use super::{ApiError, Call};
use crate::import::ID_GAP;
use crate::record::Key;
use crate::subject::ALL_CONTEXTS;

/// The Unix time in seconds from which the clock counts ids: the start of 2026.
const CLOCK_START_S: i64 = 1_767_225_600;
/// Highest id that the clock can skip, so that a wrong clock leaves half of the ids.
const CLOCK_ID_MAX: i64 = 1 << 30;

impl Call<'_> {
    /// Returns the highest id that may be in use in `context`.
    pub(super) fn highest_id(&self, context: &str) -> i32 {
        if self.state.is_just_promoted() || self.is_just_recovered() {
            self.highest_id_after_skip(context)
        } else {
            self.state.highest_stored_id(context)
        }
    }

    /// Returns `true` if no write has skipped ids since the cluster's last recovery.
    pub(super) fn is_just_recovered(&self) -> bool {
        self.caller.recovery_count > self.state.recovery_count(self.caller.cluster_id)
    }

    /// Skips the ids that this registry may have assigned after the backup that it runs on.
    pub(super) fn skip_lost_ids(&mut self) -> Result<Value, ApiError> {
        self.caller.check_cluster(AclOperation::AlterConfigs)?;
        self.skip_ids();
        Ok(json!({}))
    }

    /// Adds the records that skip at least [`ID_GAP`] ids in every context.
    pub(super) fn skip_ids(&mut self) {
        // The request's own records come last. One of them may store a higher id under the same key, and
        // compaction keeps only the last record of a key.
        let own = std::mem::take(&mut self.records);

        let floor = self.highest_id_after_skip(ALL_CONTEXTS);
        self.store_highest_id(ALL_CONTEXTS, floor);

        // A context whose ids are above the floor gets its own record. If the floor covered those ids, one
        // context with high ids could use up the ids of all others.
        let state = self.state;
        for context in state.contexts() {
            let id = self.highest_id_after_skip(context);
            if id > floor {
                self.store_highest_id(context, id);
            }
        }

        if self.is_just_recovered() {
            // Earlier versions of Ottla take every NOOP record for a highest id, so the value needs an id
            // that has no effect.
            let value = json!({ "id": 0, "count": self.caller.recovery_count });
            self.records
                .push(Key::Recoveries(self.caller.cluster_id.into()).record(&value, &self.caller.user));
        }

        self.records.extend(own);
    }

    pub(super) fn store_highest_id(&mut self, context: &str, id: i32) {
        self.records.push(Key::HighestId(context.into()).record(&json!({ "id": id }), &self.caller.user));
    }

    /// Returns the id above which `context` assigns ids after a skip.
    fn highest_id_after_skip(&self, context: &str) -> i32 {
        let after_gap = self.state.highest_stored_id(context).saturating_add(ID_GAP);

        // An earlier skip may be lost too, for example if one backup is restored twice. The gap alone would
        // then lead to the same ids again, but the clock has advanced.
        let elapsed_s = self.caller.now.0 / 1000 - CLOCK_START_S;
        after_gap.max(elapsed_s.clamp(0, CLOCK_ID_MAX) as i32)
    }
}
