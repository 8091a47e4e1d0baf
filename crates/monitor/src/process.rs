//! The resource usage of this process, from `/proc`. A value is `None` if the kernel does not provide it.

use std::fs;

/// The unit of CPU times in `/proc/self/stat`, which Linux keeps fixed for user space.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns the resident and the virtual memory in bytes.
pub(crate) fn memory_bytes() -> Option<(u64, u64)> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    Some((field(&status, "VmRSS:")? << 10, field(&status, "VmSize:")? << 10))
}

/// Returns the bytes read from and written to disks.
pub(crate) fn disk_bytes() -> Option<(u64, u64)> {
    let io = fs::read_to_string("/proc/self/io").ok()?;
    Some((field(&io, "read_bytes:")?, field(&io, "write_bytes:")?))
}

/// Returns the CPU time in user and kernel mode.
pub(crate) fn cpu_seconds() -> Option<f64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // `utime` and `stime` are the fields 14 and 15. Field 2 is the program's name, which may contain spaces.
    let ticks = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(2).map(|ticks| ticks.parse::<f64>().ok());
    Some(ticks.sum::<Option<f64>>()? / TICKS_PER_SECOND)
}

/// Returns the number of open file descriptors. It takes time in proportion to that number.
pub(crate) fn open_descriptor_count() -> Option<usize> {
    Some(fs::read_dir("/proc/self/fd").ok()?.count())
}

/// Returns the number that follows `name` at the start of a line.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}
