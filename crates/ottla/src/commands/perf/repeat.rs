//! The repeating workload: each connection sends the same frame continuously.

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame::decode_response_head;
use ottla_protocol::messages::Message;
use ottla_protocol::messages::produce_response::ProduceResponse;
use ottla_protocol::wire::Reader;
use tokio::task::JoinSet;

use super::meter::{Meter, Sample};
use super::pace::{self, DueQueue};
use super::report::{Report, progress_every_second};
use super::wire::Wire;
use super::{Bench, Work};
use crate::cli::LoadOptions;

/// Duration of a workload without `--duration` or `--requests`.
const DURATION_DEFAULT: Duration = Duration::from_secs(10);

/// The type of the expected response.
#[derive(Clone, Copy, Debug)]
pub enum ResponseKind {
    /// A response that starts with an error code, as ApiVersions version 0 does.
    ApiVersions,
    /// A Produce response.
    Produce {
        /// The API version.
        version: i16,
    },
    /// No response (acks=0).
    None,
}

impl ResponseKind {
    /// Returns the first error code in a response.
    fn error(self, response: &[u8]) -> Result<Option<ErrorCode>, String> {
        match self {
            Self::None => Ok(None),
            Self::ApiVersions => {
                // The error code follows the 4 bytes of the correlation id.
                let code = response.get(4..6).ok_or("truncated response")?;
                Ok(Some(ErrorCode(i16::from_be_bytes([code[0], code[1]]))).filter(|code| code.is_error()))
            }
            Self::Produce { version } => {
                let mut reader = Reader::new(response);
                let decoded = decode_response_head(&mut reader, ApiKey::Produce, version)
                    .and_then(|_| ProduceResponse::decode(&mut reader, version))
                    .map_err(|error| error.to_string())?;
                let partitions = decoded.responses.iter().flat_map(|topic| &topic.partition_responses);
                Ok(partitions.map(|partition| ErrorCode(partition.error_code)).find(|code| code.is_error()))
            }
        }
    }
}

/// Runs the workload that `work` builds for the configured number of connections.
pub async fn run(
    bench: &Bench<'_>,
    load: &LoadOptions,
    work: impl Fn(u32) -> anyhow::Result<Work>,
) -> anyhow::Result<Report> {
    let work = work(load.connections)?;
    let mode = work.mode;
    let request_bytes = work.frames.first().map_or(0, |(_, frame)| frame.len() as u64);

    // With `--rate`, each connection sends a request only when its queue has one that is due.
    let queues: Vec<DueQueue> = if load.rate.is_some() {
        work.frames.iter().map(|_| DueQueue::default()).collect()
    } else {
        Vec::new()
    };

    // All connections are opened before the measurement starts.
    let mut connections = JoinSet::new();
    let budget = Rc::new(std::cell::Cell::new(load.requests.unwrap_or(u64::MAX)));
    let mut repeats = Vec::new();
    for (index, (address, frame)) in work.frames.into_iter().enumerate() {
        let wire = Wire::connect(&address, &bench.client.options().connection).await?;
        repeats.push(Repeat {
            wire,
            frame,
            depth: usize::try_from(load.depth)?,
            due: queues.get(index).cloned(),
            sending: None,
            in_flight: VecDeque::new(),
            response: work.response,
            records: work.records_per_request,
            budget: Rc::clone(&budget),
            meter: Rc::clone(&bench.meter),
            is_over: false,
        });
    }

    bench.start();
    for repeat in repeats {
        connections.spawn_local(repeat);
    }

    let wait_all = async {
        while let Some(result) = connections.join_next().await {
            result??;
        }
        anyhow::Ok(())
    };

    // This future never completes. It only stops new requests, and `wait_all` collects those in flight.
    // Starting the measurement again discards the counts of the warm-up.
    let over = async {
        if load.warmup.0 > Duration::ZERO {
            tokio::time::sleep(load.warmup.0).await;
            bench.start();
        }

        match (load.duration, load.requests) {
            (Some(duration), _) => tokio::time::sleep(duration.0).await,
            (None, None) => tokio::time::sleep(DURATION_DEFAULT).await,
            (None, Some(_)) => std::future::pending().await,
        }

        bench.meter.stop();
        for queue in &queues {
            queue.end();
        }
        std::future::pending::<anyhow::Result<()>>().await
    };

    let pacing = async {
        match load.rate {
            Some(rate) if rate > 0.0 => pace::run(rate, &queues).await,
            Some(_) => anyhow::bail!("--rate must be above 0"),
            None => std::future::pending().await,
        }
    };

    tokio::select! {
        result = wait_all => result?,
        result = over => result?,
        result = pacing => result?,
        () = progress_every_second(bench) => {}
    }

    Report::of(mode, load.connections, load.depth, request_bytes, &bench.meter)
}

