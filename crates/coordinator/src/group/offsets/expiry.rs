//! Expiry of unused offsets, and of empty groups whose last offset has expired.
//!
//! All groups are scanned every `offsets.retention.check.interval.ms`. The scan runs in slices, so that the
//! host can do other work in between. Source: Kafka `GroupCoordinatorShard.cleanupGroupMetadata`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::config::is_service_id;
use ottla_metadata::config::mirrors::MIRROR_ID_PREFIX;
use ottla_metadata::config::queues::REDRIVE_GROUP_SUFFIX;
use ottla_metadata::config::validate::is_true;
use ottla_metadata::image::ConfigResource;
use ottla_metadata::trash;
use ottla_protocol::time::Timestamp;

use super::super::classic::ExpiryClock;
use super::super::coordinator::{GroupCoordinator, TimerKey};
use super::super::groups::Group;
use super::{CommittedOffset, OffsetKey};
use crate::timers::{Entry, Timer};

/// Approximate number of groups and offsets per slice. A group is never split across slices.
const SLICE: usize = 2_000;

/// The state of the scan for expired offsets.
#[derive(Debug, Default)]
pub(in super::super) struct ExpiryScan {
    timer: Timer,
    /// The last group scanned, while a scan is in progress.
    last_group: Option<Arc<str>>,
    /// The time at which a scan first found each consumer or streams group empty. Their records do not store
    /// it.
    empty_since: BTreeMap<Arc<str>, Timestamp>,
}

/// The result of checking the offsets of one group.
#[derive(Default)]
struct ExpiredOffsets {
    expired: Vec<OffsetKey>,
    /// The group has other offsets, and so is not deleted.
    keeps_any: bool,
}

impl GroupCoordinator {
    /// Schedules the next scan for expired offsets.
    pub(in super::super) fn schedule_expiry(&mut self) {
        self.arm_expiry(self.shared.config.groups.offsets_retention_check_interval_ms);
    }

    fn arm_expiry(&mut self, timeout_ms: i64) {
        let now = self.shared.now.mono;
        self.shared.timers.arm(&mut self.expiry.timer, now, timeout_ms, || TimerKey::Expiry);
    }

    /// Handles a popped entry of the expiry timer, and scans the next slice if it is due.
    pub(in super::super) fn on_expiry_timer(&mut self, entry: &Entry) {
        let now = self.shared.now.mono;
        if self.shared.timers.is_due(&mut self.expiry.timer, entry, TimerKey::Expiry, now) {
            self.expire_slice();
        }
    }

    /// Expires the offsets of the next groups, and schedules the next slice or the next scan.
    fn expire_slice(&mut self) {
        let after = self.expiry.last_group.take();

        // A wall clock that has jumped ahead would expire offsets that are in use. So the scan is skipped
        // unless the clock is trusted.
        if self.clock.check(self.shared.now).trusted().is_none() {
            return self.schedule_expiry();
        }

        // Select the groups first, because expiring one may remove it from the map.
        let mut scanned = 0;
        let mut slice = Vec::new();
        let groups =
            self.groups.iter_after(after.as_deref()).filter(|group| !matches!(group, Group::Share(_)));
        for group_id in groups.map(Group::id) {
            if scanned >= SLICE {
                self.expiry.last_group = slice.last().cloned();
                break;
            }
            scanned += 1 + self.offsets.count(group_id);
            slice.push(Arc::clone(group_id));
        }

        for group_id in slice {
            self.expire_group(&group_id);
        }

        if self.expiry.last_group.is_some() {
            // Continue as soon as the host has handled its other work.
            self.arm_expiry(1);
        } else {
            let is_tracked =
                |id: &str| matches!(self.groups.get_any(id), Some(Group::Consumer(_) | Group::Streams(_)));
            self.expiry.empty_since.retain(|id, _| is_tracked(id));
            self.schedule_expiry();
        }
    }

    /// Returns the start of the retention period for a consumer or streams group. For an empty group it is
    /// not before the group became empty, as in classic groups (KIP-211). Kafka uses only the commit time,
    /// and so deletes old offsets as soon as an application stops.
    fn modern_expiry_clock(&mut self, group_id: &Arc<str>, is_empty: bool) -> ExpiryClock {
        if !is_empty {
            self.expiry.empty_since.remove(group_id);
            return ExpiryClock::Commit;
        }

        let now = self.shared.now.wall;
        ExpiryClock::NotBefore(*self.expiry.empty_since.entry(Arc::clone(group_id)).or_insert(now))
    }

