//! The operator's side of a conflict between a cluster and its remote storage
//! (docs/design/recovery.md#evidence).
//!
//! Brokers keep the segments that they do not know, and only read a prefix that another copy of the cluster
//! may use. [`RemoteAdmin`] lists such segments, adopts or deletes them, and gives the prefix to one cluster.
//!
//! The calls to the store block, so the functions of this module must not be called in an async task.

mod delays;
mod survey;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ottla_client::{Client, ConfigChange, ConfigResource, IsolationLevel, OffsetSpec, TopicPartition};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;
use ottla_storage::remote::RemoteStorage;
use ottla_storage::remote::backup::{CLAIM_ID_CONFIG, Owner};
use ottla_storage::remote::proof::OperatorCommand;
use ottla_storage::remote::record::{SegmentEvent, SegmentState};
use ottla_storage::remote::writers::PROBE_ID_CONFIG;
use tokio::runtime::Runtime;

pub use self::delays::OutdatedDelayTopic;
pub use self::survey::{Relation, UnknownPartition, UnknownSegment};
use crate::random_uuid;
use crate::restore::{Progress, check_same_store, cluster_as_owner, produce_events, restore_topic};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A cluster and its remote storage.
pub struct RemoteAdmin<'a> {
    /// The runtime of the client's connections.
    pub runtime: &'a Runtime,
    /// A client that may read and write `__remote_log_metadata`, and alter the brokers' configs.
    pub client: &'a Client,
    /// The object store with the cluster's remote segments and backups.
    pub storage: &'a RemoteStorage,
    /// The observer of the long steps.
    pub progress: &'a dyn Progress,
}

