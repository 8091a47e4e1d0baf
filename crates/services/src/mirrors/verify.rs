//! One step of `ottla mirror verify`: it fetches a range of a partition from both clusters, and compares it.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use ottla_broker::config::source::EffectiveTopicConfig;
use ottla_client::{
    ApiError, AutoCreate, Client, Connection, ConnectionOptions, IsolationLevel, Offset, OffsetSpec,
    TopicFetch, TopicPartition,
};
use ottla_mirror::compare::compare;
use ottla_mirror::promotion::end_of_releases;
use ottla_protocol::budget::Tenant;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::record::BatchHeader;
use ottla_protocol::types::{PartitionId, TopicId};
use ottla_reports::report::{Verified, VerifyRange};
use tokio::time::{Instant, sleep_until};

use super::{Mirror, check};

/// Time after which a step returns.
const STEP_TIME: Duration = Duration::from_secs(2);
/// Maximum size in bytes that one fetch asks for.
const FETCH_SIZE: u64 = 4 << 20;
/// Maximum size in bytes of a response, whose first batch is whole whatever the fetch asks for.
const RESPONSE_SIZE_MAX: usize = 128 << 20;
/// Maximum decompressed size in bytes of a batch whose records are compared. Two are open at once.
const DECOMPRESSED_SIZE_MAX: usize = 64 << 20;
/// The versions of Fetch that name topics.
const VERSIONS: (i16, i16) = (4, 12);

/// Compares `range` from its start for about [`STEP_TIME`], or up to the first difference. The result has the
/// offset from which the next step continues.
pub(super) async fn verify(mirror: &Mirror, range: &VerifyRange) -> anyhow::Result<Verified> {
    let sources = mirror.node.sources();
    let name = &*range.topic;
    let started = Instant::now();
    let source = mirror.source().await?;
    let local = mirror.node.client().await?;

    let image = sources.image();
    ensure!(
        image.configs.mirror_topics().get(name).is_some_and(|owner| **owner == *mirror.name),
        "it is not mirrored"
    );
    let is_compacted =
        EffectiveTopicConfig::of_topic(name, &image, &sources.config).topic.cleanup_policy.compact;

    let is_first_step = range.partition == 0 && range.end.is_none();
    if is_first_step || !source.cluster().topics.contains_key(name) {
        source.refresh(&[name], AutoCreate::Forbidden).await?;
    }
    check::source_topic(mirror, &source, name)?;

    let partition = TopicPartition::new(name, range.partition);
    // The source's end is read last, so it cannot be below the copy's.
    let (own_start, own_end) = bounds(&local, &partition).await?;
    let (their_start, their_end) = bounds(&source, &partition).await?;
    let start = Offset(range.offset).max(own_start).max(their_start);
    let end = range.end.map_or(own_end, Offset);

    let mut result = Verified { start: start.0, offset: start.0, end: end.0, ..Verified::default() };
    if their_end < end {
        result.difference = Some(format!("the copy ends at offset {end}, and the source at {their_end}"));
    }
    if start >= end || result.difference.is_some() {
        return Ok(result);
    }

    let theirs = connect(&source, &partition).await?;
    let own = connect(&local, &partition).await?;
    let rate = mirror.settings.borrow().bytes_per_second;
    let mut fetched_size = 0;
    let size = rate.map_or(FETCH_SIZE, |rate| rate.min(FETCH_SIZE));

    while result.offset < end.0
        && result.difference.is_none()
        && (fetched_size == 0 || started.elapsed() < STEP_TIME)
    {
        let offset = Offset(result.offset);
        let (theirs, own) = tokio::try_join!(
            fetch(&theirs, &partition, offset, size),
            fetch(&own, &partition, offset, size)
        )?;
        fetched_size += theirs.len() as u64;

        let reader = sources.budgets.record_reader(&Tenant::Topic(name.into()), DECOMPRESSED_SIZE_MAX);
        let compared =
            tokio::task::spawn_blocking(move || compare(&theirs, &own, (offset, end), is_compacted, &reader))
                .await?;
        if let Some(error) = compared.unread {
            bail!("cannot compare the records at offset {}: {error}", compared.end);
        }
        ensure!(
            compared.end > offset || compared.difference.is_some(),
            "a side has no batch at offset {offset}"
        );

        result.equal_count += compared.equal_count;
        result.equal_bytes += compared.equal_size;
        result.compacted_count += compared.compacted_count;
        result.offset = compared.end.0;
        result.difference = compared.difference;

        // The mirror's throttle applies to the comparison too.
        if let Some(rate) = rate {
            sleep_until(
                started + Duration::from_secs_f64(fetched_size as f64 / rate as f64).min(2 * STEP_TIME),
            )
            .await;
        }
    }
    Ok(result)
}

