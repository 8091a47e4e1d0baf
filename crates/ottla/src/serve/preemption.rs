//! Whether a thread that wakes takes the processor from whoever has it.
//!
//! As a rule it does, for somebody waits for an answer. A shard that serves streams on a busy machine had better wait for its turn
//! (`SCHED_BATCH`): its share of the processor is the same, and it finds more to do at once (docs/decisions/0027).

use std::cell::Cell;

use rustix::process::getpriority_process;
use thread_priority::{
    NormalThreadSchedulePolicy as Policy, ThreadPriority, ThreadPriorityOsValue, ThreadSchedulePolicy,
    set_thread_priority_and_policy, thread_native_id, thread_schedule_policy,
};

/// What one thread has asked of the scheduler.
#[derive(Default)]
pub(super) struct Preemption {
    is_forgone: Cell<bool>,
}

impl Preemption {
    /// Says whether the calling thread does without. A policy or a niceness that the broker was started with is left alone.
    pub(super) fn forgo(&self, is_forgone: bool) {
        let (from, to) =
            if is_forgone { (Policy::Other, Policy::Batch) } else { (Policy::Batch, Policy::Other) };
        if is_forgone != self.is_forgone.get() && has(from) && getpriority_process(None) == Ok(0) && set(to) {
            self.is_forgone.set(is_forgone);
        }
    }
}

fn has(policy: Policy) -> bool {
    thread_schedule_policy() == Ok(ThreadSchedulePolicy::Normal(policy))
}

/// Gives the calling thread a policy, and the niceness 0. False where the system does not allow it.
fn set(policy: Policy) -> bool {
    let niceness = ThreadPriority::Os(ThreadPriorityOsValue::default());
    set_thread_priority_and_policy(thread_native_id(), niceness, ThreadSchedulePolicy::Normal(policy)).is_ok()
}

#[cfg(test)]
mod tests {
    use std::thread;

    use rustix::process::setpriority_process;

    use super::*;

    /// The policy and niceness of a new thread: when it is prepared, while it does without preemption, and afterwards.
    fn course(prepare: fn()) -> [(ThreadSchedulePolicy, i32); 3] {
        let live = move || {
            prepare();
            let preemption = Preemption::default();
            [false, true, false].map(|is_forgone| {
                preemption.forgo(is_forgone);
                (thread_schedule_policy().unwrap(), getpriority_process(None).unwrap())
            })
        };
        thread::spawn(live).join().unwrap()
    }

    #[test]
    fn an_ordinary_thread_waits_for_its_turn_only_as_long_as_it_is_told() {
        let [ordinary, patient] =
            [Policy::Other, Policy::Batch].map(|it| (ThreadSchedulePolicy::Normal(it), 0));
        let [before, during, after] = course(|| ());
        // The tests themselves may run under `nice`.
        assert_eq!(during, if before == ordinary { patient } else { before });
        assert_eq!(after, before);
    }

    #[test]
    fn what_an_operator_has_chosen_stays() {
        let choices: [fn(); 2] = [|| setpriority_process(None, 19).unwrap(), || _ = set(Policy::Batch)];
        for choose in choices {
            let [before, during, after] = course(choose);
            assert_eq!([during, after], [before; 2]);
        }
    }
}
