//! The decisions that only the operator can make, because each choice misses records or repeats offsets.

use std::ops::Range;

use ottla_metadata::config::tables::{ResumeChoice, StopCause};
use ottla_protocol::types::Offset;

use super::status::{ResumeOption, Stop};
use super::{Settings, Topic};
use crate::checkpoint::Checkpoint;
use crate::source::Break;

/// A reason to stop, with the ways to continue.
pub(super) struct Decision {
    pub cause: StopCause,
    reason: String,
    options: Vec<ResumeOption>,
}

impl Decision {
    /// Returns the operator's choice, which is one of the options. Errors: there is none yet.
    pub fn choice(self, commit_id: i64, settings: &Settings) -> Result<ResumeChoice, Stop> {
        let Self { cause, reason, options } = self;

        let is_offered = |choice: &ResumeChoice| options.iter().any(|option| option.choice == *choice);
        let choice = settings.resume.choice(commit_id, cause).filter(is_offered);
        choice.ok_or(Stop { commit_id, cause, reason, options })
    }

    /// `can_reread` is `true` if the offsets of the table's current snapshot are known.
    pub fn rolled_back(can_reread: bool) -> Self {
        let mut options = Vec::new();
        if can_reread {
            options.push(reread("the records after the current snapshot become rows again"));
        }
        options.push(skip("the rows that the rollback has removed stay missing"));

        let reason = "another engine has rolled the table back behind Ottla's last commit, or has changed its rows and \
            expired the snapshots that could rule that out".to_owned();
        Self { cause: StopCause::RolledBack, reason, options }
    }
}

pub(super) fn missing(location: &str) -> Decision {
    let reason = format!(
        "the topic has had a table, but there is none at {location}; unless it was dropped, bring it back, or \
         correct the settings of the warehouse and the catalog"
    );
    let options = vec![reread("a new table gets the records that the topic still has")];
    Decision { cause: StopCause::Missing, reason, options }
}

pub(super) fn lost_partitions(partition_count: usize) -> Decision {
    let reason =
        format!("the table has rows of partition {partition_count} or a later one, which the topic has lost");
    let options = vec![
        reread(
            "all rows stay, and other truncated partitions are read again, so an offset can have two rows",
        ),
        skip("all rows stay, and other truncated partitions continue at the table's offsets"),
    ];
    Decision { cause: StopCause::Truncated, reason, options }
}

pub(super) fn other_topic(checkpoint: &Checkpoint, topic: &Topic) -> Decision {
    let reason = if checkpoint.cluster_id == topic.cluster_id {
        format!(
            "the topic was recreated: it has the id {}, but the rows are from {:.100}",
            topic.id, checkpoint.topic_id
        )
    } else {
        format!("the rows are from the topic of this name in another cluster, {:.100}", checkpoint.cluster_id)
    };

    let reason = reason
        + "; for an empty table, first drop this one, or without a catalog delete its directory; after a restore, \
           first import the schemas";

    let options = vec![
        reread("the old rows stay, and all records of this topic are added, so an offset can have two rows"),
        skip(
            "the table continues at its offsets, which is right only for a mirrored or restored copy of that topic",
        ),
    ];
    Decision { cause: StopCause::OtherTopic, reason, options }
}

/// A break in the log of one partition.
pub(super) struct BrokenLog {
    pub partition: usize,
    /// The first offset that the table does not have.
    pub position: Offset,
    pub kind: Break,
    /// The log start offset and the last stable offset.
    pub log: Range<Offset>,
}

impl BrokenLog {
    /// Returns the offset at which the partition continues.
    pub fn next_offset(&self, choice: ResumeChoice) -> Offset {
        let Range { start, end } = self.log;
        let offset = match (self.kind, choice) {
            (Break::Gap(_), _) | (Break::Truncated, ResumeChoice::Reread) => start,
            (Break::Truncated, ResumeChoice::Skip) => self.position.min(end),
        };
        offset.max(start)
    }

    pub fn decision(&self) -> Decision {
        let Self { partition, position, .. } = self;
        let reread_at = self.next_offset(ResumeChoice::Reread);
        let skip_at = self.next_offset(ResumeChoice::Skip);

        if let Break::Gap(start) = self.kind {
            let last = start.0 - 1;
            let reason = format!(
                "the offsets {position} to {last} of partition {partition} were deleted before they became rows"
            );
            let options = vec![skip("the deleted records stay missing, in all partitions")];
            return Decision { cause: StopCause::Gap, reason, options };
        }

        let reason = format!(
            "the table has the offsets below {position} of partition {partition}, but the log has lost or \
             replaced some of them, or cannot be compared after a return to a backup"
        );
        let options = vec![
            reread(format!(
                "all rows stay, and partition {partition} is read again from {reread_at}, so an offset can have two \
                 rows; likewise for other truncated partitions"
            )),
            skip(format!(
                "all rows stay, and partition {partition} continues at {skip_at}, without the new records below \
                 that; likewise for other truncated partitions"
            )),
        ];
        Decision { cause: StopCause::Truncated, reason, options }
    }
}

fn reread(effect: impl Into<String>) -> ResumeOption {
    ResumeOption { choice: ResumeChoice::Reread, effect: effect.into() }
}

fn skip(effect: impl Into<String>) -> ResumeOption {
    ResumeOption { choice: ResumeChoice::Skip, effect: effect.into() }
}
