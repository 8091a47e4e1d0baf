//! The rebuilding of a lost cluster from its remote storage, on a new cluster that is running.
//!
//! ```text
//! read the store ─► check ─► ACLs, configs ─► segment records ─► topics ─► aborts ─► log starts
//!                                                                  take over ◄─ group offsets ◄─┘
//! ```
//!
//! The new cluster changes no segment or backup until the last step makes it the owner of the prefix. Until
//! then every run derives the same [`Plan`], and every step can be repeated.
//!
//! The calls to the store block, so the functions of this module must not be called in an async task.

mod lineage;
mod plan;
mod target;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ottla_client::Client;
use ottla_protocol::time::Timestamp;
use ottla_storage::remote::RemoteStorage;
use ottla_storage::remote::backup::Owner;
use tokio::runtime::Runtime;

pub use self::lineage::Lineage;
pub(crate) use self::plan::map_in_parallel;
pub use self::plan::{Plan, Selection, TopicPlan};
use self::target::Target;
pub(crate) use self::target::{cluster_as_owner, produce_events};

/// The observer of the long steps. A step ends when the next one begins, or when its function returns.
pub trait Progress: Sync {
    /// Reports the start of a step. If it has `item_count` items, `step` is their noun.
    fn begin(&self, _step: &'static str, _item_count: Option<usize>) {}

    /// Reports that one more item of the current step is done.
    fn advance(&self) {}
}

/// Ignores the progress.
impl Progress for () {}

/// A restore into one cluster.
pub struct Restore<'a> {
    runtime: &'a Runtime,
    storage: &'a RemoteStorage,
    target: Target,
    /// The topics that no earlier run has created.
    missing: BTreeSet<String>,
}

impl<'a> Restore<'a> {
    /// Describes the cluster of `client`, whose connections run on `runtime`.
    ///
    /// Errors: the cluster does not allow this principal a restore, or already owns `storage`.
    pub fn new(runtime: &'a Runtime, client: &Client, storage: &'a RemoteStorage) -> anyhow::Result<Self> {
        let target = runtime.block_on(Target::inspect(client))?;
        ensure!(
            storage.owner()?.as_ref() != Some(&target.owner),
            "this cluster already owns the remote storage\n  A restore that has got this far is complete. To \
             restore again, start a new, empty cluster."
        );
        Ok(Self { runtime, storage, target, missing: BTreeSet::new() })
    }

    /// Checks that the cluster accepts `plan`, and adapts the plan's topics to it. The cluster is not
    /// changed.
    ///
    /// Errors: the cluster rejects a part of the plan, or does not show within `timeout` that it uses the
    /// store.
    pub fn prepare(
        &mut self,
        plan: &mut Plan,
        timeout: Duration,
        progress: &dyn Progress,
    ) -> anyhow::Result<()> {
        self.missing = self.runtime.block_on(self.target.check(plan))?;
        check_same_store(self.storage, &self.target.owner, timeout, progress)?;
        self.runtime.block_on(self.target.adapt_topics(plan))
    }

    /// Applies a plan that [`Self::prepare`] has accepted, and adds further warnings to it. `now` returns the
    /// wall clock's time.
    ///
    /// Errors: a step has failed. The restore can then be run again.
    pub fn run(
        &self,
        plan: &mut Plan,
        now: fn() -> Timestamp,
        progress: &dyn Progress,
    ) -> anyhow::Result<()> {
        let Self { runtime, storage, target, missing } = self;
        let mut steps = || {
            plan.put_empty_segments(storage, missing, now())?;
            runtime.block_on(target.restore(plan, missing, now()))?;
            let offsets_partition_count = runtime.block_on(target.offsets_partition_count(plan))?;
            plan.take_over(storage, &target.owner, offsets_partition_count, now(), progress)
        };
        steps().context("the restore is incomplete, and can be run again")
    }
}

/// Creates a topic that the cluster lacks from its segments, with its id and without a retention. Returns the
/// warnings.
///
/// Errors: the cluster does not allow a restore, or has another topic with the name; or a step has failed.
pub(crate) fn restore_topic(
    (runtime, client): (&Runtime, &Client),
    storage: &RemoteStorage,
    name: &str,
    now: Timestamp,
    progress: &dyn Progress,
) -> anyhow::Result<Vec<String>> {
    let target = runtime.block_on(Target::inspect(client))?;
    let selection = Selection { includes_unlisted: true, keeps_expired: true, skips_acls: true };
    let mut plan = Plan::read_topics(storage, selection, Some(name), now, progress)?;

    let errors = plan.partitions().flat_map(|(partition, lineage)| {
        lineage.errors.iter().map(move |error| format!("{partition}: {error}"))
    });
    plan.warnings.extend(errors.collect::<Vec<_>>());

    let missing = runtime.block_on(target.check(&plan))?;
    plan.put_empty_segments(storage, &missing, now)?;
    runtime.block_on(target.restore(&mut plan, &missing, now))?;
    Ok(plan.warnings)
}

/// Checks that the cluster `target` uses `storage`: it writes a probe object, and waits until the cluster
/// deletes it. Without the check, a rehearsal on a copy of the bucket could take over the original.
pub(crate) fn check_same_store(
    storage: &RemoteStorage,
    target: &Owner,
    timeout: Duration,
    progress: &dyn Progress,
) -> anyhow::Result<()> {
    progress.begin("checking that the cluster uses this remote storage", None);
    storage.put_probe(target)?;

    let start = Instant::now();
    while storage.has_probe(target)? {
        if start.elapsed() > timeout {
            storage.delete_probe(target)?;
            bail!(
                "the cluster does not use this remote storage, or cannot delete objects in it; nothing was \
                 changed\n  Give the store of the brokers' ottla.remote.storage.url. If it is this one, read \
                 their logs, or raise --timeout."
            );
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}
