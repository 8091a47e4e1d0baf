//! `ottla queue`: sets up queues and delay topics, counts their records, and handles dead letters.

mod create;
mod topics;

use std::io::Write;
use std::process::ExitCode;

use anyhow::ensure;
use ottla_client::{Client, ConfigResource, ConsumerRecord, RecordReader};
use ottla_metadata::config::queues::{CONDITIONAL_APPEND, DELAY_DEFAULT_MS, DELAY_MAX_MS, DELAY_TARGET};
use ottla_protocol::record::queue_headers::{
    DELAY_MS, DELIVER_AT, EXPECTED_OFFSET, EXPIRES_AT, KEY_UNCHANGED_SINCE,
};
use ottla_reports::Cluster;
use ottla_reports::format::{self, counted};
use ottla_reports::queues::{self, DeadLetter, DeadLetters, Queues};
use serde_json::{Value, json};

use self::topics::TopicPlan;
use super::output::{align_right, print_json, print_table, table};
use super::time::format_rfc3339;
use super::{json_record, lookup, terminal};
use crate::cli::{Confirmation, DelayOptions, KeyValue, QueueArgs, QueueCommand};

/// Maximum number of characters of a key or value in a table.
const PREVIEW_LENGTH: usize = 40;
/// Maximum size in bytes of a batch of dead letters that is decompressed for a count.
const COUNTED_BATCH_SIZE_MAX: usize = 16 << 20;

/// Runs `ottla queue`.
pub async fn run(args: QueueArgs) -> anyhow::Result<ExitCode> {
    let client = super::connect(&args.cluster, super::BRIEF_WAIT).await?;
    let is_json = args.output.json;
    let result = match args.command {
        QueueCommand::Create(options) => create::run(&client, &options, is_json).await,
        QueueCommand::List { groups } => list(&client, groups, is_json).await,
        QueueCommand::Delay(options) => delay(&client, options, is_json).await,
        QueueCommand::DeadLetters { group, count } => dead_letters(&client, &group, count, is_json).await,
        QueueCommand::Redrive {
            group,
            count,
            skip,
            to_all_groups,
            by_key,
            trust_copies,
            trust_offsets,
            confirmation,
        } => {
            let mut reader = open(&client, &group).await?;
            if to_all_groups {
                reader.allow_other_groups();
            }
            if trust_copies {
                reader.trust_copies();
            }
            if trust_offsets {
                reader.trust_offsets();
            }

            let count_max = reader.record_count().await.min(count.unwrap_or(u64::MAX));
            let options =
                queues::RedriveOptions { count_max, may_skip: skip, is_by_key: by_key, deadline: None };
            redrive(reader, &group, options, confirmation, is_json).await
        }
    };

    super::close(&client).await;
    result.map(|()| ExitCode::SUCCESS)
}

/// Checks the queue headers among `headers`. The configs are not checked if the user may not describe them.
///
/// Errors: `topic` would ignore one, and so deliver the record at once or without its condition. Or a time is
/// not in milliseconds.
pub(super) async fn check_headers(client: &Client, topic: &str, headers: &[KeyValue]) -> anyhow::Result<()> {
    const OVERRIDE: &str = "To send the header as it is, add --unchecked-headers.";
    // A Unix time in seconds has at most 10 digits.
    const SECONDS: std::ops::Range<u64> = 1_000_000_000..10_000_000_000;

    for KeyValue { key, value } in headers {
        let is_time = [DELIVER_AT, EXPIRES_AT].contains(&&**key);
        ensure!(
            !(is_time && value.parse().is_ok_and(|time: u64| SECONDS.contains(&time))),
            "{key}={value} is in 1970, because its unit is milliseconds\n  Multiply it by 1000: \
             {key}={value}000. {OVERRIDE}"
        );

        // A delay topic rejects a condition itself.
        let (enabling_keys, remedy) = match &**key {
            DELIVER_AT | DELAY_MS => {
                (vec![DELAY_TARGET], "Produce to a delay topic, see `ottla queue delay --help`.")
            }
            EXPECTED_OFFSET | KEY_UNCHANGED_SINCE => {
                (vec![CONDITIONAL_APPEND, DELAY_TARGET], "It needs ottla.conditional.append.enable=true.")
            }
            _ => continue,
        };

        lookup::topic(client, topic).await?;
        let resource = ConfigResource::Topic(topic.to_owned());
        let Ok(configs) = client.admin().describe_configs(&resource).await else { continue };
        let is_enabled = configs.iter().any(|config| {
            enabling_keys.iter().any(|key| *key == config.name)
                && config.value.as_deref().is_some_and(|value| !["", "false"].contains(&value))
        });
        ensure!(is_enabled, "topic {topic} ignores the header {key}\n  {remedy} {OVERRIDE}");
    }
    Ok(())
}

