//! `kafka-get-offsets`. Source: Kafka `GetOffsetShell`.

use std::ops::Range;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::Args;
use ottla_client::{IsolationLevel, OffsetSpec, Timestamp, TopicPartition};
use regex::Regex;

use super::connection::Brokers;
use super::topic_pattern;

#[derive(Args)]
pub struct Options {
    #[command(flatten)]
    brokers: Brokers,
    /// A regular expression for the topics [default: all]
    #[arg(long)]
    topic: Option<String>,
    /// Comma-separated list of partitions [default: all]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    partitions: Vec<i32>,
    /// Comma-separated list of TOPIC[:PARTITION] or TOPIC:[FIRST]-[END], such as orders:0-3,audit
    #[arg(long, value_name = "LIST", value_delimiter = ',', conflicts_with_all = ["topic", "partitions"])]
    topic_partitions: Vec<String>,
    /// latest (-1), earliest (-2), max-timestamp (-3), earliest-local (-4), latest-tiered (-5), or a
    /// timestamp
    #[arg(long, default_value = "latest", value_parser = parse_time)]
    time: OffsetSpec,
    /// Omit internal topics
    #[arg(long)]
    exclude_internal_topics: bool,
}

pub async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let mut rules =
        options.topic_partitions.iter().map(|rule| parse_rule(rule)).collect::<Result<Vec<_>, _>>()?;
    if rules.is_empty() {
        rules.push((topic_pattern(options.topic.as_deref().unwrap_or(".*"))?, 0..i32::MAX));
    }

    let admin = options.brokers.connect().await?.admin();
    let mut partitions = Vec::new();
    for topic in admin
        .list_topics()
        .await?
        .iter()
        .filter(|topic| !(options.exclude_internal_topics && topic.is_internal))
    {
        let is_selected = |index: &i32| {
            rules.iter().any(|(pattern, range)| pattern.is_match(&topic.name) && range.contains(index))
                && (options.partitions.is_empty() || options.partitions.contains(index))
        };
        let selected = (0..topic.partition_count()).filter(is_selected);
        partitions.extend(selected.map(|index| (TopicPartition::new(&*topic.name, index), options.time)));
    }
    ensure!(!partitions.is_empty(), "Could not match any topic-partitions with the specified filters");

    let mut results = admin.list_offsets(&partitions, IsolationLevel::ReadUncommitted).await;

    // The order is that of the text, so `orders-10` comes before `orders-2`.
    results.sort_by_cached_key(|(partition, _)| partition.to_string());
    let mut exit = ExitCode::SUCCESS;
    for (partition, result) in results {
        match result.map(|listed| listed.offset) {
            Ok(Some(offset)) => outln!("{}:{}:{offset}", partition.topic, partition.partition),
            Ok(None) => {}
            Err(error) => {
                eprintln!("error: skipped {partition}: {error}");
                exit = ExitCode::FAILURE;
            }
        }
    }
    Ok(exit)
}

fn parse_time(text: &str) -> Result<OffsetSpec, &'static str> {
    Ok(match text {
        "latest" | "-1" => OffsetSpec::Latest,
        "earliest" | "-2" => OffsetSpec::Earliest,
        "max-timestamp" | "-3" => OffsetSpec::MaxTimestamp,
        "earliest-local" | "-4" => OffsetSpec::EarliestLocal,
        "latest-tiered" | "-5" => OffsetSpec::LatestTiered,
        _ => match text.parse() {
            Ok(millis @ 0..) => OffsetSpec::AtTimestamp(Timestamp(millis)),
            _ => {
                return Err(
                    "expected latest, earliest, max-timestamp, earliest-local, latest-tiered or a timestamp",
                );
            }
        },
    })
}

/// Parses `TOPIC[:PARTITION]` or `TOPIC:[FIRST]-[END]` into a pattern for topics and a range of partitions.
fn parse_rule(text: &str) -> anyhow::Result<(Regex, Range<i32>)> {
    let (topic, partitions) = text.split_once(':').unwrap_or((text, "-"));
    let number = |text: &str, default| if text.is_empty() { Some(default) } else { text.parse().ok() };
    let range = match partitions.split_once('-') {
        Some((first, end)) => number(first, 0).zip(number(end, i32::MAX)),
        None => partitions.parse().ok().map(|index: i32| (index, index.saturating_add(1))),
    };

    let (first, end) = range.with_context(|| format!("invalid rule `{text}` in --topic-partitions"))?;
    Ok((topic_pattern(if topic.is_empty() { ".*" } else { topic })?, first..end))
}
