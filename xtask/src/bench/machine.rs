//! The machine's description, and its preparation for a round.

use std::fs;
use std::process::Command;

const PAGE_SIZE: usize = 4096;

/// Writes back all dirty pages, so that a round does not share the disk with the previous one. Then touches
/// and frees `size` bytes of memory for the round's page cache: a virtual machine may have returned free
/// memory to its host, and the first write to it then costs five times as much.
pub fn quiesce(size: u64) {
    rustix::fs::sync();
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let mut memory = vec![0_u8; size as usize / 2];
                memory.iter_mut().step_by(PAGE_SIZE).for_each(|byte| *byte = 1);
                std::hint::black_box(&memory);
            });
        }
    });
}

/// Describes the machine and the programs as a Markdown list.
pub fn description() -> String {
    let field = |path, name: &str| {
        let text = fs::read_to_string(path).ok()?;
        Some(text.lines().find(|line| line.starts_with(name))?.split_once(':')?.1.trim().to_owned())
    };
    let memory_gb = field("/proc/meminfo", "MemTotal")
        .and_then(|size| size.trim_end_matches(" kB").parse::<u64>().ok())
        .map(|kib| (kib * 1024 / 1_000_000_000).to_string());

    let [cores, cpu, memory_gb, file_system, kernel, rustc, java] = [
        std::thread::available_parallelism().ok().map(|count| count.to_string()),
        field("/proc/cpuinfo", "model name"),
        memory_gb,
        stdout_of("df", &["--output=fstype", "."]).and_then(|text| text.lines().last().map(str::to_owned)),
        stdout_of("uname", &["-sr"]),
        stdout_of("rustc", &["--version"]),
        stdout_of("java", &["--version"]).and_then(|text| text.lines().next().map(str::to_owned)),
    ]
    .map(|value| value.unwrap_or_else(|| "unknown".to_owned()));

    format!(
        "* **Machine:** {cores} cores ({cpu}), {memory_gb} GB of memory, {file_system}, {kernel}.\n\
         * **Programs:** {rustc}; Apache Kafka 4.3.1 on {java}, with its default heap of 1 GB.\n"
    )
}

/// Runs a program in the checkout and returns its stdout, or `None` if it fails.
pub fn stdout_of(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).current_dir(crate::root()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
