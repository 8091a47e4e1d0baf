//! `ottla-load`: a load generator for any broker that implements Kafka's protocol. It is light enough for the
//! broker to be the bottleneck: it has one thread with one epoll, encodes each request once and resends it,
//! and checks responses only for errors. It also measures the machine's own limits for comparison. Every run
//! prints one line of JSON.

mod arguments;
mod connection;
mod drive;
mod exchange;
mod limits;
mod report;
mod topic;
mod wire;

use std::process::ExitCode;

use arguments::Arguments;

/// The result of a subcommand: a line of JSON, or an error.
type Outcome = Result<String, Box<dyn std::error::Error>>;

const USAGE: &str = "\
ottla-load produce  --broker HOST:PORT --topic T --partitions P --connections C --depth D --requests N --records R
                    --size BYTES --acks A [--each K partitions per request] [--rate REQUESTS/S] [--pid BROKER]
ottla-load fetch    --broker HOST:PORT --topic T --partitions P --connections C --max-bytes B [--rate FETCHES/S] [--pid BROKER]
ottla-load api      --broker HOST:PORT --connections C --depth D --requests N [--rate REQUESTS/S] [--pid BROKER]
ottla-load create   --broker HOST:PORT --topic T --partitions P      creates, and waits until each takes a record
ottla-load writable --broker HOST:PORT --topic T --partitions P      waits until each takes a record
ottla-load delete   --broker HOST:PORT --topic T
ottla-load sink     --file F --bytes N --block B       socket, CRC-32C, file
ottla-load source   --file F --bytes N --block B [--rate BLOCKS/S]
                                                       file, sendfile, socket (--block: the bytes asked for at a time)
ottla-load disk     --file F --bytes N                 large writes synced at the end, small ones synced one by one
ottla-load appends  --file F --bytes N --files K --size B --together M
                                                       pieces appended to files, each synced M pieces at a time
ottla-load pingpong --count N                          one byte there and back
ottla-load exchange --file F --connections C --depth D --requests N --request-bytes B [--written 1]
                    [--answer-bytes B]                 requests of one size, which are checked and written to the
                                                       file if wanted, and answers with so many of its bytes";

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
        "create" => topic::create(arguments),
        "writable" => topic::writable(arguments),
        "delete" => topic::delete(arguments),
        "sink" => limits::sink(arguments),
        "source" => limits::source(arguments),
        "exchange" => exchange::run(arguments),
        "disk" => limits::disk(arguments),
        "appends" => limits::appends(arguments),
        "pingpong" => limits::pingpong(arguments),
        _ => Err(USAGE.into()),
    }
}
