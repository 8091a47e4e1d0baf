//! The processes that hold a node's locks and ports. The node itself may, and any other process is a problem.

use std::fs::{self, File};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::Path;
use std::time::Duration;

use ottla_broker::doctor::{Diagnosis, Finding};
use ottla_config::Configuration;
use ottla_metadata::config::{BrokerConfig, Listener};
use ottla_storage::layout::LOCK;
use ottla_storage::log_dir::LogDirError;
use rustix::process::{Flock, FlockType, fcntl_getlk};

/// Maximum time to wait for a connection to a port of this machine.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// The name of a thread that every node has. It identifies a node, whose executable may have any name.
const NODE_THREAD: &str = "monitor";

/// Removes the general finding of each locked directory, and returns those about the locks' holders.
pub(super) fn take_locks(diagnosis: &mut Diagnosis) -> Vec<Finding> {
    let mut findings = Vec::new();
    for dir in diagnosis.directories.iter().filter(|dir| dir.is_in_use) {
        let locked = LogDirError::Locked(dir.path.clone()).to_string();
        diagnosis.findings.retain(|found| found.description != locked);
        findings.extend(check_holder(&dir.path));
    }
    findings
}

/// Returns a finding for each listener of a stopped node whose port is taken. Default listeners are not
/// checked, because the node may run with options that the doctor was not given.
pub(super) fn check_ports(configuration: &Configuration, config: &BrokerConfig) -> Vec<Finding> {
    if !configuration.values().iter().any(|value| value.key == "listeners" && !value.source.is_default()) {
        return Vec::new();
    }

    let finding = |Listener { name, port, .. }: &Listener| {
        let description = format!("another process listens on port {port}, which the listener {name} needs");
        Finding::problem(Path::new(&config.node.metadata_log_dir), description)
            .preventing_start()
            .with_remedy("stop that process, or give the listener another port")
    };
    config.node.listeners.iter().filter(|listener| is_taken(listener)).map(finding).collect()
}

/// Returns `true` if a process accepts connections on the listener's port. It connects instead of binding the
/// port, because a bind could fail a node that is starting.
fn is_taken(listener: &Listener) -> bool {
    let host = if listener.is_wildcard() { "localhost" } else { &listener.host };
    let mut addresses = (host, listener.port).to_socket_addrs().into_iter().flatten();
    listener.port != 0
        && addresses.any(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok())
}

/// Returns a finding about the process that holds the lock of `dir`, or `None` if that is a running node.
fn check_holder(dir: &Path) -> Option<Finding> {
    let foreign = |holder: &str| {
        Finding::problem(
            dir,
            format!("the directory is locked by {holder}, which is not a running Ottla node"),
        )
        .preventing_start()
        .with_remedy("stop that process")
    };

    // Ottla and Kafka both take a POSIX lock.
    let file = File::open(dir.join(LOCK)).ok();
    let lock = file.and_then(|file| fcntl_getlk(file, &Flock::from(FlockType::WriteLock)).ok()?);
    let Some(lock) = lock else { return Some(foreign("another process")) };

    let pid = lock.pid.map(|pid| pid.as_raw_nonzero().get());
    let (Some(pid), Some(process)) = (pid, pid.and_then(Process::read)) else {
        let note = "the directory is locked by a process that cannot be inspected from here, such as a broker in \
                    another container";
        return Some(Finding::note(dir, note));
    };

    if !process.is_node {
        return Some(foreign(&format!("process {pid} ({})", process.name)));
    }
    if !process.is_stopped {
        return None;
    }

    let description =
        format!("the broker, process {pid}, is stopped: it accepts connections but does not respond");
    let remedy = format!("resume it with `kill -CONT {pid}`, or restart it");
    Some(Finding::problem(dir, description).with_remedy(remedy))
}

/// A process of this machine, as `/proc` describes it.
struct Process {
    name: String,
    is_node: bool,
    /// `true` if a signal has stopped the process.
    is_stopped: bool,
}

impl Process {
    /// Returns `None` if `/proc` does not show the process.
    fn read(pid: i32) -> Option<Self> {
        // The file starts like `42 (ottla) S ...`. The name may itself contain parentheses.
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let (name, state) = stat.split_once('(')?.1.rsplit_once(") ")?;

        let threads = fs::read_dir(format!("/proc/{pid}/task")).ok()?.flatten();
        let mut names = threads.filter_map(|thread| fs::read_to_string(thread.path().join("comm")).ok());
        let is_node = names.any(|name| name.trim_end() == NODE_THREAD);

        Some(Self { name: name.to_owned(), is_node, is_stopped: state.starts_with('T') })
    }
}