/// Returns `true` if the source has only releases of delayed records in `range`.
pub(super) async fn has_only_releases(mirror: &Mirror, range: &VerifyRange) -> anyhow::Result<bool> {
    let partition = TopicPartition::new(&*range.topic, range.partition);
    let connection = connect(&mirror.source_with_topics().await?, &partition).await?;
    let end = Offset(range.end.context("the range has no end")?);

    let mut offset = Offset(range.offset);
    while offset < end {
        let batches = fetch(&connection, &partition, offset, FETCH_SIZE).await?;
        let tenant = Tenant::Topic(range.topic.as_str().into());
        let reader = mirror.node.sources().budgets.record_reader(&tenant, DECOMPRESSED_SIZE_MAX);
        match tokio::task::spawn_blocking(move || end_of_releases(&batches, &reader)).await? {
            Some(next) if next > offset => offset = next,
            _ => return Ok(false),
        }
    }
    Ok(true)
}

/// Returns the log start offset and the high watermark of a partition.
async fn bounds(client: &Client, partition: &TopicPartition) -> anyhow::Result<(Offset, Offset)> {
    let list = async |spec| {
        let listed = client.admin().list_offset(partition, spec, IsolationLevel::ReadUncommitted).await?;
        listed.offset.context("the leader returned no offset")
    };
    tokio::try_join!(list(OffsetSpec::Earliest), list(OffsetSpec::Latest))
}

pub(super) async fn connect(client: &Client, partition: &TopicPartition) -> anyhow::Result<Connection> {
    let options =
        ConnectionOptions { response_size_max: RESPONSE_SIZE_MAX, ..client.options().connection.clone() };
    Ok(Connection::connect(&client.leader(&partition.topic, partition.partition).await?.address, options)
        .await?)
}

/// Returns the header of the copy's batch at `offset`, which may be in remote storage.
pub(super) async fn local_batch(
    mirror: &Mirror,
    id: PartitionId,
    offset: Offset,
) -> anyhow::Result<BatchHeader> {
    let image = mirror.node.sources().image();
    let topic = &*image.topics.by_id(id.topic_id).context("the topic was deleted")?.name;
    let partition = TopicPartition::new(topic, id.partition);

    // The client may know an earlier leader.
    let client = mirror.node.client().await?;
    client.refresh(&[topic], AutoCreate::Forbidden).await?;

    let bytes = fetch(&connect(&client, &partition).await?, &partition, offset, 1).await?;
    BatchHeader::parse(&bytes).ok().context("the response has no batch")
}

async fn fetch(
    connection: &Connection,
    partition: &TopicPartition,
    offset: Offset,
    size: u64,
) -> anyhow::Result<Bytes> {
    // The `VERSIONS` name the topic, so its id is not needed.
    let request = TopicFetch::new(&partition.topic, TopicId::ZERO)
        .partition(partition.partition, offset, i32::try_from(size)?)
        .wait_for(1, 5_000)
        .into_request();
    let version = connection.versions().pick_within::<FetchRequest>(VERSIONS.0, VERSIONS.1)?;
    let response =
        connection.enqueue(&request, version, connection.options().request_timeout).await?.response().await?;
    let data = TopicFetch::first_partition(response)?.context("empty response")?;
    ApiError::check(data.error_code, None)?;
    Ok(data.records.unwrap_or_default())
}
