//! The replay of `_schemas`, and the refreshes that wait for it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use ottla_client::{AutoCreate, IsolationLevel, NewTopic, OffsetSpec, TopicFetch};
use ottla_metadata::image::MetadataImage;
use ottla_metadata::topic_name::SCHEMAS;
use ottla_protocol::budget::Tenant;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::record::BatchView;
use ottla_protocol::record::control::may_reset_producers;
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::record::reader::{RecordReader, StoredRecord, complete_batches};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, TopicId, TopicPartition};
use ottla_registry::record::USER_HEADER;
use ottla_registry::state::State;
use tokio::time::{Instant, sleep, timeout};

use super::{Service, Snapshot};

/// Maximum size in bytes that one fetch asks for.
const FETCH_SIZE: i32 = 4 << 20;
/// Maximum time for which the leader holds a fetch, in milliseconds.
const FETCH_WAIT_MS: i32 = 10_000;
/// Maximum size in bytes of a decompressed batch.
const DECOMPRESSED_SIZE_MAX: usize = 128 << 20;
/// Maximum time of one attempt to refresh.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause after a failed attempt. It is ten times as long after [`FAILURE_TIME_MIN`].
const BACKOFF: Duration = Duration::from_millis(50);
/// Time for which attempts fail before that is reported, and before they slow down.
const FAILURE_TIME_MIN: Duration = Duration::from_secs(5);
/// Time without a response after which the topic is read again, because tombstones may have been removed.
const RELOAD_AFTER: Duration = Duration::from_secs(600);
/// Maximum number of skipped records that are reported.
const SKIPPED_COUNT_MAX: usize = 5;

/// The topic's incarnation, its leader and the leader's epoch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Leadership {
    pub topic_id: TopicId,
    /// It is negative if the partition has no leader.
    pub leader: BrokerId,
    pub epoch: LeaderEpoch,
}

/// A pass over the topic.
struct Replay {
    snapshot: Snapshot,
    /// The epoch of the last batch, with which a leader detects that its log differs.
    last_epoch: LeaderEpoch,
    /// `false` until the pass has reached the end. An earlier state may have deleted schemas.
    is_published: bool,
    /// `true` if the leader could not read a batch before the replay had caught up.
    has_met_corruption: bool,
    skipped: Vec<String>,
    responded_at: Instant,
}

/// The time at which the current series of failed attempts began, if there is one.
#[derive(Default)]
struct Failures(Option<Instant>);

/// Returns the leadership of the topic's only partition, or `None` if the topic does not exist.
pub(super) fn leadership(image: &MetadataImage) -> Option<Leadership> {
    let topic = image.topics.by_name(SCHEMAS)?;
    let partition = topic.partitions.get(&0)?;
    Some(Leadership { topic_id: topic.id, leader: partition.leader, epoch: partition.leader_epoch })
}

impl Service {
    /// Publishes a snapshot after each change of the topic, from the first refresh on.
    pub(super) async fn follow(&self) -> Infallible {
        let _ = self.shared.requested.subscribe().wait_for(|refresh| refresh.0 > 0).await.map(drop);

        let mut replay = self.new_replay(None);
        let mut failures = Failures::default();
        let mut was_lost = None;
        loop {
            let current = leadership(&self.monitor.sources.image());
            let topic_id = current.map(|current| current.topic_id);
            if replay.snapshot.topic_id != topic_id
                || (current.is_some() && replay.responded_at.elapsed() > RELOAD_AFTER)
            {
                replay = self.new_replay(topic_id);
            }

            let Some(leader) = current else {
                self.publish(&mut replay, &mut was_lost);
                self.until_changed(None).await;
                continue;
            };

            let fetched = tokio::select! {
                fetched = self.fetch(&mut replay, leader) => fetched,
                () = self.until_changed(current) => continue,
            };

            let result = match fetched {
                Ok(data) => {
                    let high_watermark = Offset(data.high_watermark);
                    let reader =
                        self.monitor.sources.budgets.record_reader(&Tenant::Cluster, DECOMPRESSED_SIZE_MAX);
                    let applying =
                        tokio::task::spawn_blocking(move || (replay.apply(&data, &reader), replay));
                    let Ok((result, applied)) = applying.await else { return std::future::pending().await };
                    replay = applied;
                    replay.snapshot.leader_epoch = leader.epoch;
                    replay.responded_at = Instant::now();
                    if replay.is_published || replay.snapshot.end >= high_watermark {
                        self.publish(&mut replay, &mut was_lost);
                    }
                    result
                }
                Err(error) => Err(error),
            };
            self.report_attempt(&mut failures, result).await;
        }
    }

