//! The start of a run: it loads or creates the table, and finds the positions from which it continues.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use ottla_metadata::config::flows::{FLOW_USER, NO_FLOW_USER};
use ottla_metadata::config::tables::{ResumeChoice, StopCause, TableMemo};
use ottla_protocol::types::LeaderEpoch;

use super::decisions::{self, Decision};
use super::run::Run;
use super::status::Contents;
use super::{Interruption, Settings, Writer};
use crate::catalog::Table;
use crate::checkpoint::{CHECKPOINT_PROPERTY, Checkpoint, Position, epoch_count};
use crate::commit::{Base, is_own};
use crate::host::Host;
use crate::manifest_list::ManifestList;
use crate::metadata::Metadata;
use crate::rows;
use crate::source::Source;

impl Writer {
    pub(super) async fn start_run(
        &mut self,
        settings: &Settings,
        host: &dyn Host,
    ) -> Result<Run, Interruption> {
        let table = self.load_or_create(settings, host).await?;
        let checkpoint = Checkpoint::of(&table.metadata)?;
        let key = self.check_owner(&table.metadata, &checkpoint, settings)?;

        // A cluster without a memo has seen none of the table's epochs.
        let memo = self.status.memo.or(settings.memo);
        let seen_epoch_count = memo.map_or(Some(0), |memo| memo.epoch_count);
        let truncated_at = memo.and_then(|memo| memo.truncated_at);
        let truncated_at = truncated_at.filter(|commit_id| *commit_id == checkpoint.commit_id);
        self.status.memo = Some(TableMemo {
            table_id: table.metadata.table_id(),
            mode: settings.mode,
            truncated_at,
            epoch_count: seen_epoch_count,
        });
        self.status.contents = Some(Contents::of(&table, &checkpoint));

        let mut positions = checkpoint.positions.clone();
        let is_rolled_back = checkpoint.is_rolled_back(&table.metadata);
        let is_other_topic = !self.topic.has_written(&checkpoint);

        // For another topic, the offsets of the rollback mean nothing either, so that decision covers both.
        if is_other_topic {
            let decision = decisions::other_topic(&checkpoint, &self.topic);
            positions = match decision.choice(checkpoint.commit_id, settings)? {
                ResumeChoice::Reread => log_starts(settings, host).await?,
                ResumeChoice::Skip => adopted(&positions, settings),
            };
        } else if is_rolled_back {
            let restored = self.positions_of_current_snapshot(&table.metadata, settings, host).await?;
            let decision = Decision::rolled_back(restored.is_some());
            if decision.choice(checkpoint.commit_id, settings)? == ResumeChoice::Reread {
                positions = restored.expect("the choice was offered");
            }
        }

        // A cluster that has gone back to a backup uses the later epochs again, so only the batch before a
        // position can reveal that. Compaction may have removed that batch, which then must not pass for a
        // match.
        let is_from_backup =
            seen_epoch_count.is_some_and(|seen| seen < epoch_count(positions.iter().copied()));
        let was_truncated = truncated_at.is_some() || (is_from_backup && settings.is_compacted);

        let base = Base { table, checkpoint, key, is_rollback_accepted: is_rolled_back };
        let mut run = Run::new(base, Source::new(&positions, was_truncated), host)?;
        if is_other_topic || is_rolled_back {
            let cause = if is_other_topic { StopCause::OtherTopic } else { StopCause::RolledBack };
            run.resume(cause);
        }
        Ok(run)
    }

