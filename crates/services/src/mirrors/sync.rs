//! The synchronization of everything but records: topics and their configs, group offsets, ACLs and schemas.
//!
//! A round compares both clusters, and changes what differs. The controller and the coordinators refuse a
//! late change of a topic that is promoted by then.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use ottla_client::{Client, Topic};
use ottla_coordinator::pattern::{JOB_STEPS_MAX, Pattern};
use ottla_metadata::config::mirrors::{MirrorSettings, MirrorState, SOURCE, SourceId};
use ottla_metadata::image::{ConfigResource, MetadataImage};
use ottla_mirror::promotion;
use ottla_mirror::state::FailureKind;
use ottla_protocol::collect::CollectTree;
use ottla_reports::report::MirrorSync;
use tokio::time::{Instant, timeout};

use super::definition::Definition;
use super::{Mirror, acls, describe, offsets, schemas, topics, with_brokers};

/// Maximum number of problems that a round reports.
const PROBLEMS_MAX: usize = 20;
/// Time between two rounds without a definition, and after a failed one at most.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Number of refresh intervals between two imports of schemas.
const SCHEMA_INTERVALS: u32 = 6;

/// The memory of earlier rounds.
#[derive(Default)]
pub(super) struct Synced {
    offsets: offsets::Written,
    /// The time of the last import of schemas, and its result.
    schemas: Option<(Instant, Result<usize, String>)>,
    /// The end of the last round in which the offsets were synchronized.
    synced_at: Option<i64>,
}

/// The work of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extent {
    /// What has changed at the source, or is due.
    Changes,
    /// All, for a promotion.
    Everything,
}

/// The inputs of one round, and its problems.
pub(super) struct Round<'a> {
    pub mirror: &'a Mirror,
    pub definition: Arc<Definition>,
    pub settings: MirrorSettings,
    pub image: Arc<MetadataImage>,
    pub source: Client,
    pub local: Client,
    /// The source's topics that are mirrored, and are still the ones that their copies were made from.
    pub topics: Vec<Arc<Topic>>,
    pub report: MirrorSync,
}

impl Round<'_> {
    /// Adds a problem that holds up a planned promotion.
    pub fn add_problem(&mut self, problem: &anyhow::Error) {
        self.report.problems.insert(self.report.obstacle_count, describe(problem));
        self.report.problems.truncate(PROBLEMS_MAX);
        self.report.obstacle_count = PROBLEMS_MAX.min(self.report.obstacle_count + 1);
    }

    /// Adds a problem that does not.
    pub fn add_warning(&mut self, problem: &anyhow::Error) {
        self.report.problems.push(describe(problem));
        self.report.problems.truncate(PROBLEMS_MAX);
    }

    pub fn state_of(&self, topic: &str) -> Option<MirrorState> {
        let is_own =
            self.image.configs.mirror_topics().get(topic).is_some_and(|name| **name == *self.mirror.name);
        MirrorState::of(&self.image.configs.get_or_empty(&ConfigResource::topic(topic))).filter(|_| is_own)
    }
}

pub(super) async fn run(mirror: Rc<Mirror>) {
    let mut settings = mirror.settings.subscribe();
    loop {
        let mut interval = mirror.definition().map_or(RETRY_INTERVAL, |it| it.refresh_interval);
        if mirror.node.is_synchronizer() && !settings.borrow_and_update().topics.is_empty() {
            let report = synchronize(&mirror, Extent::Changes).await;
            // The offsets of new topics should follow soon.
            if !report.is_complete {
                interval = interval.min(if report.problems.is_empty() {
                    RETRY_INTERVAL / 8
                } else {
                    RETRY_INTERVAL
                });
            }
        } else {
            mirror.report(|progress| progress.sync = None);
            interval = interval.min(RETRY_INTERVAL);
        }
        let _ = timeout(interval, settings.changed()).await;
    }
}

/// Runs one round, and reports it.
pub(super) async fn synchronize(mirror: &Mirror, extent: Extent) -> MirrorSync {
    let mut synced = mirror.synced.lock().await;
    let mut report = match begin(mirror).await {
        Ok(round) => finish(round, &mut synced, extent).await,
        Err(error) => {
            MirrorSync { problems: vec![describe(&error)], obstacle_count: 1, ..MirrorSync::default() }
        }
    };
    report.synced_at = synced.synced_at;
    if mirror.node.is_synchronizer() {
        mirror.report(|progress| {
            let known = progress.sync.as_ref().map_or(&[][..], |it| &it.problems);
            if let Some(problem) = report.problems.first().filter(|_| known.is_empty()) {
                tracing::warn!(mirror = mirror.name, problem, "failed to synchronize a mirror; retrying");
            }
            progress.sync = Some(report.clone());
        });
    }
    report
}

