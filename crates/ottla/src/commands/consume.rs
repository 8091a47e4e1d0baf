//! `ottla consume`: prints the records of topics.

mod decoding;
mod format;
mod plan;
mod share;
pub mod signals;

use std::collections::BTreeMap;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use ottla_client::{
    Client, ConsumeError, Consumer, ConsumerOptions, GroupOptions, ListedOffset, OffsetReset, OffsetSpec,
    TopicPartition,
};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::Offset;
use ottla_registry::Decoder;

use self::decoding::{Decoding, Selection};
use self::format::Format;
use self::plan::Plan;
use self::signals::Signals;
use super::explain::cluster_error;
use super::lookup;
use super::watchdog::{Needs, Watchdog};
use crate::cli::{ConsumeOptions, Start};
use crate::commands::terminal;

/// Maximum time to wait for records before checking whether the end has been reached.
const POLL_WAIT: Duration = Duration::from_millis(50);
/// Session timeout of a group member. It is below the default of `--timeout`, so that a consumer can wait for
/// the removal of a predecessor that was killed.
const SESSION_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum time to spend on closing a consumer whose offsets are committed. A fetch may still be in flight to
/// a frozen broker that has lost its partitions.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum time to spend on leaving a group after a failure.
const LEAVE_AFTER_FAILURE: Duration = Duration::from_millis(500);

/// Runs `ottla consume`.
pub async fn run(mut options: ConsumeOptions) -> anyhow::Result<ExitCode> {
    options.apply_properties()?;
    // This is rpk's spelling of `--json`.
    options.output.json |= options.format.take_if(|format| format.eq_ignore_ascii_case("json")).is_some();

    plan::check_range(&options)?;
    ensure!(
        options.group.is_none() || matches!(options.from, None | Some(Start::Beginning | Start::End)),
        "--from must be `beginning` or `end` with --group\n  \
         `ottla group reset` moves a group to another position."
    );
    let format = Format::of(&options)?;
    if options.share_group.is_some() {
        share::check_options(&options)?;
    } else if options.isolation_level.is_none() {
        options.isolation_level = super::connection::isolation_level(&options.cluster)?;
    }

    let client = super::connect(&options.cluster, super::BRIEF_WAIT).await?;
    let result = match &options.share_group {
        Some(group) => share::consume(&client, group, &options, &format).await,
        None => consume(&client, &options, &format).await,
    };
    let result = match result {
        Err(error) => Err(explain_group_type(&client, &options, &error).await.unwrap_or(error)),
        result => result,
    };

    super::close(&client).await;
    result
}

/// Returns a better error if the cause of `error` is that the group is of another type.
async fn explain_group_type(
    client: &Client,
    options: &ConsumeOptions,
    error: &anyhow::Error,
) -> Option<anyhow::Error> {
    let codes = [ErrorCode::INCONSISTENT_GROUP_PROTOCOL, ErrorCode::GROUP_ID_NOT_FOUND];
    if !codes.contains(&cluster_error(error)?.code()?) {
        return None;
    }

    let id = options.group.as_ref().or(options.share_group.as_ref())?;
    let group = client.admin().describe_group(id).await.ok()?;

    let (kind, remedy) = match (group.group_type.as_str(), options.share_group.is_some()) {
        ("share", false) => ("share", "Join it with --share-group instead of --group, or use another name."),
        ("classic" | "consumer", true) => {
            ("consumer", "Join it with --group instead of --share-group, or use another name.")
        }
        ("streams", _) => ("streams", "Only its Kafka Streams application can join it. Use another name."),
        _ => return None,
    };
    Some(anyhow!("group `{id}` is a {kind} group\n  {remedy}"))
}

