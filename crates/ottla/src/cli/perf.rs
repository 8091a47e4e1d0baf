//! The command-line definition of `ottla perf`.

use clap::{Args, Subcommand};

use super::values::size;
use super::{AcksOption, ClusterOptions, Codec, OutputOptions, Seconds};

/// Arguments of `ottla perf`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla perf produce load --create --duration 10s
  ottla perf consume load")]
pub struct PerfArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: PerfCommand,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
    /// Do not print progress
    #[arg(long, short, global = true)]
    pub quiet: bool,
    /// Process ID of a local broker whose CPU time and memory to report
    #[arg(long, global = true, value_name = "PID")]
    pub pid: Option<u32>,
}

/// Subcommands of `ottla perf`.
#[derive(Debug, Subcommand)]
pub enum PerfCommand {
    /// Send pre-encoded batches, as fast as the broker responds or at a constant rate.
    #[command(after_help = "\
Latency is measured from the scheduled send time of a request, which avoids coordinated omission.

Examples:
  ottla perf produce load --create --partitions 4 --connections 4 --batch-records 600 --record-size 100
  ottla perf produce load --connections 10 --batch-records 1 --depth 1 --rate 5000 --duration 10s")]
    Produce(PerfProduceOptions),
    /// Fetch a topic from beginning to end. Records are counted but not decoded.
    #[command(after_help = "\
Examples:
  ottla perf consume load
  ottla perf consume load --max-bytes 64KiB --connections 4 --json")]
    Consume(PerfConsumeOptions),
    /// Send ApiVersions requests, the cheapest possible round trip.
    #[command(after_help = "\
Examples:
  ottla perf ping
  ottla perf ping --connections 10 --duration 30s")]
    Ping(PerfPingOptions),
}

/// Options for the intensity and duration of the load.
#[derive(Clone, Debug, Args)]
pub struct LoadOptions {
    /// Number of TCP connections
    #[arg(long, short, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub connections: u32,
    /// Maximum number of in-flight requests per connection
    #[arg(long, short, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub depth: u32,
    /// Total number of requests [default: limited only by --duration]
    #[arg(long, short = 'n', value_name = "N")]
    pub requests: Option<u64>,
    /// Duration of the run [default: 10s, or until --requests is reached]
    #[arg(long, short = 't', value_name = "DURATION")]
    pub duration: Option<Seconds>,
    /// Requests per second over all connections [default: unlimited]
    #[arg(long, value_name = "N")]
    pub rate: Option<f64>,
    /// Warm-up time, which is excluded from the results
    #[arg(long, default_value = "0s", value_name = "DURATION")]
    pub warmup: Seconds,
}

/// Options of `ottla perf produce`.
#[derive(Clone, Debug, Args)]
pub struct PerfProduceOptions {
    /// Topic to send to
    #[arg(value_name = "TOPIC")]
    pub topic: String,
    /// Load options.
    #[command(flatten)]
    pub load: LoadOptions,
    /// Create the topic if it does not exist
    #[arg(long)]
    pub create: bool,
    /// Number of partitions for --create [default: one per connection]
    #[arg(long, short, value_name = "N", requires = "create")]
    pub partitions: Option<i32>,
    /// Replication factor for --create
    #[arg(long, value_name = "N", requires = "create")]
    pub replication_factor: Option<i16>,
    /// Number of partitions per request, with one batch each; fewer if a broker leads fewer
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub partitions_per_request: usize,
    /// Number of records per batch
    #[arg(long, short = 'r', default_value_t = 100, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub batch_records: u32,
    /// Size of a record's value, such as 100 or 1KiB
    #[arg(long, short = 's', default_value_t = 100, value_name = "SIZE", value_parser = record_size)]
    pub record_size: u32,
    /// Compression codec
    #[arg(long, short = 'z', value_enum, default_value = "none")]
    pub compression: Codec,
    /// Required acknowledgements: 0, 1 or all
    #[arg(long, short, value_enum, default_value = "all")]
    pub acks: AcksOption,
}

/// Options of `ottla perf consume`.
#[derive(Clone, Debug, Args)]
pub struct PerfConsumeOptions {
    /// Topic to fetch
    #[arg(value_name = "TOPIC")]
    pub topic: String,
    /// Number of TCP connections, over which the partitions are spread [default: one per partition]
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub connections: Option<u32>,
    /// Maximum number of bytes per fetch
    #[arg(long, short, default_value = "1MiB", value_name = "SIZE", value_parser = size::<i32>)]
    pub max_bytes: i32,
    /// Minimum number of bytes that the broker waits for
    #[arg(long, default_value_t = 1, value_name = "SIZE", value_parser = size::<i32>)]
    pub min_bytes: i32,
    /// Number of times to read the topic
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub passes: u32,
    /// Maximum duration of the run
    #[arg(long, short = 't', value_name = "DURATION")]
    pub duration: Option<Seconds>,
}

/// Options of `ottla perf ping`.
#[derive(Clone, Debug, Args)]
pub struct PerfPingOptions {
    /// Load options.
    #[command(flatten)]
    pub load: LoadOptions,
}

/// Parses the size of a record's value, which may be at most 1 GiB.
fn record_size(text: &str) -> Result<u32, String> {
    let size: u32 = size(text)?;
    if size > 1 << 30 {
        return Err(format!("`{text}` is more than 1 GiB"));
    }

    Ok(size)
}