    async fn load_or_create(&mut self, settings: &Settings, host: &dyn Host) -> Result<Table, Interruption> {
        if let Some(table) = self.catalog.load(host).await? {
            return Ok(table);
        }

        // A mount may be missing, or the URL wrong. A new table would lack the history, and look complete.
        self.status.contents = None;
        if let Some(TableMemo { table_id, .. }) = self.status.memo.or(settings.memo) {
            let location = self.warehouse.url_of(&self.warehouse.table_key(&self.topic.name));
            decisions::missing(&location).choice(table_id, settings)?;
        }

        // The first positions are stored at once, so that no later deletion of records goes unnoticed.
        let checkpoint = Checkpoint {
            cluster_id: self.topic.cluster_id.clone(),
            topic: self.topic.name.clone(),
            topic_id: self.topic.id.to_string(),
            user: settings.user.clone(),
            commit_id: super::new_commit_id(host),
            sequence_number: 0,
            committed_at: None,
            row_count: None,
            error_row_count: 0,
            positions: log_starts(settings, host).await?,
        };

        // Without the second property, a catalog would keep the metadata file of every commit.
        let mut properties = BTreeMap::new();
        properties.insert(CHECKPOINT_PROPERTY.to_owned(), checkpoint.to_text());
        properties.insert("write.metadata.delete-after-commit.enabled".to_owned(), "true".to_owned());

        self.catalog.create(&rows::new_table(settings.mode, properties), host).await?;
        self.committed_at = None;
        tracing::info!(topic = self.topic.name, "created the table of a topic");
        Ok(self
            .catalog
            .load(host)
            .await?
            .context("the table was created, but the catalog does not have it")?)
    }

    /// Returns the key of the table's directory. Errors: this writer may not write to the table.
    fn check_owner(
        &self,
        metadata: &Metadata,
        checkpoint: &Checkpoint,
        settings: &Settings,
    ) -> anyhow::Result<String> {
        // Some catalogs ignore the case of names. No decision of one topic's user may open another's table.
        ensure!(
            checkpoint.topic == self.topic.name,
            "the table of this name belongs to a topic with another name: rename that table"
        );

        // A table outlives its topic, and the next user of the name has no right to the old rows.
        let name = &self.topic.name;
        ensure!(
            self.topic.has_written(checkpoint) || settings.is_operator || settings.user == checkpoint.user,
            "the table of this name has the rows of an earlier topic, which another user has written: an operator \
             can drop it, or continue it with `ottla topic alter {name} --set {FLOW_USER}={NO_FLOW_USER}` and \
             `ottla table resume {name}`"
        );
        self.warehouse.key_of(&metadata.location)
    }

    /// Returns the positions up to which a table that was rolled back has the records, if they are known.
    async fn positions_of_current_snapshot(
        &self,
        metadata: &Metadata,
        settings: &Settings,
        host: &dyn Host,
    ) -> anyhow::Result<Option<Vec<Position>>> {
        let ancestors = metadata.ancestors();
        let Some(snapshot) = ancestors.iter().find(|snapshot| is_own(snapshot)) else {
            // Unless some ancestors have expired, Ottla has added no row to this history. A missing parent
            // does not prove that, because pyiceberg removes the id of one that has expired.
            let is_complete = ancestors.last().is_none_or(|oldest| oldest.sequence_number == 1);
            return if is_complete { log_starts(settings, host).await.map(Some) } else { Ok(None) };
        };

        let list = ManifestList::load(snapshot, &self.warehouse, host).await?;
        let checkpoint = list.checkpoint.and_then(|text| Checkpoint::parse(&text).ok());
        Ok(checkpoint
            .filter(|checkpoint| self.topic.has_written(checkpoint))
            .map(|checkpoint| checkpoint.positions))
    }
}

async fn log_starts(settings: &Settings, host: &dyn Host) -> anyhow::Result<Vec<Position>> {
    let offsets = host.offsets((0..).take(settings.partition_count).collect()).await?;
    Ok(offsets.into_iter().map(|range| Position::at(range.start)).collect())
}

/// Returns the positions of another topic for a copy of it, which has the same batches, but may have other
/// epochs. The timestamps stay, so a topic that is no such copy stops the table again.
fn adopted(positions: &[Position], settings: &Settings) -> Vec<Position> {
    let positions = positions.iter().take(settings.partition_count);
    positions.map(|position| Position { leader_epoch: LeaderEpoch::UNKNOWN, ..*position }).collect()
}
