//! The inside of a worker: it restricts itself, and then serves one request at a time.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, RawFd};
use std::process::{self, ExitCode};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};
use sha2::{Digest, Sha256};

use super::Hash;
use super::wire::{self, Command, Message, OUTPUT_SIZE_MAX, Operation, Printed, SLICE_SIZE_MAX, to_json};
use crate::schema::{Fault, Form, Parsed};

/// The first argument of a worker process. The second is its memory limit in bytes.
pub(super) const ARGUMENT: &str = "schema-worker";
/// The exit code of a worker process after a panic.
pub(super) const EXIT_CODE_PANIC: i32 = 101;
/// Size in bytes of the stack on which the libraries run.
pub(super) const STACK_SIZE: usize = 8 << 20;
/// Maximum CPU time for one request, give or take half a second: the kernel's limit is in whole seconds.
pub(super) const CPU_SECONDS_MAX: u64 = 2;
/// Time after which a worker starts no further input of a request, so that other tenants get a turn. It also
/// keeps the limit on CPU time from depending on the size of a batch.
const TIME_SLICE: Duration = Duration::from_millis(50);
/// Maximum size in bytes of a record name. No subject is longer.
const RECORD_NAME_SIZE_MAX: usize = 1_024;

/// Runs this process as a worker if `arguments`, which start with the program's name, are those of one.
/// Returns `None` otherwise. A program that uses [`Isolation::Processes`](super::Isolation::Processes) must
/// call this first in `main`.
#[must_use]
pub fn run_if_worker(arguments: &[OsString]) -> Option<ExitCode> {
    let [_, name, options @ ..] = arguments else { return None };
    if name != ARGUMENT {
        return None;
    }

    let memory_bytes = match options {
        [bytes] => bytes.to_str().and_then(|text| text.parse().ok()),
        _ => None,
    };
    let Some(memory_bytes) = memory_bytes else {
        let _ = writeln!(
            io::stderr(),
            "error: `{ARGUMENT}` is an internal process, which Ottla starts to parse schemas and check \
             records. To manage schemas, see `ottla schema --help`."
        );
        return Some(ExitCode::from(2));
    };

    Some(exit_code(run_process(memory_bytes)).into())
}

/// Restricts this process, and serves requests until the node closes the pipe.
fn run_process(memory_bytes: u64) -> io::Result<()> {
    close_inherited_descriptors()?;

    // Rust's standard output is buffered by lines, so the responses use a copy of its descriptor.
    let mut responses = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    restrict(memory_bytes)?;

    // The message of a panic may quote the input, so only the location is reported.
    std::panic::set_hook(Box::new(|panic| {
        if let Some(location) = panic.location() {
            let _ = writeln!(io::stderr(), "panic at {location}");
        }
        process::exit(EXIT_CODE_PANIC);
    }));

    thread::Builder::new().stack_size(STACK_SIZE).spawn(move || {
        let result = serve(&mut io::stdin().lock(), &mut responses, renew_cpu_limit);
        process::exit(exit_code(result).into());
    })?;

    // The pipe is closed when the node ends in any way, and this thread sees that even while a library runs.
    // `PR_SET_PDEATHSIG` would instead end the worker with the job thread that has started it.
    let requests = io::stdin();
    retry_on_intr(|| poll(&mut [PollFd::new(&requests, PollFlags::HUP)], None))?;
    Ok(())
}

/// Reports an error to the node, which logs it.
fn exit_code(result: io::Result<()>) -> u8 {
    let Err(error) = result else { return 0 };
    let _ = writeln!(io::stderr(), "{error}");
    1
}

/// A node opens everything with `O_CLOEXEC`, but its own parent may have passed it other descriptors.
fn close_inherited_descriptors() -> io::Result<()> {
    let mut descriptors = Vec::<RawFd>::new();
    for entry in fs::read_dir("/proc/self/fd")? {
        let name = entry?.file_name();
        descriptors.extend(name.to_string_lossy().parse::<RawFd>());
    }

    // No other thread exists yet, and nothing owns these. That of the listing is already closed.
    for descriptor in descriptors.into_iter().filter(|descriptor| *descriptor > 2) {
        let _ = nix::unistd::close(descriptor);
    }
    Ok(())
}

fn restrict(memory_bytes: u64) -> io::Result<()> {
    // Both may fail without harm: the name for `top`, and the score that makes the OOM killer choose a worker
    // first.
    let _ = fs::write("/proc/self/comm", ARGUMENT);
    let _ = fs::write("/proc/self/oom_score_adj", "1000");

    // This covers all private writable memory, including the stacks of threads.
    lower_limit(Resource::Data, memory_bytes)?;
    // Unlike 0, the value 1 also prevents a core dump that is piped to a program.
    lower_limit(Resource::Core, 1)?;
    // The descriptors 0 to 3 are all in use, so the worker cannot open a file or a socket.
    lower_limit(Resource::Nofile, 4)
}

/// Sets the soft and the hard limit to `requested`, or to the inherited hard limit if that is lower.
fn lower_limit(resource: Resource, requested: u64) -> io::Result<()> {
    let inherited = getrlimit(resource).maximum.unwrap_or(u64::MAX);
    let limit = Some(requested.min(inherited));
    Ok(setrlimit(resource, Rlimit { current: limit, maximum: limit })?)
}

