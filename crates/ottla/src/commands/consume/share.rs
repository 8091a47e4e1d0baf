//! `ottla consume --share-group`: prints and acknowledges the records of a queue.
//!
//! A record is acknowledged only after it was flushed to standard output. A record that is acquired but not
//! printed loses one of its delivery attempts, so the command acquires no more than `--count` allows, and
//! only a few records at a time until the output has proved to keep up.

use super::decoding::Decoding;
use std::collections::VecDeque;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, bail};
use ottla_client::{
    AcknowledgeType, Client, ConfigResource, ConsumeError, IsolationLevel, OffsetSpec, ShareConsumer,
    ShareRecord, TopicPartition,
};
use ottla_protocol::error::ErrorCode;
use tokio::time::{Instant, timeout};

use super::format::Format;
use super::signals::Signals;
use crate::cli::{ConsumeOptions, Start};
use crate::commands::terminal;
use crate::commands::watchdog::Watchdog;

/// Maximum duration of one poll. Signals interrupt it.
const POLL_WAIT: Duration = Duration::from_secs(60);
/// Maximum number of records that are acquired at once.
const BATCH_RECORDS_MAX: usize = 500;
/// Time after which the output of one batch counts as blocked.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);

/// Rejects the options that a share group cannot honor.
pub fn check_options(options: &ConsumeOptions) -> anyhow::Result<()> {
    if !options.partition.is_empty() {
        bail!("--partition cannot be used with --share-group: the group assigns the partitions");
    }
    if options.follow {
        bail!("--follow cannot be used with --share-group, which always waits for new records");
    }
    if options.isolation_level() == IsolationLevel::ReadCommitted {
        bail!(
            "--read-committed cannot be used with --share-group: the isolation level is a group config\n  \
             Set it with `ottla group alter GROUP --set share.isolation.level=read_committed`."
        );
    }
    if !matches!(options.from, None | Some(Start::Beginning | Start::End)) {
        bail!(
            "--from must be `beginning` or `end` with --share-group\n  \
             `ottla group reset` moves a group to another position."
        );
    }
    Ok(())
}

/// Consumes as a member of the share group `group` until `--count` is reached, the output is closed or a
/// signal arrives.
pub async fn consume(
    client: &Client,
    group: &str,
    options: &ConsumeOptions,
    format: &Format,
) -> anyhow::Result<ExitCode> {
    prepare_start(client, group, options).await?;
    let mut member = Member {
        signals: Signals::install().context("cannot handle signals")?,
        consumer: ShareConsumer::builder(client, group).subscribe(&options.topics),
        acknowledge_type: options.acknowledge_type(),
        watchdog: super::watchdog(client, options),
        decoding: Decoding::new(client, options)?,
        idle_timeout: options.idle_timeout.map(|seconds| seconds.0),
    };

    let result = member.run(options.count.unwrap_or(u64::MAX), format).await;

    let leave_timeout = super::leave_timeout(options, result.is_ok());
    let closed = tokio::select! {
        closed = timeout(leave_timeout, member.consumer.close()) => closed.ok(),
        () = member.signals.expire() => None,
    };
    if closed.is_none() {
        eprintln!("warning: timed out leaving the group; printed records may be delivered again");
    }

    let closed = closed.map_or(Ok(()), warn_if_not_acknowledged);
    result?;
    closed?;
    Ok(ExitCode::SUCCESS)
}

/// Applies `--from` by setting the group's start offsets. It never moves a group that already has some,
/// because that would repeat or drop the work of other members.
async fn prepare_start(client: &Client, group: &str, options: &ConsumeOptions) -> anyhow::Result<()> {
    let admin = client.admin();
    let partitions = super::partitions(client, options).await?;
    let known = match admin.list_complete_share_group_offsets(group).await {
        Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => Default::default(),
        result => result?,
    };

    let started = partitions.iter().find(|partition| known.contains_key(partition));
    let spec = match (options.from, started) {
        (None, Some(_)) => return Ok(()),
        (None, None) => return maybe_explain_start(client, group).await,
        (Some(_), Some(TopicPartition { topic, .. })) => bail!(
            "--from applies only to a new share group, and `{group}` already has a position in `{topic}`\n  \
             Omit --from to continue there, or start over with \
             `ottla group reset {group} --topic {topic} --to-earliest`."
        ),
        (Some(Start::Beginning), None) => OffsetSpec::Earliest,
        (Some(_), None) => OffsetSpec::Latest,
    };

    let mut offsets = Vec::new();
    for (partition, listed) in super::offsets(client, options, &partitions, spec).await? {
        let offset =
            listed.offset.with_context(|| format!("the broker returned no offset for {partition}"))?;
        offsets.push((partition, offset));
    }

    match admin.alter_share_group_offsets(group, &offsets).await {
        Err(error) if error.code() == Some(ErrorCode::NON_EMPTY_GROUP) => bail!(
            "--from applies only to a new share group, and `{group}` already has members\n  \
             Omit --from to join them."
        ),
        results => Ok(results?.into_iter().try_for_each(|(_, result)| result)?),
    }
}

