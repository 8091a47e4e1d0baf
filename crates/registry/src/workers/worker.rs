//! One worker as its node sees it: its start, the calls to it, and the cause of its end.

use std::collections::BTreeSet;
use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{self, Child, ExitStatus, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_reports::format;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{ioctl_fionbio, retry_on_intr};
use rustix::process::Signal;

use super::serve::{self, ARGUMENT, CPU_SECONDS_MAX, EXIT_CODE_PANIC, STACK_SIZE};
use super::wire::{self, Command, Message, RESPONSE_SIZE_MAX};
use super::{Hash, HashedSource, Isolation};
use crate::schema::Fault;

/// Maximum time for one call. The limit on CPU time ends a call earlier, unless the worker is stopped or gets
/// almost no CPU.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Number of schemas after which a worker is replaced.
const SCHEMA_COUNT_MAX: usize = 4_096;
/// Maximum number of bytes that are read from the standard error of a worker.
const REPORT_SIZE_MAX: u64 = 1_000;

/// The reason why a call has no response. The worker is then unusable.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The worker has exceeded a limit. Unless it was new, the input of an earlier call may be the cause.
    Limit(Limit),
    /// The cause is not known to be any input. For example, the OOM killer has ended the worker.
    External(String),
}

/// A way in which input can end a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    Memory,
    Stack,
    CpuTime,
    Panic,
}

impl Failure {
    /// All results of [`Self::label`]. Each counter starts at 0, so that its first increase is visible.
    pub const LABELS: [&str; 5] = ["memory", "stack", "cpu", "panic", "external"];

    /// Returns the label of the metric `ottla_schema_worker_failures_total`.
    pub const fn label(&self) -> &'static str {
        match self {
            Self::Limit(Limit::Memory) => "memory",
            Self::Limit(Limit::Stack) => "stack",
            Self::Limit(Limit::CpuTime) => "cpu",
            Self::Limit(Limit::Panic) => "panic",
            Self::External(_) => "external",
        }
    }

    /// Classifies the end of a process. `report` is its standard error.
    fn of_exit(status: ExitStatus, report: &str) -> Self {
        let signal = status.signal().and_then(Signal::from_named_raw);

        // Rust aborts both if an allocation fails and if a stack overflows. Only its message tells those from
        // each other, and from a `SIGABRT` that another process has sent.
        match signal {
            Some(Signal::XCPU) => Self::Limit(Limit::CpuTime),
            Some(Signal::ABORT) if report.contains("memory allocation of") => Self::Limit(Limit::Memory),
            Some(Signal::ABORT) if report.contains("stack overflow") => Self::Limit(Limit::Stack),
            None if status.code() == Some(EXIT_CODE_PANIC) => Self::Limit(Limit::Panic),
            _ if report.is_empty() => Self::External(format!("a schema worker ended with {status}")),
            _ => Self::External(format!("a schema worker ended with {status}: {report}")),
        }
    }
}

impl Limit {
    /// Returns the verdict on input that exceeds this limit in a worker with `memory_bytes`.
    pub fn fault(self, memory_bytes: usize) -> Fault {
        Fault::limit(match self {
            Self::Memory => format!(
                "it needs more than the {} of memory of a schema worker \
                 (ottla.registry.workers.memory.max.bytes)",
                format::bytes(memory_bytes as u64)
            ),
            Self::Stack => "it is nested too deeply for the stack of a schema worker".to_owned(),
            Self::CpuTime => format!("it needs more than {CPU_SECONDS_MAX} seconds of CPU time"),
            Self::Panic => "the schema library fails on it".to_owned(),
        })
    }
}

/// A running worker. Dropping it ends the worker, and waits until a process has released its memory.
pub(super) struct Worker {
    /// `None` for a thread, which ends when it finds its pipes closed.
    process: Option<Child>,
    pipes: Pipes,
    loaded: BTreeSet<Hash>,
    /// `true` until the first call.
    is_new: bool,
}

impl Worker {
    /// Errors: the system cannot create the pipes, the process or the thread.
    pub fn start(isolation: Isolation, memory_bytes: usize) -> io::Result<Self> {
        let (mut worker_input, requests) = io::pipe()?;
        let (responses, mut worker_output) = io::pipe()?;

        // A worker that stops reading must not block the node beyond the deadline of its call.
        ioctl_fionbio(&requests, true)?;

        let process = match isolation {
            Isolation::Processes => {
                // This link leads to the running binary, even after an upgrade has replaced its file.
                let mut command = process::Command::new("/proc/self/exe");
                command.arg0("ottla").arg(ARGUMENT).arg(memory_bytes.to_string());
                command.env_clear().current_dir("/");
                command.stdin(worker_input).stdout(worker_output).stderr(Stdio::piped());
                Some(command.spawn()?)
            }
            Isolation::Threads => {
                let builder = thread::Builder::new().name(ARGUMENT.to_owned()).stack_size(STACK_SIZE);
                builder.spawn(move || serve::serve(&mut worker_input, &mut worker_output, || Ok(())))?;
                None
            }
        };

        let pipes = Pipes { requests, responses, deadline: Instant::now() };
        Ok(Self { process, pipes, loaded: BTreeSet::new(), is_new: true })
    }