/// One connection. The future completes when nothing is left to send and all responses have arrived.
struct Repeat {
    wire: Wire,
    frame: Bytes,
    /// Maximum number of requests in flight.
    depth: usize,
    /// The schedule of this connection, if the rate is limited.
    due: Option<DueQueue>,
    /// Scheduled time of the request that is being written.
    sending: Option<Instant>,
    /// Scheduled time of each request that awaits its response, oldest first. Latency counts from that time,
    /// so it includes the wait behind a slow request.
    in_flight: VecDeque<Instant>,
    response: ResponseKind,
    /// Number of records in each request.
    records: u64,
    /// Remaining number of requests, shared by all connections.
    budget: Rc<std::cell::Cell<u64>>,
    meter: Rc<Meter>,
    /// `true` once the connection starts no more requests.
    is_over: bool,
}

impl Repeat {
    /// Starts the next request if one is due and the limits allow it.
    fn begin(&mut self, context: &Context<'_>) {
        if self.sending.is_some() || self.is_over || self.in_flight.len() >= self.depth {
            return;
        }

        if self.meter.is_stopped() || self.budget.get() == 0 {
            self.is_over = true;
            return;
        }

        let due = match &self.due {
            None => Some(Instant::now()),
            Some(queue) => match queue.poll_due(context) {
                Poll::Ready(due) => due,
                Poll::Pending => return,
            },
        };

        if due.is_none() {
            self.is_over = true;
            return;
        }

        self.sending = due;
        self.budget.set(self.budget.get() - 1);
    }

    fn on_response(&mut self, response: &[u8]) -> io::Result<()> {
        let Some(due) = self.in_flight.pop_front() else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "unexpected response"));
        };

        match self.response.error(response) {
            Ok(None) => self.meter.add(&Sample {
                latency: Some(due.elapsed()),
                records: self.records,
                bytes_out: self.frame.len() as u64,
                bytes_in: response.len() as u64 + 4,
            }),
            Ok(Some(code)) => self.meter.add_error(|| code.name().to_owned()),
            Err(error) => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        }
        Ok(())
    }

    /// Writes requests for as long as one may be sent and the socket accepts it. It is ready only with an
    /// error.
    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            self.begin(context);
            let Some(due) = self.sending else { return Poll::Pending };
            std::task::ready!(self.wire.poll_write_frame(context, &self.frame))?;
            self.sending = None;

            // With acks=0 there is no response, so a request is complete once it is written.
            if matches!(self.response, ResponseKind::None) {
                let bytes_out = self.frame.len() as u64;
                let latency = Some(due.elapsed());
                self.meter.add(&Sample { latency, records: self.records, bytes_out, bytes_in: 0 });
            } else {
                self.in_flight.push_back(due);
            }
        }
    }
}

impl Future for Repeat {
    type Output = io::Result<()>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // Yield periodically, so that a busy connection does not starve the other connections and the timers.
        for _ in 0..64 {
            if let Poll::Ready(Err(error)) = this.poll_write(context) {
                return Poll::Ready(Err(error));
            }

            if this.is_over && this.in_flight.is_empty() && this.sending.is_none() {
                return Poll::Ready(Ok(()));
            }

            match this.wire.poll_read_frame(context) {
                Poll::Ready(Ok(response)) => this.on_response(&response)?,
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => return Poll::Pending,
            }
        }

        context.waker().wake_by_ref();
        Poll::Pending
    }
}
