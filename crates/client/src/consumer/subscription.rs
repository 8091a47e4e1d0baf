//! The consumer's side of group membership: applying assignments and committing offsets.

use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::{Offset, TopicPartition};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::membership::{GroupCommand, GroupEvent, GroupOptions, Membership, Positions};
use super::{ConsumeError, Consumer, OffsetReset, StartOffset};
use crate::error::Error;
use crate::producer::GroupMetadata;
use crate::task::Task;

/// Capacity of the command queue to the membership task.
const COMMANDS_MAX: usize = 16;

/// The consumer's handle to its membership task.
#[derive(Debug)]
pub(super) struct Subscription {
    commands: mpsc::Sender<GroupCommand>,
    pub(super) events: mpsc::Receiver<GroupEvent>,
    task: Task<()>,
    last_poll: watch::Sender<Instant>,
    /// The member id and generation of the current assignment, or `None` between generations.
    metadata: Option<GroupMetadata>,
    /// The interval of automatic commits, or `None` if the application commits.
    auto_commit: Option<Duration>,
    /// The time of the next automatic commit. `None` without an assignment or without `auto_commit`.
    commit_due: Option<Instant>,
}

impl Consumer {
    /// Joins a consumer group that subscribes to `topics`. Each partition is assigned to one member. The
    /// current assignment is cleared, and later calls of [`Consumer::poll`] receive the new one. The
    /// application must keep polling to stay in the group.
    ///
    /// ```no_run
    /// # async fn example(client: ottla_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// use ottla_client::{Consumer, GroupOptions};
    ///
    /// let mut consumer = Consumer::builder(&client).build();
    /// consumer.subscribe(GroupOptions::new("billing"), ["orders"]).await;
    /// for record in consumer.poll(Duration::from_secs(10)).await? {
    ///     println!("{:?}", record.value);
    /// }
    /// consumer.commit().await?;
    /// consumer.close().await;
    /// # Ok(()) }
    /// ```
    pub async fn subscribe(
        &mut self,
        options: GroupOptions,
        topics: impl IntoIterator<Item = impl Into<String>>,
    ) {
        self.leave_group().await;
        // Partitions that were assigned manually would otherwise be read and committed for the group.
        self.unassign_all();

        let (commands, receive_commands) = mpsc::channel(COMMANDS_MAX);
        let (send_events, events) = mpsc::channel(1);
        let (last_poll, watch_polls) = watch::channel(Instant::now());
        let auto_commit = options.auto_commit;
        let membership = Membership::new(
            // JoinGroup blocks at the coordinator and would delay other requests on a shared connection.
            self.admin.client().with_own_connections(),
            options,
            topics.into_iter().map(Into::into).collect(),
            receive_commands,
            send_events,
            watch_polls,
        );

        let task = Task::spawn(membership.run());
        self.subscription = Some(Subscription {
            commands,
            events,
            task,
            last_poll,
            metadata: None,
            auto_commit,
            commit_due: None,
        });
    }

    /// Commits the current positions of all assigned partitions.
    ///
    /// Errors: [`ConsumeError::NotSubscribed`] without a group. If the group has rebalanced, an error for
    /// which [`ConsumeError::is_rebalance`] returns `true`.
    pub async fn commit(&mut self) -> Result<(), ConsumeError> {
        self.commit_offsets(self.positions()).await
    }

