//! The control of a mirror: its settings, the states of its topics, and its promotion (docs/decisions/0064).
//!
//! Only the brokers have the source's address and credentials, so everything about the source is a query to
//! one of them.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use ottla_client::{ApiError, ConfigChange, ConfigResource, Offset};
use ottla_coordinator::pattern::{JOB_STEPS_MAX, Pattern};
use ottla_metadata::config::mirrors::{self, MirrorState, group_id};
use ottla_metadata::image::ConfigResourceType;
use ottla_mirror::promotion::{self, Obstacle, SourceEnd};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::types::BrokerId;
use ottla_reports::Cluster;
use ottla_reports::format::{counted, list_partitions};
use ottla_reports::mirrors::{Mirror, Mirrors, Status, Topic};
use ottla_reports::report::{MirrorSync, SourceQuery, SourceReply, SourceTask};
use tokio::time::{Instant, sleep};

/// Maximum number of topics in one request.
const TOPICS_MAX: usize = 1_000;
/// Time between two checks of the topics that are being promoted.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The ends of the source's partitions, by topic and index.
pub type Ends = BTreeMap<(String, i32), SourceEnd>;

/// One mirror of a cluster.
pub struct Control<'a> {
    /// The cluster.
    pub cluster: &'a Cluster,
    /// The mirror's name.
    pub name: &'a str,
}

/// Returns all mirrors. Errors: no broker responds, or the user may not describe the cluster.
pub async fn load(cluster: &Cluster) -> anyhow::Result<Mirrors> {
    ottla_reports::mirrors::load(cluster).await.map_err(|error| match error.code() {
        Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            anyhow!("to list the mirrors, the user needs the operation Describe on the cluster")
        }
        _ => anyhow::Error::from(error).context("cannot list the mirrors"),
    })
}

/// Returns the topics of `mirror` that match `pattern`, or all. Errors: it is invalid, or matches none.
pub fn select<'a>(mirror: &'a Mirror, pattern: Option<&str>) -> anyhow::Result<Vec<&'a Topic>> {
    let Some(pattern) = pattern else { return Ok(mirror.topics.iter().collect()) };
    let compiled =
        Pattern::new(pattern).map_err(|reason| anyhow!("`{pattern}` is no valid pattern: {reason}"))?;
    let mut matcher = compiled.matcher(JOB_STEPS_MAX);
    let topics: Vec<_> =
        mirror.topics.iter().filter(|topic| matcher.matches(&topic.name).unwrap_or(false)).collect();
    anyhow::ensure!(!topics.is_empty(), "no topic of the mirror {} matches `{pattern}`", mirror.name);
    Ok(topics)
}

