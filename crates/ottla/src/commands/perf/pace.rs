//! Schedules requests at a constant rate.
//!
//! The runtime's timers have millisecond resolution, which is longer than a request takes. A dedicated thread
//! therefore sleeps with a timer slack of one nanosecond, and wakes the runtime.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::sync::Notify;

/// Minimum time between two ticks. At higher rates, one tick schedules several requests.
const TICK_MIN: Duration = Duration::from_micros(50);
/// Maximum time that the thread sleeps before it checks whether to exit.
const WAIT_MAX: Duration = Duration::from_millis(10);

/// The scheduled times of one connection's requests that are due but not sent yet.
#[derive(Clone, Debug, Default)]
pub struct DueQueue(Rc<RefCell<Due>>);

#[derive(Debug, Default)]
struct Due {
    times: VecDeque<Instant>,
    waker: Option<Waker>,
    is_over: bool,
}

impl DueQueue {
    /// Returns the scheduled time of the oldest unsent request, or `None` if the queue has ended.
    pub fn poll_due(&self, context: &Context<'_>) -> Poll<Option<Instant>> {
        let mut due = self.0.borrow_mut();
        match due.times.pop_front() {
            Some(time) => Poll::Ready(Some(time)),
            None if due.is_over => Poll::Ready(None),
            None => {
                due.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }

    fn push(&self, time: Instant) {
        let mut due = self.0.borrow_mut();
        due.times.push_back(time);
        if let Some(waker) = due.waker.take() {
            waker.wake();
        }
    }

    /// Ends the queue, and discards the requests that are due.
    pub fn end(&self) {
        let mut due = self.0.borrow_mut();
        due.is_over = true;
        due.times.clear();
        if let Some(waker) = due.waker.take() {
            waker.wake();
        }
    }
}

/// Schedules `rate` requests per second round-robin over `queues`, until the future is dropped.
pub async fn run(rate: f64, queues: &[DueQueue]) -> anyhow::Result<()> {
    let started = Instant::now();
    let ticker = Ticker::start(started, Duration::from_secs_f64(1.0 / rate).max(TICK_MIN))?;

    let mut count: u64 = 0;
    loop {
        ticker.tick.notified().await;
        let elapsed = started.elapsed().as_secs_f64();

        // The schedule follows the clock and not the number of ticks, so a late tick does not lower the rate.
        while (count as f64) < elapsed * rate {
            let due = started + Duration::from_secs_f64(count as f64 / rate);
            let index = usize::try_from(count % queues.len() as u64)?;
            queues[index].push(due);
            count += 1;
        }
    }
}

/// A timer thread. Dropping the `Ticker` stops and joins it.
struct Ticker {
    tick: Arc<Notify>,
    is_over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Ticker {
    fn start(started: Instant, period: Duration) -> anyhow::Result<Self> {
        let tick = Arc::new(Notify::new());
        let is_over = Arc::new(AtomicBool::new(false));

        let thread_tick = Arc::clone(&tick);
        let thread_is_over = Arc::clone(&is_over);
        let thread = std::thread::Builder::new().name("pace".to_owned()).spawn(move || {
            // If this fails, sleeps end up to 50 microseconds late, which is acceptable.
            let _ = rustix::thread::set_current_timer_slack(NonZeroU64::new(1));

            let mut next = started;
            while !thread_is_over.load(Ordering::Relaxed) {
                let now = Instant::now();
                if now < next {
                    std::thread::sleep((next - now).min(WAIT_MAX));
                    continue;
                }

                // After a delay, the missed ticks are not made up for, because one tick schedules all due
                // requests.
                thread_tick.notify_one();
                next = (next + period).max(now);
            }
        })?;
        Ok(Self { tick, is_over, thread: Some(thread) })
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The thread does not panic, and the workload is over in any case.
            let _ = thread.join();
        }
    }
}
