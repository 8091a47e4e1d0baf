//! The control of a mirror: its settings, the states of its topics, and its promotion
//! (docs/design/copies.md#mirrors).
//!
//! Only the brokers have the source's address and credentials, so everything about the source is a query to
//! one of them.

mod delays;
mod proof;
mod starts;

use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use ottla_client::{ApiError, ConfigChange, ConfigResource};
use ottla_metadata::config::mirrors::{self, MirrorState, group_id};
use ottla_metadata::image::ConfigResourceType;
use ottla_metadata::inventory::StateKind;
use ottla_metadata::pattern::{JOB_STEPS_MAX, Pattern};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::types::BrokerId;
use ottla_reports::Cluster;
use ottla_reports::format::list_partitions;
use ottla_reports::mirrors::{Mirror, Mirrors, Status, Topic};
use ottla_reports::report::{MirrorSync, SourceQuery, SourceReply, SourceTask, StateVerdict};
use tokio::time::{Instant, sleep};

pub use self::proof::{Choices, Comparison, LaterStart, Ranges, Surplus};
pub use self::starts::{Starts, names_of};

/// Maximum number of topics in one request.
const TOPICS_MAX: usize = 1_000;
/// Time between two checks of the topics that are being promoted.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum time until the brokers report a change of a mirror's settings.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// One mirror of a cluster.
pub struct Control<'a> {
    /// The cluster that has the copies.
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

    /// Sends `task`, a query about the source, to the broker `node`. Errors: the broker's reason.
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

    /// Returns the broker that synchronizes `mirror`, or any broker if there is no such mirror or
    /// synchronizer.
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

            // A new attempt number makes the failed partitions start again.
            if !matches!(topic.status, Status::Mirroring | Status::Stalled) {
                configs.push((mirrors::ATTEMPT, topic.attempt.saturating_add(1).to_string()));
                configs.push((mirrors::SKIP_GAP, skips_gap.to_string()));
            }
            configs
        };
        self.alter_topics(topics, configs).await
    }

    /// Gives the copies of `mirror` that match `pattern`, or all, a lower retention of their source at once.
    ///
    /// Errors: the configs of one of them do not follow.
    pub async fn accept_retention(&self, mirror: &Mirror, pattern: Option<&str>) -> anyhow::Result<()> {
        for topic in select(mirror, pattern)? {
            let is_halted = matches!(topic.status, Status::Paused | Status::Failed);
            anyhow::ensure!(
                !is_halted,
                "{} does not follow its source: see `ottla mirror status {}`, or select others with --topic",
                topic.name,
                self.name
            );
        }

        let task = SourceTask::AcceptRetention(pattern.unwrap_or(".*").to_owned());
        let SourceReply::Synchronized(sync) = self.ask(self.broker(Some(mirror)).await?, task).await? else {
            bail!(UNEXPECTED)
        };

        if StateVerdict::decode(&sync.verdicts).verdict(StateKind::TopicConfigs).is_obstacle() {
            let reason = sync.problems.first().map_or("the source has new topics; try again", String::as_str);
            bail!("some configs may not have followed: {reason}");
        }
        Ok(())
    }

    /// Sets the `configs` of each of `topics`, apart from those that are being promoted.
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

    /// Synchronizes topics, offsets, ACLs and schemas now, on the broker `node`. `pattern` limits the topics.
    pub async fn synchronize(&self, node: BrokerId, pattern: Option<&str>) -> anyhow::Result<MirrorSync> {
        let task = match pattern {
            Some(pattern) => SourceTask::SynchronizeTopics(pattern.to_owned()),
            None => SourceTask::Synchronize,
        };
        match self.ask(node, task).await? {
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

    /// Deletes the copies of `mirror` that match `pattern`, and excludes their topics from the mirror.
    /// Without a pattern, it deletes all copies and the mirror. Errors: a copy is being promoted.
    pub async fn delete(&self, mirror: &Mirror, pattern: Option<&str>) -> anyhow::Result<()> {
        self.deselect(mirrors::EXCLUDED_TOPICS, &mirror.selection.excluded_topics, pattern).await?;

        // From now on the controller refuses to create these copies. So a broker that has seen the change
        // lists all that exist, including those that were created since `mirror` was read.
        if let Some(mirror) = self.find_deselected(mirror, pattern).await? {
            for topic in select(&mirror, pattern)? {
                anyhow::ensure!(topic.status != Status::Stopping, "{} is being promoted", topic.name);
                let names = [&*topic.name];
                for (_, result) in self.cluster.admin().delete_topics(&names).await? {
                    result?;
                }
            }
        }

        if pattern.is_none() { self.remove().await } else { Ok(()) }
    }

    /// Returns the mirror, if it still exists, once a broker reports that it excludes `pattern`, or else that
    /// it selects no topics. `before` is the mirror before that change.
    async fn find_deselected(
        &self,
        before: &Mirror,
        pattern: Option<&str>,
    ) -> anyhow::Result<Option<Mirror>> {
        let excluded = pattern.map(|pattern| mirrors::either(&before.selection.excluded_topics, pattern));
        let is_deselected = |mirror: &Mirror| match &excluded {
            Some(excluded) => mirror.selection.excluded_topics == excluded.trim(),
            None => mirror.selection.topics.is_empty(),
        };

        let deadline = Instant::now() + CHANGE_TIMEOUT;
        loop {
            let mirror = self.find().await?;
            if mirror.as_ref().is_none_or(is_deselected) {
                return Ok(mirror);
            }
            anyhow::ensure!(
                Instant::now() < deadline,
                "the brokers still select the topics, so none was deleted: run the command again"
            );
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Adds `pattern` to the config `key`, whose current value is `known`. Without a pattern, it deletes the
    /// mirror's selection instead, so that the mirror selects no topics.
    async fn deselect(&self, key: &str, known: &str, pattern: Option<&str>) -> anyhow::Result<()> {
        let change = pattern.map(|pattern| ConfigChange::set(key, mirrors::either(known, pattern)));
        self.configure(&[change.unwrap_or(ConfigChange::delete(mirrors::TOPICS))]).await
    }

    /// Waits until the mirror has none of `topics` any more, which must be sorted by name. Returns the mirror
    /// if it still exists. Errors: that takes longer than `timeout`.
    pub async fn await_promotion(
        &self,
        topics: &[&Topic],
        timeout: Duration,
    ) -> anyhow::Result<Option<Mirror>> {
        let deadline = Instant::now() + timeout;
        loop {
            let mirror = self.find().await?;
            let is_promoted = |name: &&String| topics.binary_search_by(|topic| topic.name.cmp(name)).is_ok();
            let left: Vec<_> = mirror
                .iter()
                .flat_map(|mirror| &mirror.topics)
                .map(|topic| &topic.name)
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
