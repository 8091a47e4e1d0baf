//! A restore from the trash, and the check of its result.
//!
//! A leader logs what a restored partition lacks before it responds to ListOffsets. So the restore is
//! complete if every partition has responded, and no broker has logged a loss since the restore began.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join, join_all};
use ottla_client::{AutoCreate, Error, IsolationLevel, NewTopic, OffsetSpec, TopicPartition};
use ottla_metadata::trash::{REPLACE_KEY, RESTORE_KEY};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::{BrokerId, TopicId};
use serde::Serialize;
use tokio::time::Instant;

use super::POLL_INTERVAL;
use crate::Cluster;
use crate::report::{LogMark, PartitionLoss, RestoreLosses, RestoreLossesQuery, TrashedTopic};

/// Maximum time to wait until the metadata of all brokers has the restored topic.
const METADATA_WAIT: Duration = Duration::from_secs(10);

/// The restore of one entry.
#[derive(Clone, Copy)]
pub struct Restore<'a> {
    /// The cluster whose trash has the entry.
    pub cluster: &'a Cluster,
    /// The deleted topic to restore.
    pub entry: &'a TrashedTopic,
    /// The id of the topic that has the name now, and that goes to the trash instead.
    pub replaced: Option<TopicId>,
}

/// The state of a topic after its restore.
#[derive(Debug, Serialize)]
pub struct Restored {
    /// The topic's name.
    pub topic: String,
    /// Its id.
    pub topic_id: String,
    /// Its partitions, by index.
    pub partitions: Vec<RestoredPartition>,
    /// One lowercase clause for each loss that a broker has reported.
    pub missing: Vec<String>,
    /// One lowercase clause for each partition or broker that could not be checked.
    pub unchecked: Vec<String>,
}

/// The offsets of a restored partition. They are `None` if it has not responded.
#[derive(Debug, Serialize)]
pub struct RestoredPartition {
    /// The partition's index.
    pub partition: i32,
    /// The log start offset.
    pub start_offset: Option<i64>,
    /// The high watermark.
    pub end_offset: Option<i64>,
}

/// The brokers before the restore, each with the end of its log if it has responded.
type Marks = BTreeMap<BrokerId, Option<LogMark>>;

impl Restored {
    /// Returns `true` if everything was checked, and nothing is missing.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.missing.is_empty() && self.unchecked.is_empty()
    }
}

