//! The writer of log lines, which cannot stall the node if standard error is blocked.
//!
//! A thread writes the lines, and the caller waits for it, so that a crash loses none. If the thread does not
//! finish in time, callers stop waiting until it has caught up, and lines beyond a bounded queue are dropped.

use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Maximum time that a caller waits for its line to be written.
const WRITE_TIMEOUT: Duration = Duration::from_millis(250);
/// Maximum size of the queued lines, in bytes.
const QUEUE_SIZE_MAX: usize = 1 << 20;

/// A handle to the writing thread, which runs until the process exits.
pub(super) struct Output(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    queued: Condvar,
    written: Condvar,
}

#[derive(Default)]
struct State {
    /// The lines that the thread has not taken yet.
    queue: String,
    /// Numbers of the lines that were queued and written since the start. A caller waits until
    /// `written_count` has reached its line.
    queued_count: u64,
    written_count: u64,
    /// Number of dropped lines that have not been reported.
    dropped_count: u64,
    /// `true` from a caller's timeout until the queue is empty.
    is_blocked: bool,
}

impl Output {
    /// Errors: the thread cannot be started.
    pub fn start(writer: impl Write + Send + 'static) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let in_thread = Arc::clone(&shared);
        std::thread::Builder::new().name("log".to_owned()).spawn(move || in_thread.run(writer))?;
        Ok(Self(shared))
    }

    /// Queues `line`, and waits until it is written, unless the output is blocked. A full queue drops it.
    pub fn write(&self, line: &str) {
        let mut state = self.0.lock();
        if state.queue.len() + line.len() > QUEUE_SIZE_MAX {
            state.dropped_count += 1;
            return;
        }

        state.queue.push_str(line);
        state.queued_count += 1;
        self.0.queued.notify_one();

        // After one timeout, no caller waits until the thread has caught up.
        let count = state.queued_count;
        let is_pending = |state: &mut State| !state.is_blocked && state.written_count < count;
        let waited = self.0.written.wait_timeout_while(state, WRITE_TIMEOUT, is_pending);
        let (mut state, wait) = waited.unwrap_or_else(PoisonError::into_inner);
        if wait.timed_out() {
            state.is_blocked = true;
        }
    }

    /// Returns the number of dropped lines once, after the output has caught up.
    pub fn take_dropped(&self) -> u64 {
        let mut state = self.0.lock();
        if state.is_blocked { 0 } else { std::mem::take(&mut state.dropped_count) }
    }
}

impl Shared {
    fn run(&self, mut writer: impl Write) {
        loop {
            let waited = self.queued.wait_while(self.lock(), |state| state.queue.is_empty());
            let mut state = waited.unwrap_or_else(PoisonError::into_inner);
            let lines = std::mem::take(&mut state.queue);
            let count = state.queued_count;
            drop(state);

            // A failure cannot be reported anywhere.
            let _ = writer.write_all(lines.as_bytes());

            let mut state = self.lock();
            state.written_count = count;
            if state.queue.is_empty() {
                state.is_blocked = false;
            }
            self.written.notify_all();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    #[test]
    fn blocked_pipe_drops_and_counts_lines_instead_of_blocking_callers() {
        let (reader, writer) = io::pipe().unwrap();
        let output = Output::start(writer).unwrap();
        let line = "x".repeat(999) + "\n";
        (0..5_000).for_each(|_| output.write(&line));
        let dropped = output.0.lock().dropped_count;
        assert!(dropped > 2_000 && output.take_dropped() == 0, "{dropped}");

        let mut lines = BufReader::new(reader).lines();
        (dropped..5_000).for_each(|_| assert_eq!(lines.next().unwrap().unwrap(), line.trim_end()));
        drop(output.0.written.wait_while(output.0.lock(), |state| state.is_blocked));
        assert_eq!([output.take_dropped(), output.take_dropped()], [dropped, 0]);
    }
}