impl Control<'_> {
    /// Returns the mirror, or `None` if it is not started.
    pub async fn find(&self) -> anyhow::Result<Option<Mirror>> {
        let all = load(self.cluster).await?;
        Ok(all.mirrors.into_iter().find(|mirror| mirror.name == self.name))
    }

    /// Asks a broker about the source. Errors: the broker's reason.
    pub async fn ask(&self, node: BrokerId, task: SourceTask) -> anyhow::Result<SourceReply> {
        let query = SourceQuery { name: self.name.to_owned(), task };
        match self.cluster.query(node, &query).await {
            Ok(result) => result.map_err(anyhow::Error::msg),
            Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                bail!("to control a mirror, the user needs the operation Alter on the cluster")
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the broker that synchronizes `mirror`, or any.
    pub async fn broker(&self, mirror: Option<&Mirror>) -> anyhow::Result<BrokerId> {
        match mirror.and_then(|mirror| mirror.synchronizer) {
            Some(id) => Ok(BrokerId(id)),
            None => self.cluster.brokers().await?.first().copied().context("the cluster has no broker"),
        }
    }

    /// Changes the mirror's settings.
    pub async fn configure(&self, changes: &[ConfigChange]) -> anyhow::Result<()> {
        Ok(self.cluster.admin().alter_configs(&ConfigResource::Group(group_id(self.name)), changes).await?)
    }

    /// Pauses `topics`, apart from those that are being promoted.
    pub async fn pause(&self, topics: &[&Topic]) -> anyhow::Result<()> {
        self.alter_topics(topics, |_| vec![(mirrors::STATE, MirrorState::Paused.name().to_owned())]).await
    }

    /// Resumes `topics`, and makes their failed partitions try again.
    pub async fn resume(&self, topics: &[&Topic], skips_gap: bool) -> anyhow::Result<()> {
        let configs = |topic: &Topic| {
            let mut configs = vec![(mirrors::STATE, MirrorState::Mirroring.name().to_owned())];
            if !matches!(topic.status, Status::Mirroring | Status::Stalled) {
                configs.push((mirrors::ATTEMPT, topic.attempt.saturating_add(1).to_string()));
                configs.push((mirrors::SKIP_GAP, skips_gap.to_string()));
            }
            configs
        };
        self.alter_topics(topics, configs).await
    }

    async fn alter_topics(
        &self,
        topics: &[&Topic],
        configs: impl Fn(&Topic) -> Vec<(&'static str, String)>,
    ) -> anyhow::Result<()> {
        let config = |(key, value): (&str, _)| AlterableConfig {
            name: key.to_owned(),
            config_operation: 0,
            value: Some(value),
        };
        for topics in topics.chunks(TOPICS_MAX) {
            let resources = topics.iter().filter(|topic| topic.status != Status::Stopping).map(|topic| {
                AlterConfigsResource {
                    resource_type: ConfigResourceType::Topic.id(),
                    resource_name: topic.name.clone(),
                    configs: configs(topic).into_iter().map(config).collect(),
                }
            });
            let request =
                IncrementalAlterConfigsRequest { resources: resources.collect(), validate_only: false };
            for result in self.cluster.client().send_to_any(&request).await?.responses {
                ApiError::check(result.error_code, result.error_message)
                    .with_context(|| format!("cannot change the topic {}", result.resource_name))?;
            }
        }
        Ok(())
    }

    /// Reads the ends of `topics` at the source, through the broker `node`.
    pub async fn source_ends(&self, node: BrokerId, topics: &[&Topic]) -> anyhow::Result<Ends> {
        let mut all = Ends::new();
        for topics in topics.chunks(TOPICS_MAX) {
            let names = topics.iter().map(|topic| topic.name.clone()).collect();
            let SourceReply::Ends(ends) = self.ask(node, SourceTask::Ends(names)).await? else {
                bail!(UNEXPECTED)
            };
            let end = |end, stable_end| SourceEnd { end: Offset(end), stable_end: Offset(stable_end) };
            all.extend(ends.into_iter().map(|it| ((it.topic, it.partition), end(it.end, it.stable_end))));
        }
        Ok(all)
    }

    /// Synchronizes topics, offsets, ACLs and schemas now, on the broker `node`.
    pub async fn synchronize(&self, node: BrokerId) -> anyhow::Result<MirrorSync> {
        match self.ask(node, SourceTask::Synchronize).await? {
            SourceReply::Synchronized(sync) => Ok(sync),
            _ => bail!(UNEXPECTED),
        }
    }

    /// Begins the promotion of the topics of `mirror` that match `pattern`, or of all. It cannot be taken
    /// back, and the nodes complete it.
    pub async fn begin_promotion(&self, mirror: &Mirror, pattern: Option<&str>) -> anyhow::Result<()> {
        let topics = select(mirror, pattern)?;
        self.alter_topics(&topics, |_| vec![(mirrors::STATE, MirrorState::Stopping.name().to_owned())])
            .await?;
        self.deselect(mirrors::PROMOTED_TOPICS, &mirror.selection.promoted_topics, pattern).await
    }

    /// Deletes the copies of `mirror` that match `pattern`, and excludes them. Without one, it deletes all,
    /// and the mirror. Errors: one is being promoted.
    pub async fn delete(&self, mirror: &Mirror, pattern: Option<&str>) -> anyhow::Result<()> {
        self.deselect(mirrors::EXCLUDED_TOPICS, &mirror.selection.excluded_topics, pattern).await?;
        // A synchronization that is in progress may still create topics.
        sleep(10 * POLL_INTERVAL).await;
        if let Some(mirror) = self.find().await? {
            for topic in select(&mirror, pattern)? {
                anyhow::ensure!(topic.status != Status::Stopping, "{} is being promoted", topic.name);
                self.cluster
                    .admin()
                    .delete_topics(&[&*topic.name])
                    .await?
                    .into_iter()
                    .try_for_each(|it| it.1)?;
            }
        }
        if pattern.is_none() { self.remove().await } else { Ok(()) }
    }

    /// Adds `pattern` to the config `key`, whose value is `known`. Without one, the mirror selects no topics.
    async fn deselect(&self, key: &str, known: &str, pattern: Option<&str>) -> anyhow::Result<()> {
        let change = pattern.map(|pattern| ConfigChange::set(key, mirrors::either(known, pattern)));
        self.configure(&[change.unwrap_or(ConfigChange::delete(mirrors::TOPICS))]).await
    }

    /// Waits until no broker has a topic of the mirror that is being promoted, and returns the mirror if it
    /// still exists. Errors: that takes longer than `timeout`.
    pub async fn await_promotion(
        &self,
        topics: &[&Topic],
        timeout: Duration,
    ) -> anyhow::Result<Option<Mirror>> {
        let deadline = Instant::now() + timeout;
        loop {
            let mirror = self.find().await?;
            let is_promoted = |name: &&String| topics.binary_search_by(|it| it.name.cmp(name)).is_ok();
            let left: Vec<_> = mirror
                .iter()
                .flat_map(|it| &it.topics)
                .map(|it| &it.name)
                .filter(is_promoted)
                .cloned()
                .collect();
            if left.is_empty() {
                return Ok(mirror);
            }
            if Instant::now() >= deadline {
                bail!(
                    "some topics are not writable yet: {}\n  Their partitions need leaders and enough in-sync replicas; see \
                     `ottla diagnose`. The promotion continues by itself.",
                    list_partitions(&left)
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Removes the settings of a mirror that has no topics.
    pub async fn remove(&self) -> anyhow::Result<()> {
        self.configure(&mirrors::GROUP_KEYS.map(ConfigChange::delete)).await
    }
}

const UNEXPECTED: &str = "the broker has answered another query";

/// Returns one sentence for each reason why a promotion of `topics` could lose records. `earlier` and `ends`
/// are two readings of the source, before and after the status of the topics.
#[must_use]
pub fn obstacles(topics: &[&Topic], earlier: &Ends, ends: &Ends) -> Vec<String> {
    let mut by_reason = BTreeMap::<&str, Vec<String>>::new();
    let mut lag = 0u64;
    for topic in topics.iter().filter(|topic| topic.status != Status::Stopping) {
        let count = ends.range((topic.name.clone(), 0)..=(topic.name.clone(), i32::MAX)).count();
        for index in (0..).take(count.max(topic.partition_count)) {
            let key = (topic.name.clone(), index);
            let copy = topic.partitions.binary_search_by_key(&index, |it| it.partition);
            let copy = copy.ok().map(|found| &topic.partitions[found]);
            let readings = earlier.get(&key).zip(ends.get(&key)).zip(copy.and_then(|it| it.committed_end));
            let reason = match readings
                .map(|((earlier, end), own)| promotion::obstacle(*earlier, *end, Offset(own)))
            {
                _ if copy.is_some_and(|it| it.failure.is_some()) => "partitions have failed",
                _ if topic.status == Status::Paused => "partitions are paused until `ottla mirror resume`",
                None => "partitions are new, or have no leader",
                Some(Some(Obstacle::ActiveProducer)) => "producers still write to the source",
                Some(Some(Obstacle::OpenTransaction)) => "transactions are open at the source",
                Some(Some(Obstacle::Lag(count))) => {
                    lag = lag.saturating_add(count);
                    LAGGING
                }
                Some(Some(Obstacle::Ahead)) => "the source has fewer records than the copy",
                // Equal ends prove nothing unless the leader has found that the logs agree.
                Some(None) if copy.is_some_and(|it| !it.is_caught_up || it.has_open_transaction) => {
                    "the copy is not confirmed against the source"
                }
                Some(None) => continue,
            };
            by_reason.entry(reason).or_default().push(format!("{}-{index}", topic.name));
        }
    }
    let sentences = by_reason.into_iter().map(|(reason, partitions)| match reason {
        LAGGING => format!("{reason} by {}: {}", counted(lag, "record"), list_partitions(&partitions)),
        _ => format!("{reason}: {}", list_partitions(&partitions)),
    });
    sentences.collect()
}

const LAGGING: &str = "the copy is behind";
