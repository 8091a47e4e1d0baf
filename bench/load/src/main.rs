//! `ottla-load`: a load generator for any broker that implements Kafka's protocol. It is light enough for the
//! broker to be the bottleneck: it has one thread with one epoll, encodes each request once and resends it,
//! and checks responses only for errors. It also measures the machine's own limits for comparison. Every run
//! prints one line of JSON.

mod appends;
mod arguments;
mod clients;
mod connection;
mod consume;
mod copied;
mod drive;
mod exchange;
mod failover;
mod latency;
mod limits;
mod probe;
mod report;
mod segments;
mod stream;
mod topic;
mod wire;

use std::process::ExitCode;

use arguments::Arguments;

/// The result of a subcommand: a line of JSON, or an error.
type Outcome = Result<String, Box<dyn std::error::Error>>;

const USAGE: &str = "\
ottla-load produce  --broker HOST:PORT --topic T --partitions P --connections C --depth D --requests N --records R
                    --size BYTES --acks A [--each K partitions per request] [--rate REQUESTS/S] [--pid BROKER]
                    [--batch FILE] sends the batch that `capture` has saved, in place of one of --size bytes
                    [--latencies FILE] saves the due time and the latency of each request
ottla-load fetch    --broker HOST:PORT --topic T --partitions P --connections C --max-bytes B [--rate FETCHES/S] [--pid BROKER]
ottla-load api      --broker HOST:PORT --connections C --depth D --requests N [--rate REQUESTS/S] [--pid BROKER]
                    these three also take [--tls-ca PEM_FILE], to connect with TLS, and [--seconds S], to end
                    after that time at the latest, not counting an unmeasured [--lead-in SECONDS]
ottla-load probe    --broker HOST:PORT --topic T --operation produce|tail|offset|time --requests N --pid BROKER
                    [--connections C] [--partitions P] [--each K] [--records R] [--first-timestamp MS]
                    [--timestamp-step MS] [--segments S] [--distance SEGMENTS] [--batch FILE]
                    measure one request at a time; `offset` and `time` seek in a log that `fill` has written
ottla-load consume  --broker HOST:PORT --topic T --end OFFSET [--seconds S] [--pid BROKER]
                    read and count every offset of partition 0 below the end, once or repeatedly for that time
ottla-load capture  --broker HOST:PORT --topic T --offset O --file F
                    save the batch of partition 0 that has the offset, as its producer has sent it
ottla-load cpu      --pid BROKER --seconds S
                    measure the broker's CPU time without sending requests
ottla-load clients  --broker HOST:PORT --topic T --partitions P --each K --seconds S --pid BROKER [--parked C]
                    measure K producers and K long-polling consumers on each partition
ottla-load idle     --broker HOST:PORT --connections C --pid BROKER
                    measure the broker's memory for an idle connection
ottla-load fill     --dir PARTITION_DIR --segments S --first-timestamp MS
                    write small segments in place of the records of a partition of a stopped broker
ottla-load create   --broker HOST:PORT --topic T --partitions P [--config KEY=VALUE,...]
                    create a topic, and wait until every partition accepts a record
ottla-load writable --broker HOST:PORT --topic T --partitions P
                    wait until every partition accepts a record
ottla-load reassign --broker HOST:PORT --topic T --node ID
                    make the node the only replica of partition 0, and measure the time until it is the leader
ottla-load delete   --broker HOST:PORT --topic T
ottla-load latency  --broker HOST:PORT --topic T --rate RECORDS/S --size BYTES --acks A --lead-in S --seconds S
                    measure the time from a record's due time until a consumer has it, and until it is acknowledged;
                    with [--copy HOST:PORT] the consumer reads a follower, or a mirror with the same offsets
ottla-load copied   --broker HOST:PORT --copy HOST:PORT --topic T --partitions P
                    wait until the copy has as many records as the broker, and measure their rate
ottla-load failover --broker HOST:PORT --pid BROKER --topic T --partitions P
                    kill the active controller's node, and measure the longest time without an acknowledgment
ottla-load syncs    --file F --in-flight N --size B --seconds S
                    measure how many requests of B bytes the disk can sync per second, with N in flight
ottla-load appends  --file F --writers N --rate WRITES/S --size B --seconds S [--latencies FILE]
                    measure the latency of N threads that each append to files of 1 GiB, and never sync
ottla-load exchange --file F --connections C --depth D --requests N --request-bytes B [--written 1]
                    [--response-bytes B]
                    measure a minimal server that optionally checksums requests and writes them to the file,
                    and responds with bytes from the file

For a cluster, --broker and --pid list all nodes, separated by commas, in the order of their IDs from 1. A new
topic then has a replica on every node, and the node at index p % nodes leads partition p.";

fn main() -> ExitCode {
    let mut words = std::env::args().skip(1);
    let command = words.next().unwrap_or_default();
    match Arguments::parse(words).map_err(Into::into).and_then(|arguments| run(&command, &arguments)) {
        Ok(line) => {
            println!("{line}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("ottla-load {command}: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: &str, arguments: &Arguments) -> Outcome {
    match command {
        "produce" | "fetch" | "api" => drive::run(command, arguments),
        "probe" => probe::run(arguments),
        "consume" => consume::run(arguments),
        "capture" => consume::capture(arguments),
        "appends" => appends::run(arguments),
        "cpu" => probe::cpu(arguments),
        "clients" => clients::run(arguments),
        "idle" => clients::idle(arguments),
        "fill" => segments::fill(arguments),
        "create" => topic::create(arguments),
        "writable" => topic::writable(arguments),
        "reassign" => topic::reassign(arguments),
        "delete" => topic::delete(arguments),
        "exchange" => exchange::run(arguments),
        "copied" => copied::run(arguments),
        "latency" => latency::run(arguments),
        "failover" => failover::run(arguments),
        "syncs" => limits::syncs(arguments),
        _ => Err(USAGE.into()),
    }
}
