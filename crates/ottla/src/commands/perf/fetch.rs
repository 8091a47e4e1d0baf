//! The fetch workload: each connection fetches its partitions from the first offset to the end. Records are
//! counted from the batch headers.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use anyhow::Context as _;
use bytes::Bytes;
use ottla_client::{Address, ConnectionOptions, IsolationLevel, OffsetSpec, TopicFetch, TopicPartition};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame::decode_response_head;
use ottla_protocol::messages::Message;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::fetch_response::FetchResponse;
use ottla_protocol::record::batches;
use ottla_protocol::types::{Offset, TopicId, Uuid};
use ottla_protocol::wire::Reader;
use tokio::task::JoinSet;

use super::frames::encode;
use super::meter::{Meter, Sample};
use super::report::{Report, progress_every_second};
use super::wire::Wire;
use super::{Bench, leader_of, wait_for_leaders};
use crate::cli::PerfConsumeOptions;

/// Maximum time in milliseconds that the broker waits for `min_bytes`.
const WAIT_MS: i32 = 500;

/// An offset range of one partition.
#[derive(Clone, Copy, Debug)]
struct Span {
    partition: i32,
    start: Offset,
    end: Offset,
}

/// Reads the records that the topic has at the start, `--passes` times, and returns the measurements.
pub async fn run(bench: &Bench<'_>, options: &PerfConsumeOptions) -> anyhow::Result<Report> {
    let topic = crate::commands::lookup::topic(bench.client, &options.topic).await?;
    let topic = wait_for_leaders(bench.client, &topic).await?;
    let spans = spans(bench, options).await?;
    let count = options.connections.unwrap_or(u32::try_from(spans.len())?);

    // From version 13 on, a request identifies the topic only by its id, which an old broker does not report.
    let versions = bench.client.connection(leader_of(&topic, 0)?).await?.versions().clone();
    let version_max = if topic.id.0.is_zero() { 12 } else { i16::MAX };
    let version = versions.pick_within::<FetchRequest>(i16::MIN, version_max)?;
    let encoder = FetchEncoder {
        topic: Arc::clone(&topic.name),
        topic_id: topic.id.0,
        version,
        options: options.clone(),
    };
    let encoder = Rc::new(encoder);

    // All connections are opened before the measurement starts.
    let cluster = bench.client.cluster();
    let mut fetches = Vec::new();
    for index in 0..count as usize {
        // The spans are dealt out in turn. With more connections than spans, several read the same one. For
        // example, with 3 connections and 2 spans, connections 0 and 2 both read span 0.
        let of_connection = |i: usize| i % count as usize == index || (i == index % spans.len());
        let assigned: Vec<Span> = (0..spans.len()).filter(|&i| of_connection(i)).map(|i| spans[i]).collect();

        let leader =
            |span: &Span| cluster.leader(&topic.name, span.partition).map(|broker| broker.address.clone());
        let mut work: Vec<(Address, Span)> = Vec::new();
        for _ in 0..options.passes {
            for span in &assigned {
                work.push((leader(span).context("a partition has no leader")?, *span));
            }
        }

        // A connection takes its next span from the end of the list.
        work.reverse();

        let Some((address, _)) = work.last() else { continue };
        let connection_options = bench.client.options().connection.clone();
        let wire = Wire::connect(address, &connection_options).await?;
        fetches.push(Fetch {
            address: address.clone(),
            wire,
            connection_options,
            encoder: Rc::clone(&encoder),
            work,
            offset: None,
            state: State::Idle,
            meter: Rc::clone(&bench.meter),
        });
    }

    let request_bytes =
        encoder.frame(spans.first().map_or(0, |span| span.partition), Offset::ZERO)?.len() as u64;
    drive(bench, options, fetches).await?;
    Report::of("consume", count, 1, request_bytes, &bench.meter)
}

/// Starts the measurement, and runs `fetches` until they have read everything or `--duration` has passed.
async fn drive(bench: &Bench<'_>, options: &PerfConsumeOptions, fetches: Vec<Fetch>) -> anyhow::Result<()> {
    let mut connections = JoinSet::new();
    bench.start();
    for fetch in fetches {
        connections.spawn_local(fetch);
    }

    let wait_all = async {
        while let Some(result) = connections.join_next().await {
            result??;
        }
        anyhow::Ok(())
    };

    // This future never completes. It only stops new requests, and `wait_all` collects those in flight.
    let over = async {
        match options.duration {
            Some(duration) => tokio::time::sleep(duration.0).await,
            None => std::future::pending().await,
        }
        bench.meter.stop();
        std::future::pending::<anyhow::Result<()>>().await
    };

    tokio::select! {
        result = wait_all => result,
        result = over => result,
        () = progress_every_second(bench) => Ok(()),
    }
}

/// Returns the current offset range of each partition that has records. Errors: all partitions are empty.
async fn spans(bench: &Bench<'_>, options: &PerfConsumeOptions) -> anyhow::Result<Vec<Span>> {
    let topic = bench.client.topic(&options.topic).await?;
    let queries = |spec| {
        let partitions = topic.partitions.iter().map(|partition| partition.index);
        partitions
            .map(|index| (TopicPartition::new(Arc::clone(&topic.name), index), spec))
            .collect::<Vec<_>>()
    };

    let admin = bench.client.admin();
    let starts = admin.list_offsets(&queries(OffsetSpec::Earliest), IsolationLevel::ReadUncommitted).await;
    let ends = admin.list_offsets(&queries(OffsetSpec::Latest), IsolationLevel::ReadUncommitted).await;

    let mut spans = Vec::new();
    for ((partition, start), (_, end)) in starts.into_iter().zip(ends) {
        let start = start?.offset.unwrap_or(Offset::ZERO);
        let end = end?.offset.unwrap_or(Offset::ZERO);
        if start < end {
            spans.push(Span { partition: partition.partition, start, end });
        }
    }

    anyhow::ensure!(!spans.is_empty(), "topic `{}` is empty", options.topic);
    Ok(spans)
}