    /// Finishes the requested refreshes. Those that arrive during one share the next.
    pub(super) async fn serve_refreshes(&self) -> Infallible {
        let mut requested = self.shared.requested.subscribe();
        let mut failures = Failures::default();
        loop {
            let finished = *self.shared.finished.borrow();
            let Ok(refresh) = requested.wait_for(|refresh| *refresh > finished).await.map(|refresh| *refresh)
            else {
                continue;
            };

            let current = leadership(&self.monitor.sources.image());
            let result = tokio::select! {
                result = timeout(ATTEMPT_TIMEOUT, self.catch_up(current)) => result,
                () = self.until_changed(current) => continue,
            };
            let result = result.unwrap_or_else(|_| Err(anyhow!("the topic {SCHEMAS} was not read in time")));

            if result.is_ok() {
                self.shared.finished.send_replace(refresh);
            }
            self.report_attempt(&mut failures, result).await;
        }
    }

    /// Waits for a snapshot with all committed records.
    async fn catch_up(&self, leadership: Option<Leadership>) -> anyhow::Result<()> {
        let [_, client] = self.clients().await?;
        let Some(Leadership { topic_id, epoch, .. }) = leadership else {
            // This node's image may lack a topic that another node has just created. So ask the controller to
            // validate its creation, which fails if the topic exists.
            let results =
                client.admin().validate_topics(&[NewTopic::new(SCHEMAS).replication_factor(1)]).await?;
            for (_, result) in results {
                result?;
            }
            self.snapshot_with(|snapshot| snapshot.topic_id.is_none()).await;
            return Ok(());
        };

        let partition = TopicPartition::new(SCHEMAS, 0);
        let listed = client
            .admin()
            .list_offset(&partition, OffsetSpec::Latest, IsolationLevel::ReadUncommitted)
            .await?;
        let end = listed.offset.context("the leader returned no offset")?;
        let epoch = epoch.max(listed.leader_epoch);
        self.snapshot_with(|snapshot| {
            snapshot.topic_id == Some(topic_id) && snapshot.end >= end && snapshot.leader_epoch >= epoch
        })
        .await;
        Ok(())
    }