/// Returns the ids of all share groups. Errors: one of `named` is not among them.
async fn share_groups(cluster: &Cluster, named: &[String]) -> anyhow::Result<Vec<String>> {
    let ids = queues::ids(cluster).await?;
    match named.iter().find(|id| !ids.contains(id)) {
        Some(id) => {
            let error = lookup::unknown("share group", id, ids);
            anyhow::bail!("{error}\n  `ottla queue list` shows the share groups with their topics.")
        }
        None => Ok(ids),
    }
}

/// Prints the share groups in `named`, or all if it is empty, and the delay topics that feed them.
async fn list(client: &Client, named: Vec<String>, is_json: bool) -> anyhow::Result<()> {
    let cluster = Cluster::new(client.clone());
    let all = share_groups(&cluster, &named).await?;

    let reader = RecordReader::standalone(COUNTED_BATCH_SIZE_MAX);
    let mut loaded = queues::load(&cluster, if named.is_empty() { &all } else { &named }, reader).await?;

    // If groups are named, only the delay topics whose target one of them reads are shown.
    let Queues { queues, delay_topics, .. } = &mut loaded;
    delay_topics
        .retain(|delay| named.is_empty() || queues.iter().any(|queue| queue.topics.contains(&delay.target)));

    if is_json {
        return Ok(print_json(&serde_json::to_value(&loaded)?)?);
    }

    let number = |count: Option<u64>| count.map_or_else(|| "?".to_owned(), |count| count.to_string());
    if loaded.queues.is_empty() {
        eprintln!("note: there is no share group yet; `ottla queue create NAME` sets one up");
    } else {
        let mut table = table(&[
            "GROUP",
            "TOPICS",
            "WORKERS",
            "READY",
            "IN FLIGHT",
            "BACKING OFF",
            "DELAYED",
            "DEAD",
            "DROPPED",
            "OLDEST",
        ]);
        for queue in &loaded.queues {
            let counts = [queue.ready, queue.in_flight, queue.backing_off, queue.delayed].map(number);
            let dead = if queue.dead_letter_topic.is_some() { number(queue.dead) } else { "-".to_owned() };
            let oldest = queue
                .oldest_seconds
                .map_or("?".to_owned(), |age| if age > 0.0 { format::duration(age) } else { "-".to_owned() });
            table.add_row(
                [queue.group.clone(), queue.topics.join(","), queue.workers.to_string()]
                    .into_iter()
                    .chain(counts)
                    .chain([dead, number(queue.dropped), oldest]),
            );
        }
        align_right(&mut table, &[2, 3, 4, 5, 6, 7, 8, 9]);
        print_table(&table)?;
    }

    if !loaded.delay_topics.is_empty() {
        writeln!(terminal::stdout())?;
        let mut table = table(&["DELAY TOPIC", "TARGET", "PENDING", "NEXT DUE"]);
        for delay in &loaded.delay_topics {
            let due = delay.next_due_at.map_or_else(|| "-".to_owned(), format_rfc3339);
            table.add_row([delay.topic.clone(), delay.target.clone(), number(delay.pending), due]);
        }
        align_right(&mut table, &[2]);
        print_table(&table)?;
    }

    // A failure to get one number does not fail the command, but is reported below the tables.
    let of_queues = loaded
        .queues
        .iter()
        .flat_map(|queue| queue.problems.iter().map(|problem| format!("group {}: {problem}", queue.group)));
    let of_delays = loaded
        .delay_topics
        .iter()
        .filter_map(|delay| Some(format!("delay topic {}: {}", delay.topic, delay.problem.as_ref()?)));
    let of_brokers =
        loaded.unavailable.iter().map(|broker| format!("broker {}: {}", broker.node, broker.reason));

    for warning in of_queues.chain(of_delays).chain(of_brokers) {
        writeln!(terminal::stderr(), "warning: {warning}")?;
    }
    Ok(())
}

/// Runs `ottla queue delay`. Both topics are validated before either is created or changed.
async fn delay(client: &Client, options: DelayOptions, is_json: bool) -> anyhow::Result<()> {
    let DelayOptions { topic, delay_topic, default, max, mode } = options;
    let admin = client.admin();
    let source = delay_topic.unwrap_or_else(|| format!("{topic}.later"));
    let spans = [(DELAY_DEFAULT_MS, default), (DELAY_MAX_MS, max)].into_iter();
    let configs: Vec<_> = spans.filter_map(|(key, span)| Some((key, span?.0.to_string()))).collect();

    let mut target_plan = TopicPlan::find(&admin, &topic).await?;
    let mut source_plan = target_plan.add_delay_topic(&admin, &source).await?;
    for (key, value) in &configs {
        source_plan.set(key, value);
    }

    let plans = [target_plan, source_plan];
    topics::validate(&admin, &plans).await?;
    if !mode.is_dry_run {
        topics::apply(&admin, &plans).await?;
    }

    let created = topics::created(&plans);
    if is_json {
        print_json(&json!({ "topic": topic, "delay_topic": source, "created": created }))?;
    } else {
        let mut out = terminal::stdout();
        for name in &created {
            writeln!(out, "{} topic {name}", mode.select("created", "would create"))?;
        }

        writeln!(
            out,
            "the records of {source} {} in {topic} when they are due",
            mode.select("appear", "would appear")
        )?;
        for (key, value) in &configs {
            writeln!(out, "{} {key}={value}", mode.select("set", "would set"))?;
        }
    }
    mode.finish();
    Ok(())
}