    pub const fn is_new(&self) -> bool {
        self.is_new
    }

    pub fn is_full(&self) -> bool {
        self.loaded.len() >= SCHEMA_COUNT_MAX
    }

    pub fn has_loaded(&self, schema: &HashedSource) -> bool {
        self.loaded.contains(&schema.hash)
    }

    /// Has the worker parse `schema`, unless it has done so. The inner error is that of an invalid schema.
    pub fn load(&mut self, schema: &HashedSource) -> Result<Result<(), Fault>, Failure> {
        if self.has_loaded(schema) {
            return Ok(Ok(()));
        }

        let command = Command::Load { hash: schema.hash, source: Arc::clone(&schema.source) };
        let result = self.call(&wire::to_json(&command), &[&[]])?.remove(0);
        if result.is_ok() {
            self.loaded.insert(schema.hash);
        }
        Ok(result.map(drop))
    }

    /// Sends an encoded [`Command`]. Returns the results of the first inputs, and at least one.
    pub fn call(&mut self, command: &[u8], inputs: &[&[u8]]) -> Result<Vec<Result<Bytes, Fault>>, Failure> {
        self.is_new = false;
        self.exchange(command, inputs).map_err(|error| self.end_after(&error))
    }

    fn exchange(&mut self, command: &[u8], inputs: &[&[u8]]) -> io::Result<Vec<Result<Bytes, Fault>>> {
        let mut request = Message::new();
        request.push(command);
        for input in inputs {
            request.push(input);
        }

        self.pipes.deadline = Instant::now() + CALL_TIMEOUT;
        self.pipes.write_all(&request.into_bytes())?;
        let entries = wire::read_message(&mut self.pipes, RESPONSE_SIZE_MAX)?;

        // A worker may stop early, but it responds to at least one input.
        if entries.is_empty() || entries.len() > inputs.len() {
            return Err(wire::malformed());
        }
        entries.into_iter().map(wire::parse_result).collect()
    }

    /// Returns the cause of an error of the worker's pipes. If the worker has closed them, this waits for the
    /// end of its process. The caller must drop the worker in any case.
    fn end_after(&mut self, error: &io::Error) -> Failure {
        // After any other error, such as a timeout, the worker may still run. Dropping it ends it.
        let has_ended = matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe);
        if !has_ended {
            return Failure::External(format!("a schema worker did not respond: {error}"));
        }

        // A thread closes its pipes only if it panics.
        let Some(process) = &mut self.process else { return Failure::Limit(Limit::Panic) };

        // A process whose pipes are closed is exiting, and a signal no longer changes its status.
        let _ = process.kill();
        let status = match process.wait() {
            Ok(status) => status,
            Err(error) => {
                return Failure::External(format!("a schema worker ended without a status: {error}"));
            }
        };

        // Only the standard error says why a process has aborted.
        let mut report = String::new();
        if let Some(stderr) = process.stderr.take() {
            let _ = stderr.take(REPORT_SIZE_MAX).read_to_string(&mut report);
        }
        let report = report.trim();

        tracing::info!(pid = process.id(), %status, report, "schema worker ended; a new one replaces it");
        Failure::of_exit(status, report)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// The node's ends of the pipes to a worker. Reads and writes fail after the deadline.
struct Pipes {
    /// In non-blocking mode.
    requests: PipeWriter,
    responses: PipeReader,
    deadline: Instant,
}

impl Pipes {
    fn wait_for(&self, pipe: &impl AsFd, event: PollFlags) -> io::Result<()> {
        let time_left = self.deadline.saturating_duration_since(Instant::now());
        let timeout = Timespec::try_from(time_left).map_err(io::Error::other)?;

        match retry_on_intr(|| poll(&mut [PollFd::new(pipe, event)], Some(&timeout)))? {
            0 => Err(io::ErrorKind::TimedOut.into()),
            _ => Ok(()),
        }
    }
}

impl Read for Pipes {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.wait_for(&self.responses, PollFlags::IN)?;
        self.responses.read(buffer)
    }
}

impl Write for Pipes {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            match self.requests.write(bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.wait_for(&self.requests, PollFlags::OUT)?;
                }
                result => return result,
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signal_of_another_process_is_no_verdict_on_the_input() {
        for signal in [Signal::KILL, Signal::TERM, Signal::ABORT, Signal::SEGV] {
            let failure = Failure::of_exit(ExitStatus::from_raw(signal.as_raw()), "");
            assert!(matches!(failure, Failure::External(_)), "{signal:?}");
        }
    }
}
