//! The order of a releaser's effects, on a log with one record that is due.

use std::time::Duration;

use ottla_coordinator::delay::{Assignment, Conditions, Effect, Input, LogRange, Releaser, StoredOffset};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicPartition};

use super::{SETTINGS, TOPIC_ID, large_batch, reader};

struct Host {
    releaser: Releaser,
    range: LogRange,
    stored: Option<StoredOffset>,
    /// The response to a commit. The transaction is committed in either case.
    commit_result: Result<(), String>,
    is_quota_exceeded: bool,
}

impl Host {
    fn new() -> Self {
        let assignment = Assignment {
            id: PartitionId { topic_id: TOPIC_ID, partition: 3 },
            name: TopicPartition::new("later", 3),
            leader_epoch: LeaderEpoch(1),
            target: "jobs".into(),
            user: None,
            retention: Duration::from_secs(60),
        };
        Self {
            releaser: Releaser::new(assignment, SETTINGS),
            range: LogRange { start: Offset(0), stable_end: Offset(1) },
            stored: None,
            commit_result: Ok(()),
            is_quota_exceeded: false,
        }
    }

    /// Performs all effects at `second`, and returns their names.
    fn run(&mut self, second: u64) -> String {
        let now = Now { wall: Timestamp(0), mono: Monotonic(0) + Duration::from_secs(second) };
        let mut names = Vec::new();
        loop {
            let conditions = Conditions {
                mono: now.mono,
                wall: now.wall.into(),
                range: Some(self.range),
                is_quota_exceeded: self.is_quota_exceeded,
            };
            let Some(effect) = self.releaser.poll_effect(&conditions) else { return names.join(" ") };
            names.push(self.perform(effect, now));
        }
    }

    fn perform(&mut self, effect: Effect, now: Now) -> &'static str {
        let (name, input) = match effect {
            Effect::OpenLog => ("open", Input::Opened(Ok(()))),
            Effect::Fence(_) => ("fence", Input::Fenced(Ok(()))),
            Effect::Load => ("load", Input::Loaded(Ok(self.stored.clone()))),
            Effect::Locate(_) => panic!("the batch has no leader epoch"),
            Effect::Read { .. } => {
                let data = PartitionData { records: Some(large_batch(1, 0).into()), ..Default::default() };
                self.releaser.on_read(&data, &reader(), now);
                return "read";
            }
            Effect::Commit(transaction) => {
                self.stored = Some(transaction.offset);
                ("commit", Input::Committed(self.commit_result.clone()))
            }
            Effect::Delete(before) => {
                self.range.start = before;
                ("delete", Input::Deleted)
            }
        };
        self.releaser.handle(input, now);
        name
    }
}

#[test]
fn record_waits_for_the_quota_and_is_deleted_a_retention_after_its_commit() {
    let mut host = Host { is_quota_exceeded: true, ..Host::new() };
    assert_eq!(host.run(0), "open fence load read");
    assert!(host.releaser.status().is_throttled);

    host.is_quota_exceeded = false;
    assert_eq!([100, 159, 160, 999].map(|second| host.run(second)), ["commit", "", "delete", ""]);
}

#[test]
fn commit_without_a_response_counts_only_once_its_checkpoint_is_loaded() {
    let mut host = Host { commit_result: Err("timeout".to_owned()), ..Host::new() };
    assert_eq!(host.run(0), "open fence load read commit");

    // The first transaction was aborted, and the second is committed.
    host.stored = None;
    assert_eq!(host.run(100), "open fence load read commit");
    assert_eq!([200, 260].map(|second| host.run(second)), ["open fence load", "delete"]);
    assert_eq!(host.releaser.status().failure, None);
}

#[test]
fn unreadable_checkpoint_allows_no_release_and_no_deletion() {
    let reset =
        StoredOffset { offset: Offset(1), leader_epoch: LeaderEpoch::UNKNOWN, metadata: String::new() };
    let mut host = Host { stored: Some(reset), ..Host::new() };
    assert_eq!([0, 100].map(|second| host.run(second)), ["open fence load"; 2]);
    assert!(host.releaser.status().has_unreadable_checkpoint);
}
