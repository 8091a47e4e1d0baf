//! Watchdog that exits the process if an execution hangs.

use std::sync::Mutex;
use std::time::Duration;
use std::{process, thread};

/// Target and number of the current execution.
static RUNNING: Mutex<(&str, u64)> = Mutex::new(("", 0));

const HANG_TIMEOUT: Duration = Duration::from_secs(20);

/// Records the start of an execution.
pub fn begin(target: &'static str, number: u64) {
    *running() = (target, number);
}

/// Starts the watchdog thread, which runs until the process exits.
pub fn start() {
    thread::spawn(|| {
        let mut last = *running();

        // An execution hangs if it is the current one at two checks in a row. The name is empty before the
        // first.
        loop {
            thread::sleep(HANG_TIMEOUT);
            let now = *running();
            if now == last && !now.0.is_empty() {
                println!("{}: execution {} hangs", now.0, now.1);
                process::exit(2);
            }
            last = now;
        }
    });
}

fn running() -> std::sync::MutexGuard<'static, (&'static str, u64)> {
    RUNNING.lock().expect("the lock is never held during a panic")
}