/// Has the kernel end this process with `SIGXCPU` after [`CPU_SECONDS_MAX`] more seconds of CPU time.
fn renew_cpu_limit() -> io::Result<()> {
    // The kernel's limit is in whole seconds, so the time used so far is rounded to the nearest one.
    let used = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    let used_seconds = (used + Duration::from_millis(500)).as_secs();

    let limit = Rlimit { current: Some(used_seconds + CPU_SECONDS_MAX), ..getrlimit(Resource::Cpu) };
    Ok(setrlimit(Resource::Cpu, limit)?)
}

/// Serves requests, and calls `before_request` before each. Errors: a pipe has failed or ended.
pub(super) fn serve(
    requests: &mut dyn Read,
    responses: &mut dyn Write,
    before_request: fn() -> io::Result<()>,
) -> io::Result<()> {
    // Nothing is evicted. A worker that is full ends, and the node repeats its request in a new one.
    let mut loaded = BTreeMap::<Hash, Parsed>::new();

    loop {
        let entries = wire::read_message(requests, usize::MAX)?;
        let (command, inputs) = entries.split_first().ok_or_else(wire::malformed)?;
        before_request()?;

        let mut response = Message::new();
        match serde_json::from_slice(command)? {
            Command::Load { hash, source } => match source.parse() {
                Ok(parsed) => {
                    loaded.insert(hash, parsed);
                    response.push_result(Ok(Vec::new()));
                }
                Err(fault) => response.push_result(Err(fault)),
            },
            Command::Run { operation, schemas } => {
                let schemas: Option<Vec<_>> = schemas.iter().map(|hash| loaded.get(hash)).collect();
                run_slice(&operation, &schemas.ok_or_else(wire::malformed)?, inputs, &mut response);
            }
        }

        responses.write_all(&response.into_bytes())?;
    }
}

/// Adds the results of the first inputs to `response`: at least one, and as many as fit into a slice.
fn run_slice(operation: &Operation, schemas: &[&Parsed], inputs: &[Bytes], response: &mut Message) {
    // A converter is made once for all inputs.
    let converter =
        if let Operation::Rows { indexes } = operation { Some(schemas[0].rows(indexes)) } else { None };

    let slice_end = Instant::now() + TIME_SLICE;
    for (index, input) in inputs.iter().enumerate() {
        let mut result = match &converter {
            Some(converter) => converter.convert(input),
            None => run(operation, schemas, input),
        };

        // A result that does not fit is dropped, and the node sends its input again.
        let size = result.as_ref().map_or(0, Vec::len);
        if index > 0 && response.size() + size > SLICE_SIZE_MAX {
            break;
        }
        if size > OUTPUT_SIZE_MAX {
            result = Err(Fault::limit(format!("the result has more than {OUTPUT_SIZE_MAX} bytes")));
        }

        response.push_result(result);
        if Instant::now() >= slice_end {
            break;
        }
    }
}

/// Applies `operation` to one input. A comparison has the reader's schema first, and the writer's second.
fn run(operation: &Operation, schemas: &[&Parsed], input: &[u8]) -> Result<Vec<u8>, Fault> {
    let schema = schemas[0];

    match operation {
        Operation::Print(form) => Ok(to_json(&print(schema, *form)?)),
        Operation::Fingerprint(form) => Ok(to_json(&print(schema, *form)?.fingerprint)),
        Operation::FormerFingerprint => {
            let fingerprint: Option<Hash> = schema.former_identity().map(|text| Sha256::digest(text).into());
            Ok(to_json(&fingerprint))
        }
        Operation::Serialize(position) => Ok(to_json(&schema.serialized_with(*position))),
        Operation::Resolve => Ok(to_json(&schema.resolved_text()?)),
        Operation::CheckNew => schema.check_new().map(|()| to_json(&())),
        Operation::CheckPatterns => schema.check_patterns().map(|()| to_json(&())),
        Operation::CheckDefaults => schema.check_defaults().map(|()| to_json(&())),
        Operation::Compare(policy) => Ok(to_json(&schema.read_problems(schemas[1], *policy)?)),
        Operation::RecordNames { indexes } => {
            let mut names = schema.record_names(indexes);
            names.retain(|name| (1..=RECORD_NAME_SIZE_MAX).contains(&name.len()));
            Ok(to_json(&names))
        }
        Operation::Validate { indexes } => schema.validate(indexes, input).map(|()| Vec::new()),
        Operation::Decode { indexes, style } => schema.decode(indexes, input, *style).map(String::into_bytes),
        Operation::Encode { message, style } => {
            let mut payload = Vec::new();
            schema.encode(input, message.as_deref(), *style, &mut payload)?;
            Ok(payload)
        }
        Operation::Rows { indexes } => schema.rows(indexes).convert(input),
        Operation::RowFields { indexes, variant } => Ok(to_json(&schema.rows(indexes).fields(*variant)?)),
    }
}

fn print(schema: &Parsed, form: Form) -> Result<Printed, Fault> {
    let text = schema.print(form)?;
    let fingerprint = Sha256::digest(schema.identity(form)?);

    Ok(Printed { text, fingerprint: fingerprint.into() })
}