async fn consume(client: &Client, options: &ConsumeOptions, format: &Format) -> anyhow::Result<ExitCode> {
    let partitions = partitions(client, options).await?;
    let mut plan = if options.group.is_some() {
        Plan::unbounded()
    } else {
        Plan::make(client, options, partitions).await?
    };

    let is_from_end = options.group.is_some() && options.from == Some(Start::End);
    let mut consumer = Consumer::builder(client)
        .isolation_level(options.isolation_level())
        .offset_reset(if is_from_end { OffsetReset::Latest } else { OffsetReset::Earliest })
        .fetch_wait_max(ConsumerOptions::default().fetch_wait_max.min(options.cluster.timeout.0 / 4))
        .poll_records_max(10_000)
        .build();
    for (partition, start) in &plan.starts {
        consumer.assign(partition.clone(), *start);
    }
    if let Some(group) = &options.group {
        // Offsets are committed manually, so that a record is never committed before it is printed.
        let group =
            GroupOptions { auto_commit: None, session_timeout: SESSION_TIMEOUT, ..GroupOptions::new(group) };
        consumer.subscribe(group, options.topics.clone()).await;
    }

    let watchdog = watchdog(client, options);
    let idle_timeout = options.idle_timeout.map(|seconds| seconds.0);

    // A member that does not leave delays the next rebalance, so it also handles SIGTERM.
    let mut signals = if options.group.is_some() { Some(Signals::install()?) } else { None };
    let interrupted = async {
        match &mut signals {
            Some(signals) => signals.receive().await,
            None => drop(tokio::signal::ctrl_c().await),
        }
    };

    let result = tokio::select! {
        // After the output was blocked, progress must be recorded before the watchdog checks the time.
        biased;
        result = print(client, &mut consumer, &mut plan, options, format, &watchdog) => result,
        // No output is lost, because `print` flushes whole batches.
        result = watchdog.idle(idle_timeout) => result.map(|()| ExitCode::SUCCESS),
        () = interrupted => Ok(ExitCode::SUCCESS),
    };

    let _ = tokio::time::timeout(leave_timeout(options, result.is_ok()).min(LEAVE_TIMEOUT), consumer.close())
        .await;
    result
}

fn watchdog(client: &Client, options: &ConsumeOptions) -> Watchdog {
    let needs = Needs {
        topics: options.topics.clone(),
        partitions: options.partition.clone(),
        group: options.group.clone().or_else(|| options.share_group.clone()),
        is_share_group: options.share_group.is_some(),
        producer: None,
    };
    Watchdog::new(client, needs)
}

/// Returns the maximum time for closing the consumer.
fn leave_timeout(options: &ConsumeOptions, is_success: bool) -> Duration {
    if is_success { options.cluster.timeout.0 } else { LEAVE_AFTER_FAILURE }
}