async fn begin(mirror: &Mirror) -> anyhow::Result<Round<'_>> {
    let source = mirror.source_with_topics().await.context("cannot reach the source")?;
    let local = with_brokers(mirror.node.client().await?).await?;
    let image = mirror.node.sources().image();
    let cluster = source.cluster();
    let mut topics = Vec::new();
    let cluster_id = cluster.cluster_id.as_deref().unwrap_or_default();
    for (name, _) in image.configs.mirror_topics().iter().filter(|(_, it)| ***it == *mirror.name) {
        let configs = image.configs.get_or_empty(&ConfigResource::topic(name));
        let id = configs.get(SOURCE).and_then(|text| SourceId::parse(text)).unwrap_or_default();
        if id.cluster_id != cluster_id {
            bail!("the source is now the cluster {cluster_id} instead of {}", id.cluster_id);
        }
        let is_same = |topic: &&Arc<Topic>| id.is_of(cluster_id, topic.id);
        let is_stopping = MirrorState::of(&configs) == Some(MirrorState::Stopping);
        topics.extend(cluster.topics.get(&**name).filter(is_same).filter(|_| !is_stopping).cloned());
    }
    // Without topic ids, only the partitions notice that their topic was recreated.
    let copies: Vec<_> =
        topics.iter().filter_map(|it| image.topics.by_name(&it.name)).map(|it| &**it).collect();
    let states =
        super::promotion::load_states(&mirror.node, &mirror.name, &promotion::partitions(&copies)).await?;
    let failures = states.iter().filter_map(|(id, (state, _))| Some((id, state.failure.as_ref()?.kind)));
    let foreign = failures.filter(|(_, kind)| matches!(kind, FailureKind::Replaced | FailureKind::Diverged));
    let foreign = foreign.filter_map(|(id, _)| Some(&image.topics.by_id(id.topic_id)?.name)).collect_set();
    topics.retain(|topic| !foreign.contains(&topic.name));
    let definition = mirror.definition()?;
    let settings = MirrorSettings::of(&image.configs, &mirror.name);
    Ok(Round { mirror, definition, settings, image, source, local, topics, report: MirrorSync::default() })
}

async fn finish(mut round: Round<'_>, synced: &mut Synced, extent: Extent) -> MirrorSync {
    let has_changed = topics::synchronize(&mut round).await.unwrap_or_else(|error| {
        round.add_problem(&error.context("cannot synchronize the topics"));
        true
    });
    let groups = offsets::synchronize(&mut round, &mut synced.offsets, extent).await;
    let groups = groups.map_err(|error| round.add_problem(&error.context("cannot synchronize the offsets")));
    if let Ok(groups) = &groups {
        synced.synced_at = Some(round.mirror.node.sources().host.now().wall.0);
        if round.settings.has_acls
            && let Err(error) = acls::synchronize(&mut round, groups).await
        {
            round.add_problem(&error.context("cannot synchronize the ACLs"));
        }
    }
    if let Some(registry) = round.definition.registry.clone() {
        let age_max = round.definition.refresh_interval * SCHEMA_INTERVALS;
        let known =
            synced.schemas.take().filter(|(at, _)| extent == Extent::Changes && at.elapsed() < age_max);
        let (_, result) = synced.schemas.insert(match known {
            Some(known) => known,
            None => {
                (Instant::now(), schemas::import(&round, &registry).await.map_err(|error| describe(&error)))
            }
        });
        match result {
            Ok(count) => round.report.schema_count = Some(*count),
            Err(reason) => round.add_problem(&anyhow!("cannot import the schemas: {reason}")),
        }
    }
    MirrorSync { is_complete: groups.is_ok() && !has_changed, ..round.report }
}

/// Returns those of `items` whose name matches `pattern`, and not `excluded`. It runs as a job.
pub(super) async fn select<T: Send + 'static>(
    mut items: Vec<T>,
    name: fn(&T) -> &str,
    [pattern, excluded]: [&str; 2],
) -> anyhow::Result<Vec<T>> {
    let compile =
        |text: &str| Pattern::new(text).map_err(|reason| anyhow!("`{text}` is no valid pattern: {reason}"));
    let pattern = compile(pattern)?;
    let excluded = compile(excluded)?;
    let selecting = tokio::task::spawn_blocking(move || {
        let mut pattern = pattern.matcher(JOB_STEPS_MAX);
        let mut excluded = excluded.matcher(JOB_STEPS_MAX);
        let mut is_finished = true;
        items.retain(|item| {
            let matches = pattern.matches(name(item)).and_then(|it| Ok(it && !excluded.matches(name(item))?));
            is_finished &= matches.is_ok();
            matches.unwrap_or(false)
        });
        is_finished.then_some(items)
    });
    selecting.await?.context("the pattern takes too long to match")
}