    /// Deletes the expired offsets of a group, and the group itself if it has neither members nor offsets
    /// left.
    fn expire_group(&mut self, group_id: &Arc<str>) {
        let Some(group) = self.groups.get_any(group_id) else { return };
        let is_empty = group.is_empty();
        let clock = match group {
            Group::Classic(group) => group.expiry_clock(),
            _ => Some(self.modern_expiry_clock(group_id, is_empty)),
        };

        let Some(ExpiredOffsets { expired, keeps_any }) = self.expired_offsets(group_id, clock) else {
            return;
        };
        self.write_tombstones(expired);
        if is_empty && !keeps_any {
            self.delete_group(group_id);
        }
    }

    /// Returns the group's expired offsets and whether any remain, or `None` if no offset may expire in the
    /// group's state.
    fn expired_offsets(&self, group_id: &Arc<str>, clock: Option<ExpiryClock>) -> Option<ExpiredOffsets> {
        let Some(topics) = self.offsets.groups.get(group_id) else { return Some(ExpiredOffsets::default()) };

        // A mirror needs its states and ledgers only until the promotion of their topic.
        if group_id.starts_with(MIRROR_ID_PREFIX) {
            let is_promoted =
                |key: &OffsetKey| self.topics.topic(&key.topic).is_some() && !self.is_copy(&key.topic);
            let (expired, kept): (Vec<_>, Vec<_>) = self.offsets.keys(group_id).partition(is_promoted);
            return Some(ExpiredOffsets { expired, keeps_any: !kept.is_empty() });
        }

        // Without its offsets, a delay topic would release records again. They are deleted with the topic.
        if is_service_id(group_id) {
            return None;
        }

        let clock = clock?;
        let mut expired = Vec::new();
        let mut keeps_any = false;
        for (topic, slots) in topics {
            // These offsets show which dead letters were sent back. Without them, a redrive would repeat
            // finished jobs.
            if self.is_redrive_progress(group_id, topic) {
                keeps_any = true;
                continue;
            }

            // The offsets of a topic in the trash are deleted with its trash entry.
            if trash::parse_name(topic).is_some() {
                keeps_any = true;
                continue;
            }

            // An offset stays while a member subscribes to its topic, or while a newer one is being written.
            let is_subscribed =
                self.groups.get_any(group_id).is_some_and(|group| group.is_subscribed_to(topic));
            for (&partition, slot) in slots {
                let is_stable = slot.in_flight == 0 && slot.open_transactions.is_empty();
                let is_expired = |offset| self.is_expired(offset, clock);
                let committed = slot.committed.as_ref().map(|logged| &logged.offset);
                if !is_subscribed && is_stable && committed.is_some_and(is_expired) {
                    let group = Arc::clone(group_id);
                    let topic = Arc::clone(topic);
                    expired.push(OffsetKey { group, topic, partition });
                } else {
                    keeps_any = true;
                }
            }
        }

        Some(ExpiredOffsets { expired, keeps_any })
    }

    /// Returns `true` if the offsets of a group in `topic` show which dead letters were sent back. Two
    /// configs make a dead-letter topic: the share group names the topic, and the topic enables that use.
    /// Either is enough here, because the dead letters stay when the other is removed.
    fn is_redrive_progress(&self, group_id: &str, topic: &str) -> bool {
        let Some(share_group) = group_id.strip_suffix(REDRIVE_GROUP_SUFFIX) else { return false };

        let configs = &self.topics.image().configs;
        let of_topic = configs.get_or_empty(&ConfigResource::topic(topic));
        configs.dead_letter_topic(share_group) == Some(topic)
            || of_topic.get("errors.deadletterqueue.group.enable").is_some_and(|value| is_true(value))
    }

    fn is_expired(&self, offset: &CommittedOffset, clock: ExpiryClock) -> bool {
        let now = self.shared.now.wall;
        if let Some(expire_timestamp) = offset.expire_timestamp {
            return now >= expire_timestamp;
        }

        let Timestamp(since) = match clock {
            ExpiryClock::Commit => offset.commit_timestamp,
            ExpiryClock::EmptySince(timestamp) => timestamp,
            ExpiryClock::NotBefore(timestamp) => offset.commit_timestamp.max(timestamp),
        };
        now.0.saturating_sub(since) >= self.shared.config.groups.offsets_retention_ms
    }
}