    /// Commits the given offsets, each of which is the next offset to read. Errors: as for
    /// [`Consumer::commit`].
    pub async fn commit_offsets(
        &mut self,
        offsets: impl IntoIterator<Item = (TopicPartition, Offset)>,
    ) -> Result<(), ConsumeError> {
        let Some(subscription) = &mut self.subscription else { return Err(ConsumeError::NotSubscribed) };
        let Some(metadata) = &subscription.metadata else { return Err(ConsumeError::Rebalancing) };
        let generation_id = metadata.generation_id;

        let (reply, result) = oneshot::channel();
        let positions = offsets.into_iter().collect_map();
        let command = GroupCommand::Commit { generation_id, positions, reply };

        // The task does not read commands during a rebalance, and the partitions may already belong to
        // another member.
        match subscription.commands.try_send(command) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(_)) => return Err(ConsumeError::Rebalancing),
            Err(mpsc::error::TrySendError::Closed(_)) => return Err(Error::Closed.into()),
        }

        // A rebalance may begin before the task reads the command. The task then waits for the consumer to
        // handle an event, so waiting only for the result would block both.
        tokio::select! {
            result = result => Ok(result.map_err(|_| Error::Closed)??),
            event = next_event(Some(subscription)) => {
                self.group_event(event);
                Err(ConsumeError::Rebalancing)
            }
        }
    }

    /// Returns the group metadata for [`Transaction::send_offsets`](crate::Transaction::send_offsets), or
    /// `None` while the consumer has no assignment from its group.
    #[must_use]
    pub fn group_metadata(&self) -> Option<GroupMetadata> {
        self.subscription.as_ref()?.metadata.clone()
    }

    /// Commits the positions if auto-commit is enabled, and leaves the group.
    pub(super) async fn leave_group(&mut self) {
        let positions = self.positions();
        let Some(subscription) = self.subscription.take() else { return };
        let positions = if subscription.auto_commit.is_some() { positions } else { Positions::new() };

        let Subscription { commands, mut events, task, metadata, .. } = subscription;
        let generation_id = metadata.map_or(-1, |metadata| metadata.generation_id);

        // Between generations the task does not read commands. It stops when it sees the closed event channel
        // instead.
        let _ = commands.try_send(GroupCommand::Leave { generation_id, positions });
        drop(commands);
        events.close();
        // Drop queued events, so that the task does not wait for a reply to `Revoke`.
        while events.recv().await.is_some() {}

        task.join().await;
        self.unassign_all();
    }

    /// Applies an event of the membership task to the assignment.
    pub(super) fn group_event(&mut self, event: GroupEvent) {
        match event {
            GroupEvent::Assigned(metadata, partitions) => {
                for (partition, committed) in partitions {
                    let start = match (committed, self.options.offset_reset) {
                        (Some(offset), _) => StartOffset::At(offset),
                        (None, OffsetReset::Earliest) => StartOffset::Earliest,
                        (None, OffsetReset::Latest) => StartOffset::Latest,
                        (None, OffsetReset::Fail) => {
                            self.errors.push_back(ConsumeError::NoCommittedOffset(partition));
                            continue;
                        }
                    };
                    self.assign(partition, start);
                }

                if let Some(subscription) = &mut self.subscription {
                    subscription.metadata = Some(metadata);
                    subscription.commit_due = subscription.auto_commit.map(|period| Instant::now() + period);
                }
            }
            GroupEvent::Revoke(reply) => {
                // The positions must be read before the assignment is cleared.
                let is_automatic =
                    self.subscription.as_ref().is_some_and(|group| group.auto_commit.is_some());
                let positions = if is_automatic { self.positions() } else { Positions::new() };
                self.unassign_all();
                let _ = reply.send(positions);
            }
            GroupEvent::Lost => self.unassign_all(),
            GroupEvent::Failed(error) => {
                self.unassign_all();
                self.subscription = None;
                self.errors.push_back(error.into());
            }
        }
    }

    /// Resets the poll timer and auto-commits if the interval has elapsed. Records returned by earlier polls
    /// count as processed.
    pub(super) fn begin_poll(&mut self, now: Instant) {
        if let Some(subscription) = &self.subscription {
            let _ = subscription.last_poll.send(now);
        }

        let is_due =
            self.subscription.as_ref().is_some_and(|group| group.commit_due.is_some_and(|due| now >= due));
        if !is_due {
            return;
        }

        let positions = self.positions();
        if let Some(subscription) = &mut self.subscription {
            subscription.commit_due = subscription.auto_commit.map(|period| now + period);

            let Some(metadata) = &subscription.metadata else { return };
            let generation_id = metadata.generation_id;
            let (reply, _receiver) = oneshot::channel();
            // If the queue is full, the task is rebalancing and commits as part of that.
            let _ = subscription.commands.try_send(GroupCommand::Commit { generation_id, positions, reply });
        }
    }

    fn positions(&self) -> Positions {
        let position = |partition: &TopicPartition| Some((partition.clone(), self.position(partition)?));
        self.partitions.keys().filter_map(position).collect_map()
    }

    fn unassign_all(&mut self) {
        if let Some(subscription) = &mut self.subscription {
            subscription.metadata = None;
            subscription.commit_due = None;
        }
        self.partitions.clear();
        self.ready_partitions.clear();
        self.decoded.clear();
    }
}

/// Waits for the next membership event. Never completes without a subscription.
pub(super) async fn next_event(subscription: Option<&mut Subscription>) -> GroupEvent {
    let Some(subscription) = subscription else { return std::future::pending().await };
    subscription.events.recv().await.unwrap_or(GroupEvent::Failed(Error::Closed))
}