impl Restore<'_> {
    /// Checks that the controller would accept the restore. Errors: those of [`Self::run`].
    pub async fn validate(self) -> Result<(), Error> {
        let results = self.cluster.admin().validate_topics(&[self.request()]).await?;
        results.into_iter().try_for_each(|(_, result)| result.map(drop)).map_err(|error| self.reworded(error))
    }

    /// Restores the topic, and waits for its partitions, at most for the client's API timeout.
    ///
    /// Errors: the controller rejects the restore or does not respond. Any later failure is part of the
    /// result.
    pub async fn run(self) -> Result<Restored, Error> {
        // The marks are taken first, so that every loss that the restore reveals is logged after them.
        let marks = self.marks().await;

        self.cluster.admin().create_topic(&self.request()).await.map_err(|error| self.reworded(error))?;

        let mut restored = Restored {
            topic: self.entry.topic.clone(),
            topic_id: self.entry.topic_id.clone(),
            partitions: Vec::new(),
            missing: Vec::new(),
            unchecked: Vec::new(),
        };

        // The order matters: a leader has logged its losses only once it has responded to ListOffsets.
        let lagging = self.wait_for_metadata(&marks).await;
        self.list_offsets(&mut restored).await;
        self.collect_losses(&marks, &lagging, &mut restored).await;
        Ok(restored)
    }

    /// Returns the request for the restore, which is a CreateTopics with special configs.
    fn request(self) -> NewTopic {
        let topic = NewTopic::new(&self.entry.topic).config(RESTORE_KEY, &self.entry.topic_id);
        match self.replaced {
            Some(id) => topic.config(REPLACE_KEY, id.to_string()),
            None => topic,
        }
    }

    fn reworded(self, error: Error) -> Error {
        match error {
            Error::Api { error, .. } => {
                Error::Api { what: format!("restore topic `{}`", self.entry.topic), error }
            }
            other => other,
        }
    }

    async fn query(self, broker: BrokerId, since: Option<LogMark>) -> Option<RestoreLosses> {
        let query = RestoreLossesQuery { topic: self.entry.topic.clone(), since };
        self.cluster.query(broker, &query).await.ok()
    }

    async fn marks(self) -> Marks {
        let brokers: Vec<BrokerId> = self.cluster.client().cluster().brokers.keys().copied().collect();
        let mark =
            async |broker: BrokerId| (broker, self.query(broker, None).await.map(|result| result.mark));
        join_all(brokers.into_iter().map(mark)).await.into_iter().collect_map()
    }

    /// Waits until the brokers that have responded before have the restored topic, and returns those that
    /// still lack it. ListOffsets goes by name, so such a broker could respond for the replaced topic.
    async fn wait_for_metadata(self, marks: &Marks) -> Vec<BrokerId> {
        let deadline = Instant::now() + METADATA_WAIT;
        let mut lagging: Vec<BrokerId> = marks.keys().copied().filter(|id| marks[id].is_some()).collect();

        loop {
            let results = join_all(lagging.iter().map(|broker| self.query(*broker, None))).await;

            // `retain` visits the brokers in order, which is also the order of `results`.
            let mut ids = results.into_iter().map(|result| result?.topic_id);
            lagging.retain(|_| ids.next().flatten().as_ref() != Some(&self.entry.topic_id));

            if lagging.is_empty() || Instant::now() >= deadline {
                return lagging;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Adds the offsets of each partition to `restored`, and notes the partitions that do not respond as
    /// unchecked.
    async fn list_offsets(self, restored: &mut Restored) {
        let name = self.entry.topic.as_str();
        let admin = self.cluster.admin();

        // The client may know the leaders of the replaced topic. If this fails, the requests below do too.
        drop(self.cluster.client().refresh(&[name], AutoCreate::Forbidden).await);

        let queries = |spec| -> Vec<_> {
            (0..).take(self.entry.partitions).map(|index| (TopicPartition::new(name, index), spec)).collect()
        };
        let earliest = queries(OffsetSpec::Earliest);
        let latest = queries(OffsetSpec::Latest);
        let (starts, ends) = join(
            admin.list_offsets(&earliest, IsolationLevel::ReadUncommitted),
            admin.list_offsets(&latest, IsolationLevel::ReadUncommitted),
        )
        .await;

        for ((partition, start), (_, end)) in starts.into_iter().zip(ends) {
            if let Some(error) = start.as_ref().err().or(end.as_ref().err()) {
                restored.unchecked.push(format!("{partition} is not available: {error}"));
            }
            restored.partitions.push(RestoredPartition {
                partition: partition.partition,
                start_offset: start.ok().and_then(|listed| listed.offset).map(|offset| offset.0),
                end_offset: end.ok().and_then(|listed| listed.offset).map(|offset| offset.0),
            });
        }
    }

    /// Adds the losses that the brokers have logged since `marks` to `restored`. A broker that cannot tell,
    /// or that is one of `lagging`, is noted as unchecked.
    async fn collect_losses(self, marks: &Marks, lagging: &[BrokerId], restored: &mut Restored) {
        let Some(brokers) = self.possible_leaders(marks).await else {
            restored.unchecked.push("the brokers of the topic are unknown".to_owned());
            return;
        };

        let losses_of = async |broker: BrokerId| {
            let since = marks.get(&broker).copied().flatten()?;
            self.query(broker, Some(since)).await?.losses
        };
        let results = join_all(brokers.iter().map(|broker| losses_of(*broker))).await;

        for (broker, losses) in brokers.into_iter().zip(results) {
            if losses.is_none() || lagging.contains(&broker) {
                restored.unchecked.push(format!(
                    "broker {broker} has not reported all that it has found; search its log for \"from the trash\""
                ));
            }
            restored.missing.extend(losses.iter().flatten().map(|loss| self.describe(loss)));
        }
    }

    /// Returns the brokers that may have led a partition since the restore: the replicas that were unfenced
    /// before it, or that are now.
    async fn possible_leaders(self, marks: &Marks) -> Option<BTreeSet<BrokerId>> {
        let (_, topic) = self.cluster.admin().describe_topics(&[&self.entry.topic]).await.ok()?.pop()?;
        let topic = topic.ok().filter(|topic| topic.id.to_string() == self.entry.topic_id)?;

        let metadata = self.cluster.client().cluster();
        let replicas = topic.partitions.iter().flat_map(|partition| partition.replicas.iter().copied());
        Some(replicas.filter(|id| marks.contains_key(id) || metadata.brokers.contains_key(id)).collect_set())
    }

    fn describe(self, loss: &PartitionLoss) -> String {
        let place = loss.offset.map(|offset| format!(", from offset {offset}")).unwrap_or_default();
        format!("{}-{}{place}: {}", self.entry.topic, loss.partition, loss.cause)
    }
}
