//! The communication between tasks, which may belong to the kernels of different clusters.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use super::Mirror;
use crate::client::Client;
use crate::history::ClientContext;
use crate::kernel::{Sim, TaskId};

/// The name of the tasks that the mirror starts for its calls.
pub const CALL_TASK: &str = "mirror";

/// A queue for which one task waits.
pub struct Inbox<T> {
    sim: Sim,
    task: TaskId,
    /// The kernel needs no waker, but a set of concurrent futures polls only those that were woken.
    waker: Cell<Option<Waker>>,
    items: RefCell<VecDeque<T>>,
}

impl<T> Inbox<T> {
    /// Creates a queue for the current task.
    pub fn new(sim: &Sim) -> Rc<Self> {
        let task = sim.current_task();
        Rc::new(Self { sim: sim.clone(), task, waker: Cell::new(None), items: RefCell::default() })
    }

    pub fn push(&self, item: T) {
        self.items.borrow_mut().push_back(item);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
        self.sim.wake(self.task);
    }

    /// Waits for an item, for at most `timeout` nanoseconds.
    pub async fn pop(&self, timeout: u64) -> Option<T> {
        let mut sleep = pin!(self.sim.sleep(timeout));
        poll_fn(|context| match self.poll_item(context) {
            Poll::Ready(item) => Poll::Ready(Some(item)),
            Poll::Pending => sleep.as_mut().poll(context).map(|()| None),
        })
        .await
    }

    fn poll_item(&self, context: &Context<'_>) -> Poll<T> {
        self.waker.set(Some(context.waker().clone()));
        self.items.borrow_mut().pop_front().map_or(Poll::Pending, Poll::Ready)
    }
}

impl Mirror {
    /// Runs `work` as a task of the kernel of `cluster`, with a new client. The caller must be a task of the
    /// target.
    pub(super) async fn run_in<T: 'static>(
        &self,
        cluster: &ClientContext,
        work: impl AsyncFnOnce(&mut Client) -> T + 'static,
    ) -> T {
        let inbox = Inbox::new(&self.target.sim);
        let results = Rc::clone(&inbox);
        let mut client = self.client(cluster);
        cluster.sim.spawn(CALL_TASK, async move {
            results.push(work(&mut client).await);
            client.disconnect_all();
        });
        poll_fn(|context| inbox.poll_item(context)).await
    }

    /// Runs `work` at the source.
    pub(super) async fn on_source<T: 'static>(
        &self,
        work: impl AsyncFnOnce(&mut Client) -> T + 'static,
    ) -> T {
        self.run_in(&self.source, work).await
    }
}