/// Opens the dead letters of `group`. Errors: it is no share group, in which case a similar one is suggested.
async fn open(client: &Client, group: &str) -> anyhow::Result<DeadLetters> {
    share_groups(&Cluster::new(client.clone()), &[group.to_owned()]).await?;
    Ok(DeadLetters::open(client, group).await?)
}

async fn dead_letters(client: &Client, group: &str, count: usize, is_json: bool) -> anyhow::Result<()> {
    let mut reader = open(client, group).await?;
    let letters = reader.read(count).await?;

    // Fewer dead letters than requested, although more exist, means that the reader has reached its size
    // limit.
    let unread_count = reader.record_count().await;
    let is_truncated = letters.len() < count && unread_count > 0;
    if is_truncated {
        eprintln!("note: the records are large, so only the first {} are shown", letters.len());
    }

    if is_json {
        return Ok(print_json(&letters.iter().map(letter_json).collect())?);
    }
    if letters.is_empty() {
        eprintln!("note: {} has no dead letters of this group that were not sent back", reader.topic);
        return Ok(());
    }

    let mut table = table(&["TIME", "PARTITION", "OFFSET", "DELIVERIES", "REASON", "KEY", "VALUE"]);
    for dead in &letters {
        let field = |field: fn(&ConsumerRecord) -> Option<&[u8]>| match dead.contents() {
            Some(record) => field(record).map_or_else(|| "-".to_owned(), preview),
            None if dead.is_too_large => "(too large)".to_owned(),
            None if dead.is_unverified => "(unverified)".to_owned(),
            None => "(deleted)".to_owned(),
        };
        table.add_row([
            format_rfc3339(dead.letter.timestamp.0),
            dead.source.to_string(),
            dead.offset.to_string(),
            dead.delivery_count.to_string(),
            dead.short_reason().to_owned(),
            field(|record| record.key.as_deref()),
            field(|record| record.value.as_deref()),
        ]);
    }
    align_right(&mut table, &[2, 3]);
    print_table(&table)?;

    if unread_count > 0 && !is_truncated {
        eprintln!(
            "note: {} has {}; raise --count to see them",
            reader.topic,
            counted(unread_count, "more record")
        );
    }
    Ok(())
}

fn preview(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let cut = text.char_indices().nth(PREVIEW_LENGTH).map(|(at, _)| format!("{}…", &text[..at]));
    cut.unwrap_or_else(|| text.into_owned())
}

fn letter_json(dead: &DeadLetter) -> Value {
    json!({
        "topic": &*dead.source.topic,
        "partition": dead.source.partition,
        "offset": dead.offset.0,
        "delivery_count": dead.delivery_count,
        "reason": dead.short_reason(),
        "died_at": dead.letter.timestamp.0,
        "is_too_large": dead.is_too_large,
        "is_unverified": dead.is_unverified,
        "record": dead.contents().map(json_record::to_json),
    })
}

/// Sends up to `options.count_max` dead letters back to their topic, after a confirmation, and prints the
/// result.
async fn redrive(
    reader: DeadLetters,
    group: &str,
    options: queues::RedriveOptions,
    confirmation: Confirmation,
    is_json: bool,
) -> anyhow::Result<()> {
    let mode = confirmation.mode;
    let total = options.count_max;

    // A dry run reads no records, so it reports the upper bound.
    let mut done = queues::Redriven { sent: total, skipped: 0 };
    if total > 0 && !mode.is_dry_run {
        let records = counted(total, "record");
        if !is_json {
            eprintln!(
                "note: after an interruption, a redrive repeats the last batch unless it finds that in its topic"
            );
        }

        confirmation.confirm(&format!("Append up to {records} to their topic again?"))?;

        let mut progress = |done: queues::Redriven| {
            if done.sent + done.skipped < total {
                eprintln!("{} of {total} records sent back", done.sent);
            }
        };
        done = reader.redrive(options, &mut progress).await?;
    }

    if is_json {
        print_json(&json!({ "group": group, "sent": done.sent, "skipped": done.skipped }))?;
    } else {
        writeln!(
            terminal::stdout(),
            "{} {} back",
            mode.select("sent", "would send up to"),
            counted(done.sent, "record")
        )?;
    }

    if done.skipped > 0 {
        eprintln!(
            "warning: skipped {} whose record is deleted and has no trusted copy, or whose topic rejects it, is \
             no longer read by the group, or is hidden from you",
            counted(done.skipped, "dead letter")
        );
    }

    mode.finish();
    Ok(())
}
