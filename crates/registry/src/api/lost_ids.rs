//! The skipping of ids that `_schemas` may lack, after a restore, a start on a copy or a forced promotion
//! (docs/design/schemas.md#lost-ids).
//!
//! Records and clients may still have such ids, also in contexts that the topic has never seen. So a skip
//! raises the [id floor](ALL_CONTEXTS). A skip that is due applies at once, and the next write stores it.

use ottla_metadata::authorizer::AclOperation;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::BrokerId;
use serde_json::{Value, json};

use super::{ApiError, Call};
use crate::import::ID_GAP;
use crate::record::Key;
use crate::subject::ALL_CONTEXTS;

/// The Unix time in seconds from which the clock counts ids: the start of 2026.
const CLOCK_START_S: i64 = 1_767_225_600;
/// Highest id that the clock can skip, so that a wrong clock leaves half of the ids.
const CLOCK_ID_MAX: i64 = 1 << 30;

/// The start of a node on a copied directory, which may be a backup.
#[derive(Clone, Copy, Debug)]
pub struct StartOnCopy {
    /// The id of the node.
    pub node_id: BrokerId,
    /// The time of that start, which identifies it.
    pub time: Timestamp,
}

impl StartOnCopy {
    /// Returns the name of the [`Key::Recoveries`] that stores the [stamp](Self::stamp) after the skip.
    fn key_name(self, cluster_id: &str) -> String {
        format!("{cluster_id}.node.{}", self.node_id)
    }

    /// Returns a positive number of 32 bits that differs from those of the node's other starts.
    fn stamp(self) -> i32 {
        self.time.0.rem_euclid(i32::MAX.into()) as i32 + 1
    }
}

impl Call<'_> {
    /// Returns the highest id that may be in use in `context`.
    pub(super) fn highest_id(&self, context: &str) -> i32 {
        if self.state.is_just_promoted() || self.has_gone_back() {
            self.highest_id_after_skip(context)
        } else {
            self.state.highest_stored_id(context)
        }
    }

    /// Returns `true` if the cluster or this node may have gone back in time since ids were last skipped.
    pub(super) fn has_gone_back(&self) -> bool {
        self.is_just_recovered() || self.unskipped_copy().is_some()
    }

    /// Returns this node's start on a copy, unless a write has skipped ids for it.
    fn unskipped_copy(&self) -> Option<StartOnCopy> {
        let start = self.caller.start_on_copy?;
        let stored = self.state.recovery_count(&start.key_name(self.caller.cluster_id));
        if stored == i64::from(start.stamp()) { None } else { Some(start) }
    }

    /// Returns `true` if no write has skipped ids since the cluster's last recovery.
    fn is_just_recovered(&self) -> bool {
        self.caller.recovery_count > self.state.recovery_count(self.caller.cluster_id)
    }

    /// Skips the ids that this registry may have assigned after the backup that it runs on. With `onlyIfDue`,
    /// it only stores a skip that is implied.
    pub(super) fn skip_lost_ids(&mut self) -> Result<Value, ApiError> {
        self.caller.check_cluster(AclOperation::AlterConfigs)?;
        if self.has_gone_back() || !self.target.is_set("onlyIfDue") {
            self.skip_ids();
        }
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

        let cluster_id = self.caller.cluster_id;
        if self.is_just_recovered() {
            self.store_recoveries(cluster_id, self.caller.recovery_count);
        }
        if let Some(start) = self.unskipped_copy() {
            self.store_recoveries(&start.key_name(cluster_id), start.stamp().into());
        }

        self.records.extend(own);
    }

    fn store_recoveries(&mut self, name: &str, count: i64) {
        let value = json!({ "count": count });
        self.records.push(Key::Recoveries(name.into()).record(&value, &self.caller.user));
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
        let after_clock = after_gap.max(elapsed_s.clamp(0, CLOCK_ID_MAX) as i32);

        // The clock does not separate two starts on one backup if they are in the same second, or if the
        // backup's ids are ahead of it. The stamps do, because they differ by one for each millisecond.
        let offset = self.unskipped_copy().map_or(0, |start| start.stamp() % ID_GAP);
        after_clock.saturating_add(offset)
    }
}
