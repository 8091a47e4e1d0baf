//! The CPU time and the memory of a process together with its children, from /proc. A node decodes records
//! in child processes, which end when they are idle.

use std::fs;

use anyhow::Context;

/// The unit of the times in a `stat` file.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns the user and system time of a process and of all children that it has ever had, in seconds.
///
/// Errors: the process does not exist.
pub fn cpu_seconds(pid: u32) -> anyhow::Result<f64> {
    let read_parent = || Stat::read(pid).with_context(|| format!("the process {pid} has ended"));

    // The time of a child moves to `ended_children_ticks` when the parent waits for it. If that happened
    // between the reads, the child would count twice or not at all.
    loop {
        let before = read_parent()?;
        let children_ticks: u64 = children(pid)?.iter().map(Stat::total_ticks).sum();
        let after = read_parent()?;

        if before.ended_children_ticks == after.ended_children_ticks {
            return Ok((after.total_ticks() + children_ticks) as f64 / TICKS_PER_SECOND);
        }
    }
}

/// Returns the sum of the largest resident sizes of a process and of its running children, in MB. The pages
/// that they share count for each of them.
///
/// Errors: the process does not exist.
pub fn peak_mb(pid: u32) -> anyhow::Result<f64> {
    let own_kib = peak_kib(pid).with_context(|| format!("the process {pid} has ended"))?;

    // Between its `vfork` and its `exec`, a child reports the memory of its parent.
    let children = children(pid)?;
    let started = children.iter().filter(|child| child.has_called_exec);
    let children_kib: u64 = started.filter_map(|child| peak_kib(child.pid)).sum();

    Ok((own_kib + children_kib) as f64 * 1024.0 / 1e6)
}

fn peak_kib(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    line.trim_end_matches("kB").trim().parse().ok()
}

fn children(parent_pid: u32) -> anyhow::Result<Vec<Stat>> {
    let pids = fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    Ok(pids.filter_map(Stat::read).filter(|stat| stat.parent_pid == parent_pid).collect())
}

/// Some fields of `/proc/PID/stat`. Source: proc_pid_stat(5).
struct Stat {
    pid: u32,
    parent_pid: u32,
    has_called_exec: bool,
    own_ticks: u64,
    /// The time of the children for which the process has waited.
    ended_children_ticks: u64,
}

impl Stat {
    /// Returns `None` if the process does not exist.
    fn read(pid: u32) -> Option<Self> {
        const PF_FORKNOEXEC: u64 = 0x40;

        // The manual numbers the fields from 1. The second is the name, which may contain spaces.
        let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let after_name: Vec<&str> = text.rsplit_once(')')?.1.split_whitespace().collect();
        let field = |number: usize| after_name.get(number - 3)?.parse::<u64>().ok();

        Some(Self {
            pid,
            parent_pid: field(4)?.try_into().ok()?,
            has_called_exec: field(9)? & PF_FORKNOEXEC == 0,
            own_ticks: field(14)? + field(15)?,
            ended_children_ticks: field(16)? + field(17)?,
        })
    }

    fn total_ticks(&self) -> u64 {
        self.own_ticks + self.ended_children_ticks
    }
}