/// Prints records until `--count` is reached or `plan` is done. A member of a group commits after each poll.
async fn print(
    client: &Client,
    consumer: &mut Consumer,
    plan: &mut Plan,
    options: &ConsumeOptions,
    format: &Format,
    watchdog: &Watchdog,
) -> anyhow::Result<ExitCode> {
    let mut decoding = Decoding::new(client, options)?;
    let mut selection = Selection::new(client, options)?;
    let mut out = terminal::for_records(BufWriter::with_capacity(256 << 10, io::stdout().lock()));

    // The reader of a pipe may be waiting for single records too, so open-ended output is flushed after every
    // poll.
    let is_eager = plan.is_waiting || io::stdout().is_terminal();

    let mut left = options.count.unwrap_or(u64::MAX);
    let mut idle_positions: Option<Vec<Offset>> = None;
    let mut has_fetched = false;
    while left > 0 && !plan.is_done(consumer) {
        let records = match consumer.poll(POLL_WAIT).await {
            // The consumer retries, and the watchdog decides for how long.
            Err(ConsumeError::Cluster(error)) if error.is_transient() => Vec::new(),
            records => records?,
        };

        // Positions also advance without records, over aborted transactions. So an empty poll counts as
        // progress, unless the previous poll was empty too and left the same positions.
        let has_advanced = if records.is_empty() {
            let positions: Vec<_> =
                consumer.assignment().filter_map(|partition| consumer.position(partition)).collect();
            let has_moved = idle_positions.as_ref() != Some(&positions);
            idle_positions = Some(positions);
            has_moved
        } else {
            idle_positions = None;
            true
        };

        let mut last = BTreeMap::new();
        for (index, record) in records.iter().enumerate() {
            if left == 0 {
                break;
            }

            if index % Decoder::AHEAD_COUNT == 0 {
                // A filter decodes every record, while perhaps few are printed. So only the filter's decoder
                // works ahead, if there is one.
                let first = selection.as_mut().map_or(&mut decoding, |selection| &mut selection.decoding);
                first.decode_ahead(&records[index..]).await;
            }

            if plan.is_beyond(record) {
                // All records of a poll belong to one partition.
                consumer.pause(&TopicPartition::new(Arc::clone(&record.topic), record.partition))?;
                break;
            }
            if record.offset < plan.first_offset {
                continue;
            }
            if let Some(selection) = &mut selection
                && !selection.matches(record).await?
            {
                continue;
            }

            format.write(record, &decoding.decode(record).await?, &mut out).context("cannot print")?;
            left -= 1;
            last.insert((Arc::clone(&record.topic), record.partition), record.offset);
        }

        plan.maybe_resolve_time(client, options).await?;
        if is_eager {
            out.flush().context("cannot print")?;
        }

        // The output of a group member is always eager, so these records have been flushed.
        if options.group.is_some() && !last.is_empty() {
            watchdog.record_progress(Some("the group coordinator to store the offsets"));
            commit(consumer, last).await?;
        }

        let is_joining = options.group.is_some() && consumer.group_metadata().is_none();

        // Before the first response for each partition, the topic is not known to be idle.
        if !has_fetched && !is_joining {
            has_fetched = consumer.assignment().all(|partition| consumer.end_offset(partition).is_some());
        }

        // Tell the watchdog what the command waits for. `None` means that it only waits for new records.
        let fetch_error = consumer.last_error();
        let expected = if is_joining {
            Some("the group to finish its rebalance")
        } else if !plan.is_waiting || !has_fetched || fetch_error.is_some() {
            Some("the leaders to return the records")
        } else {
            None
        };

        watchdog.set_fetch_error(fetch_error);
        if has_advanced { watchdog.record_progress(expected) } else { watchdog.expect(expected) }
    }

    out.flush().context("cannot print")?;
    Ok(ExitCode::SUCCESS)
}

/// Commits the offsets after the last records that were printed.
async fn commit(consumer: &mut Consumer, last: BTreeMap<(Arc<str>, i32), Offset>) -> anyhow::Result<()> {
    let positions = last.iter().map(|((topic, partition), offset)| {
        (TopicPartition::new(Arc::clone(topic), *partition), offset.next())
    });
    loop {
        match consumer.commit_offsets(positions.clone()).await {
            // The group has rebalanced. The next owner of the partitions, which may be this consumer, reads
            // the records again.
            Err(error) if error.is_rebalance() => return Ok(()),
            // The coordinator may be failing over. The watchdog limits the retries.
            Err(ConsumeError::Cluster(error)) if error.is_transient() => tokio::time::sleep(POLL_WAIT).await,
            result => return Ok(result?),
        }
    }
}

async fn partitions(client: &Client, options: &ConsumeOptions) -> anyhow::Result<Vec<TopicPartition>> {
    let mut partitions = Vec::new();
    for name in &options.topics {
        partitions.extend(lookup::partitions(client, name, &options.partition).await?);
    }
    Ok(partitions)
}

async fn offsets(
    client: &Client,
    options: &ConsumeOptions,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
) -> anyhow::Result<BTreeMap<TopicPartition, ListedOffset>> {
    let queries: Vec<_> = partitions.iter().map(|partition| (partition.clone(), spec)).collect();
    let results = client.admin().list_offsets(&queries, options.isolation_level()).await;
    let results = results.into_iter().map(|(partition, result)| Ok((partition, result?)));
    results.collect::<Result<_, ottla_client::Error>>().map_err(Into::into)
}