/// An encoder of Fetch requests.
#[derive(Debug)]
struct FetchEncoder {
    topic: Arc<str>,
    topic_id: Uuid,
    version: i16,
    options: PerfConsumeOptions,
}

impl FetchEncoder {
    fn frame(&self, partition: i32, offset: Offset) -> anyhow::Result<Bytes> {
        let request = TopicFetch::new(&self.topic, TopicId(self.topic_id))
            .partition(partition, offset, self.options.max_bytes)
            .wait_for(self.options.min_bytes, WAIT_MS)
            .into_request();
        encode(&request, self.version)
    }
}

type Connecting = Pin<Box<dyn Future<Output = io::Result<Wire>>>>;

/// A connection with one fetch in flight at a time. The future completes when all its spans have been read.
struct Fetch {
    address: Address,
    wire: Wire,
    connection_options: ConnectionOptions,
    encoder: Rc<FetchEncoder>,
    /// The remaining spans, in reverse order.
    work: Vec<(Address, Span)>,
    /// The next offset in the current span, or `None` at its start.
    offset: Option<Offset>,
    state: State,
    meter: Rc<Meter>,
}

/// The state of a connection.
enum State {
    /// Ready to build the next request.
    Idle,
    /// Connecting to the leader of the next partition, which is a different broker.
    Connecting(Connecting),
    /// The request is being written.
    Writing { frame: Bytes, since: Instant },
    /// Waiting for the response.
    Waiting { since: Instant, request_size: u64 },
}

impl Fetch {
    /// Performs one state transition, in order to read `span` from the broker at `address`.
    fn step(&mut self, context: &mut Context<'_>, address: &Address, span: Span) -> Poll<io::Result<()>> {
        self.state = match &mut self.state {
            State::Idle if *address != self.address => {
                self.address = address.clone();
                let address = address.clone();
                let options = self.connection_options.clone();
                State::Connecting(Box::pin(async move { Wire::connect(&address, &options).await }))
            }
            State::Idle => {
                let frame = self.encoder.frame(span.partition, self.offset.unwrap_or(span.start));
                State::Writing { frame: frame.map_err(io::Error::other)?, since: Instant::now() }
            }
            State::Connecting(connecting) => {
                self.wire = ready!(connecting.as_mut().poll(context))?;
                State::Idle
            }
            State::Writing { frame, since } => {
                ready!(self.wire.poll_write_frame(context, frame))?;
                State::Waiting { since: *since, request_size: frame.len() as u64 }
            }
            State::Waiting { since, request_size } => {
                let since = *since;
                let bytes_out = *request_size;
                let response = ready!(self.wire.poll_read_frame(context))?;
                let latency = Some(since.elapsed());

                let (records, offset) = self.read(&response, self.offset.unwrap_or(span.start))?;

                // The size of a response includes the 4 bytes of its length.
                self.meter.add(&Sample { latency, records, bytes_out, bytes_in: response.len() as u64 + 4 });

                if offset < span.end {
                    self.offset = Some(offset);
                } else {
                    self.offset = None;
                    self.work.pop();
                }
                State::Idle
            }
        };
        Poll::Ready(Ok(()))
    }

    /// Returns the number of records in a response to a fetch from `offset`, and the offset after them.
    fn read(&self, response: &Bytes, mut offset: Offset) -> io::Result<(u64, Offset)> {
        let mut reader = Reader::shared(response).trusted();
        let decoded = decode_response_head(&mut reader, ApiKey::Fetch, self.encoder.version)
            .and_then(|_| FetchResponse::decode(&mut reader, self.encoder.version))
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;

        let partition = decoded.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let code = ErrorCode(partition.as_ref().map_or(decoded.error_code, |partition| partition.error_code));
        if code.is_error() {
            return Err(io::Error::other(format!("the broker rejected a fetch: {code}")));
        }

        let mut records = 0;
        let bytes = partition.and_then(|partition| partition.records).unwrap_or_default();
        // A partial batch at the end of the response is fetched again.
        for batch in batches(&bytes).map_while(Result::ok) {
            records += u64::try_from(batch.header().record_count).unwrap_or(0);
            offset = batch.header().next_offset();
        }

        Ok((records, offset))
    }
}

impl Future for Fetch {
    type Output = io::Result<()>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();

        // Yield periodically, so that a busy connection does not starve the other connections and the timers.
        for _ in 0..64 {
            // After the end of the run, a request in flight is still completed and counted.
            if matches!(this.state, State::Idle) && this.meter.is_stopped() {
                return Poll::Ready(Ok(()));
            }

            let Some((address, span)) = this.work.last().cloned() else { return Poll::Ready(Ok(())) };
            ready!(this.step(context, &address, span))?;
        }

        context.waker().wake_by_ref();
        Poll::Pending
    }
}