/// Prints a note if a group without offsets will skip the existing records.
async fn maybe_explain_start(client: &Client, group: &str) -> anyhow::Result<()> {
    let configs = client.admin().describe_configs(&ConfigResource::Group(group.to_owned())).await?;
    if !configs.iter().any(|config| config.name == "share.auto.offset.reset" && config.is_override()) {
        eprintln!(
            "note: a new share group receives only new records; --from beginning includes existing ones"
        );
    }
    Ok(())
}

/// The running member of the group.
struct Member {
    consumer: ShareConsumer,
    acknowledge_type: AcknowledgeType,
    signals: Signals,
    watchdog: Watchdog,
    decoding: Decoding,
    idle_timeout: Option<Duration>,
}

impl Member {
    /// Prints records until `left` of them are printed, a signal arrives or the idle timeout expires.
    async fn run(&mut self, mut left: u64, format: &Format) -> anyhow::Result<()> {
        let mut batch_records = 1;
        while left > 0 && !self.signals.has_received {
            self.consumer
                .set_poll_records_max(batch_records.min(usize::try_from(left).unwrap_or(usize::MAX)));
            let polled = tokio::select! {
                biased;
                () = self.signals.receive() => break,
                polled = self.consumer.poll(POLL_WAIT) => polled,
                idle = self.watchdog.idle(self.idle_timeout) => return idle,
            };
            let records = warn_if_not_acknowledged(polled)?;

            let count = records.len();
            let started = Instant::now();
            left -= count as u64;
            self.print(records, format).await?;
            if count > 0 {
                self.watchdog.record_progress(None);
            }

            // Acquire few records until the output has proved to keep up: double the batch after each full
            // one that was printed quickly, and go back to one record after a slow one.
            if started.elapsed() >= BLOCKED_AFTER {
                batch_records = 1;
            } else if count == batch_records {
                batch_records = (2 * batch_records).min(BATCH_RECORDS_MAX);
            }
        }
        Ok(())
    }

    /// Prints `records` and acknowledges those that were flushed. After a signal it still finishes the batch,
    /// unless the output is blocked.
    async fn print(&mut self, records: Vec<ShareRecord>, format: &Format) -> anyhow::Result<()> {
        let mut texts = vec![Vec::new(); records.len()];
        for (record, text) in records.iter().zip(&mut texts) {
            format.write_acquired(record, &self.decoding.decode(&record.record).await?, text)?;
        }

        // The number of records that are flushed and not yet acknowledged.
        let flushed = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&flushed);
        // On the runtime's only thread, a full pipe would also block heartbeats and signals.
        let mut writer = tokio::task::spawn_blocking(move || -> io::Result<()> {
            let mut out = terminal::for_records(io::stdout().lock());
            for text in texts {
                out.write_all(&text)?;
                out.flush()?;
                counter.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        });

        let mut records = VecDeque::from(records);
        loop {
            let written = timeout(BLOCKED_AFTER, &mut writer).await;
            for record in records.drain(..flushed.swap(0, Ordering::Relaxed)) {
                self.consumer.acknowledge(record, self.acknowledge_type);
            }

            if let Ok(written) = written {
                return written?.context("cannot print");
            }

            // The locks of the printed records must not expire while the output is blocked.
            tokio::select! {
                biased;
                () = self.signals.receive() => return Ok(()),
                committed = self.consumer.commit() => warn_if_not_acknowledged(committed)?,
            }
        }
    }
}

/// Turns failed acknowledgements into a warning, because the group delivers the records again.
fn warn_if_not_acknowledged<T: Default>(result: Result<T, ConsumeError>) -> Result<T, ConsumeError> {
    match result {
        Err(error @ ConsumeError::NotAcknowledged { .. }) => {
            eprintln!("warning: {error}");
            Ok(T::default())
        }
        result => result,
    }
}
