//! Tasks that visit every replica of a shard. Each step visits a few, and requests run between the steps
//! (docs/design/structure.md#bounded-steps).
//!
//! A sweep takes its first step when it starts, so on a shard with few replicas it is complete at once.

use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;

use super::ReplicaManager;
use super::checkpoints::ReportedLogs;
use super::partition::Partition;
use crate::shard::context::ShardContext;
use crate::shard::log_manager::Cursor;

/// The work of a sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    /// Retry what has failed, and report the checkpoints.
    Checkpoint,
    /// Count the producers.
    Producers,
    /// Apply retention, and expire the verification state of producers.
    Retention,
    /// Free space in full log directories.
    Reclaim,
    /// Find lagging followers.
    Lag,
    /// Notify the leaders that connections of followers have closed.
    Disconnections,
    /// Apply the registrations of brokers.
    Brokers,
    /// Apply the configs of the broker, and the features.
    Configs,
    /// Report directories and recovered leaders to the control plane.
    Reports,
}

/// A task in progress. There is at most one for each task.
pub(super) struct Sweep {
    task: Task,
    /// `None` before the first step.
    cursor: Option<Cursor>,
    /// Set if the task has become due again. The replicas that it has passed need another visit.
    repeats: bool,
}

impl ReplicaManager {
    /// Makes `task` visit every replica after this call. If a sweep for it has already passed some replicas,
    /// another one follows it.
    pub(super) fn start_sweep(&mut self, cx: &mut ShardContext, task: Task, now: Now) {
        match self.sweeps.iter_mut().find(|sweep| sweep.task == task) {
            Some(sweep) => sweep.repeats = sweep.cursor.is_some(),
            None => self.step(cx, Sweep { task, cursor: None, repeats: false }, now),
        }
    }

    /// Takes one step of the sweep that has waited the longest.
    pub(super) fn continue_sweep(&mut self, cx: &mut ShardContext, now: Now) {
        if let Some(sweep) = self.sweeps.pop_front() {
            self.step(cx, sweep, now);
        }
    }

    /// Visits the next replicas of a sweep that is not in the queue. Puts it back unless it is complete.
    fn step(&mut self, cx: &mut ShardContext, Sweep { task, cursor, repeats }: Sweep, now: Now) {
        // The last checkpoints of a stopping shard are final.
        if cx.is_stopping && task == Task::Checkpoint {
            return;
        }

        let mut cursor = cursor.unwrap_or_else(|| {
            self.begin(task);
            self.partitions.cursor()
        });
        let ids = self.partitions.advance(&mut cursor, cx.step_size);
        self.visit(cx, task, &ids, now);
        if !cursor.is_at_end() {
            return self.sweeps.push_back(Sweep { task, cursor: Some(cursor), repeats });
        }

        // A task that could not finish starts over in this step. One that has only become due again waits for
        // its turn.
        let again = Sweep { task, cursor: None, repeats: false };
        if !self.finish(cx, task) {
            self.step(cx, again, now);
        } else if repeats {
            self.sweeps.push_back(again);
        }
    }

    /// Prepares the state that a task collects during its sweep.
    fn begin(&mut self, task: Task) {
        match task {
            Task::Checkpoint => self.checkpoints.begin_report(),
            Task::Producers => self.producer_entries.begin_count(),
            Task::Disconnections => self.followers.begin_sweep(),
            _ => {}
        }
    }

    /// Does the work of `task` for these replicas.
    fn visit(&mut self, cx: &mut ShardContext, task: Task, ids: &[PartitionId], now: Now) {
        match task {
            Task::Checkpoint => {
                for &id in ids {
                    self.fail_if_unopened(cx, id);
                    self.find_corruption(cx, id, now);
                    self.retry_flush(id);
                    self.retry_awaited_open(cx, id);
                    if let Some(partition) = self.partitions.get(&id) {
                        self.checkpoints.collect(self.logs.dirs(), partition);
                    }
                }

                // A quarantined replica is reported when its log is opened, but that report may have been
                // lost.
                self.report_quarantined_replicas(cx, ids);
            }
            Task::Producers => {
                ids.iter().for_each(|id| self.producer_entries.count(&mut self.partitions, *id))
            }
            Task::Retention => {
                for id in ids {
                    if let Some(partition) = self.partitions.get_mut(id) {
                        partition.expire_verifications(now.wall);
                    }
                }

                self.logs.schedule_retention(ids);
                self.logs.run_retention(cx, &mut self.partitions, now);
            }
            Task::Reclaim => {
                self.logs.reclaim_space(&mut self.partitions, ids);
                self.logs.run_retention(cx, &mut self.partitions, now);
            }
            Task::Lag => ids.iter().for_each(|id| self.check_lag(cx, *id, now)),
            Task::Disconnections => {
                for id in ids {
                    if let Some(replicas) = self.partitions.get_mut(id).and_then(Partition::replicas_mut) {
                        self.followers.notify_leader(replicas, now.mono);
                    }
                }
            }
            Task::Brokers => {
                for id in ids {
                    if let Some(replicas) = self.partitions.get_mut(id).and_then(Partition::replicas_mut) {
                        replicas.brokers_changed(&cx.image);
                    }
                }
            }
            Task::Configs => {
                self.configure(cx, ids.iter().copied(), now);

                // A follower that has just been listed as slow may have to leave the ISR.
                for id in ids {
                    let replicas = self.partitions.get_mut(id).and_then(Partition::replicas_mut);
                    if replicas.is_some_and(|replicas| replicas.update_slow_followers(&cx.config)) {
                        self.check_lag(cx, *id, now);
                    }
                }

                // The operator may have given up a lost log directory.
                self.release_lost_replicas(cx, ids.iter().copied(), now);
            }
            Task::Reports => self.report_partitions(cx, ids.iter().copied()),
        }
    }

    /// Completes a task whose sweep has visited all replicas. Returns `false` if the sweep must be repeated.
    fn finish(&mut self, cx: &mut ShardContext, task: Task) -> bool {
        match task {
            Task::Checkpoint => {
                let logs =
                    ReportedLogs { partitions: &self.partitions, moves: &self.moves, dirs: self.logs.dirs() };
                self.checkpoints.finish_report(cx, logs)
            }
            Task::Producers => self.producer_entries.finish_count(cx, &mut self.partitions),
            _ => true,
        }
    }
}