    /// Waits until the topic or its leader differs from `known`.
    pub(super) async fn until_changed(&self, known: Option<Leadership>) {
        if self.monitor.sources.images.clone().wait_for(|image| leadership(image) != known).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    async fn fetch(
        &self,
        replay: &mut Replay,
        Leadership { topic_id, leader, epoch }: Leadership,
    ) -> anyhow::Result<PartitionData> {
        anyhow::ensure!(leader.0 >= 0, "the topic {SCHEMAS} has no leader");
        let [client, _] = self.clients().await?;
        if !client.cluster().brokers.contains_key(&leader) {
            client.refresh(&[], AutoCreate::Forbidden).await?;
        }

        // Refreshes wait for the first response of a new leader.
        let is_following = replay.is_published && replay.snapshot.leader_epoch == epoch;
        let wait_ms = if is_following { FETCH_WAIT_MS } else { 0 };
        let fetch = TopicFetch::new(SCHEMAS, topic_id)
            .partition(0, replay.snapshot.end, FETCH_SIZE)
            .current_leader_epoch(epoch)
            .last_fetched_epoch(replay.last_epoch)
            .wait_for(1, wait_ms);

        // An abandoned long poll would hold up the next request on its connection.
        let client = if is_following { client } else { self.renew_poll_client().await? };
        let data = client.fetch_partition(leader, fetch).await?.context("the leader returned no data")?;

        if data.diverging_epoch.end_offset >= 0
            || ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE
        {
            let partition = TopicPartition::new(SCHEMAS, 0);
            let first = client
                .admin()
                .list_offset(&partition, OffsetSpec::Earliest, IsolationLevel::ReadUncommitted)
                .await?;
            *replay = self.new_replay(Some(topic_id));
            replay.snapshot.end = first.offset.unwrap_or_default();
            bail!("the topic {SCHEMAS} was truncated");
        }

        let is_unreadable = [ErrorCode::KAFKA_STORAGE_ERROR, ErrorCode::CORRUPT_MESSAGE]
            .contains(&ErrorCode(data.error_code));
        replay.has_met_corruption |= is_unreadable && !replay.is_published;
        ottla_client::ApiError::check(data.error_code, None)?;

        // The repair may have removed the tombstone of a schema that is already replayed.
        if replay.has_met_corruption {
            *replay = self.new_replay(Some(topic_id));
            bail!("the topic {SCHEMAS} is readable again, and is loaded from its start");
        }
        Ok(data)
    }

    async fn renew_poll_client(&self) -> anyhow::Result<ottla_client::Client> {
        let mut cached = self.clients.lock().await;
        let (_, [polls, _]) = cached.as_mut().context("not connected")?;
        *polls = polls.with_own_connections();
        Ok(polls.clone())
    }

    fn new_replay(&self, topic_id: Option<TopicId>) -> Replay {
        let state = self
            .shared
            .snapshot
            .load()
            .as_ref()
            .map_or_else(State::default, |snapshot| snapshot.state.emptied());
        Replay {
            snapshot: Snapshot { state, topic_id, end: Offset::ZERO, leader_epoch: LeaderEpoch::UNKNOWN },
            last_epoch: LeaderEpoch::UNKNOWN,
            is_published: false,
            has_met_corruption: false,
            skipped: Vec::new(),
            responded_at: Instant::now(),
        }
    }

    /// Makes the state of `replay` the one that requests see, and reports the schemas that the topic has
    /// lost. `was_lost` holds the state from before such a loss, until those schemas are back.
    fn publish(&self, replay: &mut Replay, was_lost: &mut Option<State>) {
        let new = &replay.snapshot;
        let old = self.shared.snapshot.load_full();

        let position = |snapshot: &Snapshot| (snapshot.topic_id, snapshot.end, snapshot.leader_epoch);
        let is_first = !replay.is_published;
        replay.is_published = true;
        if !is_first && old.as_deref().map(position) == Some(position(new)) {
            return;
        }

        // A new replay may lack schemas of the old snapshot. That counts as a loss only if the topic is
        // another one, is shorter or has another leader epoch. Otherwise it was read again after a long
        // pause, and the missing schemas were deleted in that time.
        let is_rewound = |old: &Snapshot| {
            old.topic_id != new.topic_id || old.end > new.end || old.leader_epoch != new.leader_epoch
        };
        if is_first
            && let Some(old) = old
            && is_rewound(&old)
        {
            was_lost.get_or_insert_with(|| old.state.clone());
        }
        let lost_count = was_lost.as_ref().map_or(0, |earlier| new.state.count_lost_from(earlier));
        if lost_count == 0 {
            *was_lost = None;
        }
        if is_first && lost_count > 0 {
            tracing::error!(
                lost_count,
                "the topic {SCHEMAS} has lost schemas; this node does not reuse their ids"
            );
        }

        self.shared.snapshot.store(Some(Arc::new(new.clone())));
        self.published.send_replace(());
        let mut report = self.shared.lock_report();
        report.lost_count = lost_count;
        report.skipped = replay.skipped.clone();
    }

    /// Reports a failure that has lasted, and pauses after any.
    async fn report_attempt(&self, failures: &mut Failures, result: anyhow::Result<()>) {
        let Err(error) = result else {
            if failures.0.take().is_some() {
                self.shared.lock_report().read_error = None;
            }
            return;
        };

        let has_lasted = failures.0.get_or_insert_with(Instant::now).elapsed() >= FAILURE_TIME_MIN;
        let error = format!("{error:#}");
        if has_lasted && self.shared.lock_report().read_error.replace(error.clone()).is_none() {
            tracing::warn!(error, "failed to read the topic of the schema registry; retrying");
        }
        sleep(if has_lasted { 10 * BACKOFF } else { BACKOFF }).await;
    }
}

impl Replay {
    /// Replays the batches of a response.
    ///
    /// Errors: a batch cannot be read. Skipping it could give its ids to other schemas.
    fn apply(&mut self, data: &PartitionData, reader: &RecordReader) -> anyhow::Result<()> {
        for (header, batch) in complete_batches(data.records.as_deref().unwrap_or_default()) {
            let corrupt = || anyhow!("the batch that ends at the offset {} is corrupt", header.last_offset());
            let mut epoch = self.last_epoch;
            if let AnyHeader::Current(header) = &header {
                BatchView::first_of(batch)
                    .ok()
                    .and_then(|view| view.verify_crc().ok())
                    .ok_or_else(corrupt)?;
                epoch = header.leader_epoch;

                // The header decides, because compaction may have emptied the batch.
                if may_reset_producers(header) {
                    self.snapshot.state.replay_promotion();
                }
            }

            let visited = reader.visit(batch, &mut |record| self.apply_record(record));
            visited.with_context(|| {
                format!("cannot read the batch that ends at the offset {}", header.last_offset())
            })?;
            self.last_epoch = epoch;
            self.snapshot.end = self.snapshot.end.max(header.next_offset());
        }
        Ok(())
    }

    fn apply_record(&mut self, StoredRecord { offset, key, value, headers, .. }: StoredRecord<'_>) {
        let user = headers
            .into_iter()
            .find(|header| header.key == USER_HEADER.as_bytes())
            .and_then(|header| str::from_utf8(header.value?).ok());

        if offset >= self.snapshot.end
            && let Err(error) =
                self.snapshot.state.replay(key.unwrap_or_default(), value, user.unwrap_or_default())
            && self.skipped.len() < SKIPPED_COUNT_MAX
        {
            tracing::warn!(%offset, %error, "skipped a record of the topic {SCHEMAS}");
            // The error can quote the record, which the readers of findings may not be allowed to see.
            self.skipped.push(format!("The record at offset {offset} is invalid; the log has the reason."));
        }
    }
}
