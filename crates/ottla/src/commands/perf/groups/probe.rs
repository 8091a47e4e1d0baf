//! A low-rate producer and consumer that measure produce and end-to-end latency.

use std::sync::mpsc;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use hdrhistogram::Histogram;
use ottla_client::{Acks, Client, ClientBuilder, ClientOptions, Consumer, Producer, Record, StartOffset};

/// The topic of the probe.
pub const TOPIC: &str = "perf-groups-probe";
/// Time between two records.
const PERIOD: Duration = Duration::from_millis(5);

/// Latencies in microseconds.
#[derive(Clone, Debug)]
pub struct Latencies {
    /// Time from the send call to the acknowledgement (acks=1).
    pub produce: Histogram<u64>,
    /// Time from the send call until the consumer receives the record.
    pub end_to_end: Histogram<u64>,
}

impl Default for Latencies {
    fn default() -> Self {
        let histogram = || Histogram::new_with_bounds(1, 600_000_000, 3).expect("the bounds are in order");
        Self { produce: histogram(), end_to_end: histogram() }
    }
}

/// A handle to the probe's thread, which ends on [`Probe::stop`] or when the handle is dropped.
pub struct Probe {
    latencies: Arc<Mutex<Latencies>>,
    stop: Option<tokio::sync::oneshot::Sender<()>>,
    thread: Option<JoinHandle<anyhow::Result<()>>>,
}

impl Probe {
    /// Starts the probe, and waits until it has sent its first record.
    pub fn start(client: &Client) -> anyhow::Result<Self> {
        let latencies = Arc::new(Mutex::new(Latencies::default()));
        let (stop, stopped) = tokio::sync::oneshot::channel();
        let (ready, is_ready) = mpsc::channel();
        let brokers: Vec<_> = client.cluster().brokers.values().map(|it| it.address.to_string()).collect();
        let options = ClientOptions { connection: client.options().connection.clone(), ..Default::default() };
        let (builder, shared) = (Client::builder(brokers.join(",")).options(options), Arc::clone(&latencies));
        let thread = std::thread::Builder::new().name("probe".to_owned()).spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async {
                tokio::select! {
                    result = measure(builder, &shared, &ready) => result,
                    _ = stopped => Ok(()),
                }
            })
        })?;
        let probe = Self { latencies, stop: Some(stop), thread: Some(thread) };
        match is_ready.recv() {
            Ok(()) => Ok(probe),
            // The thread exited before its first record.
            Err(_) => Err(probe.stop().err().unwrap_or_else(|| anyhow!("the probe ended"))),
        }
    }

    /// Returns the latencies measured since the last call.
    pub fn take(&self) -> Latencies {
        std::mem::take(&mut *self.latencies.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Stops the probe. Errors: the probe has failed.
    pub fn stop(mut self) -> anyhow::Result<()> {
        if let Some(stop) = self.stop.take() {
            // The thread may already have exited.
            let _ = stop.send(());
        }
        match self.thread.take().map(JoinHandle::join) {
            Some(Ok(result)) => result,
            Some(Err(_)) => Err(anyhow!("the probe panicked")),
            None => Ok(()),
        }
    }
}

async fn measure(
    builder: ClientBuilder,
    latencies: &Mutex<Latencies>,
    ready: &mpsc::Sender<()>,
) -> anyhow::Result<()> {
    let client = builder.connect().await?;
    let producer = Producer::builder(&client).acks(Acks::Leader).linger(Duration::ZERO).start();
    let mut consumer = Consumer::builder(&client.with_own_connections()).build();
    consumer.assign_topic(TOPIC, StartOffset::Latest).await?;
    let started = Instant::now();
    let add = |pick: fn(&mut Latencies) -> &mut Histogram<u64>, latency: Duration| {
        let mut latencies = latencies.lock().unwrap_or_else(PoisonError::into_inner);
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX).max(1);
        pick(&mut latencies).saturating_record(micros);
    };
    let produce = async {
        let mut ticks = tokio::time::interval(PERIOD);
        loop {
            ticks.tick().await;
            let sent = Instant::now();
            let stamp = sent.duration_since(started).as_nanos().to_string();
            producer.send(Record::new(TOPIC).value(stamp)).await?.await?;
            add(|latencies| &mut latencies.produce, sent.elapsed());
            // The receiver is dropped after the first record.
            let _ = ready.send(());
        }
    };
    let consume = async {
        loop {
            for record in consumer.poll(Duration::from_secs(1)).await? {
                let stamp = record.value.as_deref().and_then(|value| std::str::from_utf8(value).ok());
                let nanos = stamp.and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
                let latency = started.elapsed().saturating_sub(Duration::from_nanos(nanos));
                add(|latencies| &mut latencies.end_to_end, latency);
            }
        }
    };
    tokio::select! {
        result = produce => result,
        result = consume => result,
    }
}
