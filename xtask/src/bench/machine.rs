//! The machine's description, and its limits without a broker.

use std::fs;
use std::process::Command;

use super::Bench;
use super::results::Results;

/// The minimum work for a case: receive requests, checksum and write their bytes, and respond with bytes from
/// a file.
struct Exchange {
    suite: &'static str,
    /// Prefix of the names of the cases that it applies to.
    case: &'static str,
    connections: &'static str,
    depth: &'static str,
    requests: u64,
    request_bytes: &'static str,
    is_written: bool,
    response_bytes: &'static str,
}

const fn exchange(
    (suite, case): (&'static str, &'static str),
    [connections, depth]: [&'static str; 2],
    requests: u64,
    (request_bytes, is_written): (&'static str, bool),
    response_bytes: &'static str,
) -> Exchange {
    Exchange { suite, case, connections, depth, requests, request_bytes, is_written, response_bytes }
}

/// The shapes of the wire suites' cases.
const EXCHANGES: [Exchange; 7] = [
    exchange(("produce", "16 KB"), ["1", "5"], 30_000, ("16500", true), "0"),
    exchange(("produce", "64 KB"), ["4", "5"], 10_000, ("66000", true), "0"),
    exchange(("produce", "1 MB"), ["4", "3"], 1_000, ("980000", true), "0"),
    exchange(("fetch", "64 KiB"), ["4", "1"], 10_000, ("68", false), "66000"),
    exchange(("fetch", "1 MiB"), ["4", "1"], 1_000, ("68", false), "1048576"),
    exchange(("requests", "one record"), ["10", "1"], 100_000, ("215", true), "0"),
    exchange(("requests", "ApiVersions"), ["10", "1"], 100_000, ("30", false), "0"),
];
/// Size of the file that responses are read from. It is larger than any CPU cache.
const RESPONSE_FILE_BYTES: u64 = 1 << 30;

/// Measures the limit of a case, if it has one: one thread that only moves the case's bytes. Call it right
/// before the broker's run, because the speed of a cloud machine changes by the minute.
pub fn limit(bench: &Bench<'_>, results: &mut Results, suite: &str, case: &str) -> anyhow::Result<()> {
    let Some(limit) = EXCHANGES.iter().find(|limit| limit.suite == suite && case.starts_with(limit.case))
    else {
        return Ok(());
    };
    let file = bench.dir.join("limit");
    if !limit.is_written && fs::metadata(&file).map_or(0, |file| file.len()) < RESPONSE_FILE_BYTES {
        fs::write(&file, vec![1; RESPONSE_FILE_BYTES as usize])?;
    }
    let (path, requests) = (file.to_string_lossy(), bench.scaled(limit.requests).to_string());
    let written = if limit.is_written { "1" } else { "0" };
    let printed = bench.load(
        &[
            &["exchange", "--file", &path, "--connections", limit.connections, "--depth", limit.depth][..],
            &["--requests", &requests, "--request-bytes", limit.request_bytes, "--written", written],
            &["--response-bytes", limit.response_bytes],
        ]
        .concat(),
    )?;
    if limit.is_written {
        fs::remove_file(&file)?;
    }
    let metric = if suite == "requests" { "cpu_s_per_million" } else { "cpu_s_per_gb" };
    results.limit(&format!("{suite}: {case}"), metric, &printed);
    Ok(())
}

/// Page cache that a case and its limit fill, in bytes.
const TOUCHED_BYTES: usize = 3 << 30;
const PAGE: usize = 4096;

/// Touches and frees as much memory as a case will use. A virtual machine may have returned free memory to
/// its host, and the first write to it then costs five times as much. A real server's page cache is never
/// free.
pub fn touch_memory() {
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let mut memory = vec![0_u8; TOUCHED_BYTES / 2];
                memory.iter_mut().step_by(PAGE).for_each(|byte| *byte = 1);
                std::hint::black_box(&memory);
            });
        }
    });
}

/// Describes the machine and the programs as name-value pairs. Unavailable values are omitted.
pub fn description() -> Vec<(&'static str, String)> {
    let mut found = Vec::new();
    let mut add = |name, value: Option<String>| {
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            found.push((name, value));
        }
    };
    let cpuinfo = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpuinfo.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    add("CPU", model.map(|(_, name)| name.to_owned()));
    add("cores", Some(cpuinfo.lines().filter(|line| line.starts_with("processor")).count().to_string()));
    let meminfo = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let memory = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    add("memory", memory.map(|size| size.trim().to_owned()));
    add("kernel", stdout_of("uname", &["-sr"]));
    add("load before", fs::read_to_string("/proc/loadavg").ok().map(|load| load.trim().to_owned()));
    add(
        "file system",
        stdout_of("df", &["--output=fstype,size,avail", "."]).map(|text| text.replace('\n', " ")),
    );
    add("rustc", stdout_of("rustc", &["--version"]));
    add("java", stdout_of("java", &["--version"]).and_then(|text| text.lines().next().map(str::to_owned)));
    add("commit", stdout_of("git", &["rev-parse", "--short", "HEAD"]));
    add("kafka", Some("4.3.1, its own JVM options: -Xmx1g -Xms1g, G1".to_owned()));
    found
}

/// Runs a program and returns its stdout, or `None` if it fails.
pub fn stdout_of(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).current_dir(crate::root()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