impl RemoteAdmin<'_> {
    /// Returns the owner of the prefix, and the cluster as an owner.
    pub fn owners(&self) -> anyhow::Result<(Option<Owner>, Owner)> {
        Ok((self.storage.owner()?, self.runtime.block_on(cluster_as_owner(self.client))?))
    }

    /// Records the [adoptable](Relation::is_adoptable) segments of `partitions`, and creates their unknown
    /// topics. Returns the warnings.
    ///
    /// Errors: a step has failed, or a partition has not continued after its segments. It can be run again.
    pub fn adopt(&self, partitions: &[UnknownPartition], now: Timestamp) -> anyhow::Result<Vec<String>> {
        // `ends` has the offset at which each continued partition must go on. `topics` has the unknown
        // topics, which are restored as a whole at the end.
        let mut events = Vec::new();
        let mut ends = BTreeMap::new();
        let mut topics = BTreeSet::new();
        for UnknownPartition { partition, segments, .. } in partitions {
            for unknown in segments.iter().filter(|unknown| unknown.relation.is_adoptable()) {
                let segment = match &unknown.segment {
                    Some(segment) if unknown.relation != Relation::UnknownTopic => segment,
                    _ => {
                        topics.insert(&*partition.topic);
                        continue;
                    }
                };

                let states = [SegmentState::CopyStarted, SegmentState::CopyFinished];
                events.extend(states.map(|state| SegmentEvent::new(segment, state)));
                if unknown.relation == Relation::Continues {
                    let end = ends
                        .entry(TopicPartition::new(&*partition.topic, partition.id.partition))
                        .or_default();
                    *end = segment.end_offset.max(*end);
                }
            }
        }

        for segment in partitions.iter().flat_map(UnknownPartition::replaced) {
            let states = [SegmentState::DeleteStarted, SegmentState::DeleteFinished];
            events.extend(states.map(|state| SegmentEvent::new(segment, state)));
        }

        self.runtime.block_on(produce_events(self.client, &events, now))?;

        self.progress.begin("waiting for the leaders", None);
        for (partition, end) in &ends {
            ensure!(
                self.wait(|| Ok(self.offset(partition, OffsetSpec::Latest)? >= *end))?,
                "{partition} has not continued at offset {end}\n  Stop its producers, check that its leader can read the \
                 remote storage, and read that broker's log."
            );
        }

        let mut warnings = Vec::new();
        for topic in topics {
            warnings.extend(restore_topic(
                (self.runtime, self.client),
                self.storage,
                topic,
                now,
                self.progress,
            )?);
        }
        Ok(warnings)
    }

    /// Checks that the cluster writes to this store. A copy of the cluster does not know the segments of the
    /// original, and must not delete them.
    pub fn check_is_writer(&self) -> anyhow::Result<OperatorCommand> {
        self.progress.begin("checking that the cluster writes to this remote storage", None);
        let (owner, cluster) = self.owners()?;

        // Being named as the owner is not enough, because a copy of the cluster has the same identity. So the
        // cluster is also given a random probe id, which must then show up in the store.
        let probe = random_uuid()?.to_string();
        let mut proof = None;
        if owner.as_ref() == Some(&cluster) {
            self.configure(ConfigChange::set(PROBE_ID_CONFIG, &probe))?;
            let seen = self.wait(|| {
                proof = OperatorCommand::check(self.storage, &cluster, &probe)?;
                Ok(proof.is_some())
            });

            // The config is deleted even if the wait has failed.
            self.configure(ConfigChange::delete(PROBE_ID_CONFIG))?;
            seen?;
        }

        proof.context(
            "the cluster does not write to this remote storage; nothing was deleted\n  The segments may be those of \
             another copy of the cluster. If there is none, run `ottla remote claim` first."
        )
    }

    /// Deletes the objects of the unknown segments of `partitions`, and the records that remain of unknown
    /// topics. [`Self::check_is_writer`] returns the `proof`.
    pub fn delete(
        &self,
        partitions: &[UnknownPartition],
        proof: OperatorCommand,
        now: Timestamp,
    ) -> anyhow::Result<()> {
        self.progress.begin("partitions", Some(partitions.len()));
        let mut events = Vec::new();
        for unknown in partitions {
            self.storage.delete_unknown(&unknown.partition, &unknown.objects(), proof)?;
            for segment in &unknown.recorded {
                let states = [SegmentState::DeleteStarted, SegmentState::DeleteFinished];
                events.extend(states.map(|state| SegmentEvent::new(segment, state)));
            }
            self.progress.advance();
        }

        self.runtime.block_on(produce_events(self.client, &events, now))
    }

    /// Makes the cluster the only writer of the prefix. All of its copies then only read it.
    ///
    /// Errors: the cluster does not use this store, or a step has failed. It can be run again.
    pub fn claim(&self) -> anyhow::Result<()> {
        let (_, before) = self.owners()?;
        let claimed = Owner { claim_id: random_uuid()?.to_string(), ..before.clone() };
        self.configure(ConfigChange::set(CLAIM_ID_CONFIG, &claimed.claim_id))?;

        // If the cluster turns out not to use this store, it gets its previous claim id back.
        if let Err(error) =
            check_same_store(self.storage, &claimed, self.client.options().api_timeout, self.progress)
        {
            self.configure(match before.claim_id.as_str() {
                "" => ConfigChange::delete(CLAIM_ID_CONFIG),
                id => ConfigChange::set(CLAIM_ID_CONFIG, id),
            })?;
            return Err(error);
        }

        self.limit_foreign_log_starts()?;
        self.storage.take_over(&claimed)?;

        // The brokers' first backup takes a moment, and a restore needs one.
        self.progress.begin("waiting for the first backup", None);
        if !self.wait(|| Ok(self.storage.cluster_backup(&claimed)?.is_some()))? {
            bail!(
                "the cluster owns the remote storage, but has not written to it yet\n  Run `ottla diagnose`."
            );
        }
        Ok(())
    }

    /// Lowers each log start offset that another copy of the cluster has recorded in the store, to at most
    /// the partition's local log start offset. The records below that are common to both copies. Above it,
    /// this cluster may have other records at the same offsets, which its leaders must not delete.
    fn limit_foreign_log_starts(&self) -> anyhow::Result<()> {
        self.progress.begin("listing the remote storage", None);
        let mut listing = self.storage.list_partitions()?;
        listing.retain(|(_, listed)| !listed.log_start_offsets.is_empty());
        let topics = self.describe_topics(&listing)?;

        for (partition, mut listed) in
            listing.into_iter().filter(|(partition, _)| survey::find(&topics, partition).is_some())
        {
            let name = TopicPartition::new(&*partition.topic, partition.id.partition);
            let limit =
                self.offset(&name, OffsetSpec::EarliestLocal)?.max(self.offset(&name, OffsetSpec::Earliest)?);

            let marked = self.storage.marked_start(&partition, &listed)?;
            if marked.offset > limit {
                self.storage.put_log_start(&partition, (marked.epoch.unwrap_or_default(), limit), None)?;
                listed.log_start_offsets.retain(|offset| *offset > limit);
                self.storage.delete_log_starts(&partition, &listed.log_start_offsets)?;
            }
        }
        Ok(())
    }

    fn configure(&self, change: ConfigChange) -> anyhow::Result<()> {
        Ok(self
            .runtime
            .block_on(self.client.admin().alter_configs(&ConfigResource::BrokerDefault, &[change]))?)
    }

    fn offset(&self, partition: &TopicPartition, spec: OffsetSpec) -> anyhow::Result<Offset> {
        Ok(self
            .runtime
            .block_on(self.client.admin().list_offset(partition, spec, IsolationLevel::ReadUncommitted))?
            .offset
            .unwrap_or_default())
    }

    /// Polls `is_done`, and returns `true` if it holds within the client's API timeout.
    fn wait(&self, mut is_done: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<bool> {
        let start = Instant::now();
        while !is_done()? {
            if start.elapsed() > self.client.options().api_timeout {
                return Ok(false);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(true)
    }
}
