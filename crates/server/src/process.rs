//! A broker that owns its process: it handles signals, prints the `ready` line and notifies systemd.

use std::io::Write;

use ottla_security::kerberos::EnvironmentError;
use tokio::signal::unix::{SignalKind, signal};

use crate::options::Options;
use crate::runtime::supervisor::{DefaultHttp, Ready, Supervisor};
use crate::service_manager;

/// Runs a broker on the calling thread until SIGTERM or SIGINT has shut it down.
///
/// Prints `console URL` to standard output if there is an HTTP listener, and then
/// `ready NAME://ADDRESS,.. after N ms` when the broker starts to accept clients, followed by the variable
/// `OTTLA_READY_MESSAGE` if it is set. With GSSAPI, the process may first execute itself again, to pass the
/// key table to the Kerberos library.
///
/// Errors: the broker cannot start, or has failed. The caller should then exit the process, because some of
/// the broker's threads may still be running.
pub fn run(options: &Options) -> anyhow::Result<()> {
    service_manager::enable();
    let supervisor = Supervisor::start(options, DefaultHttp::Enabled);
    if let Err(error) = &supervisor
        && let Some(EnvironmentError::Missing(missing)) = error.downcast_ref()
    {
        return Err(missing.restart_process().into());
    }
    let supervisor = supervisor?;
    if let Some(instructions) = supervisor.instructions() {
        std::io::stdout().write_all(instructions.as_bytes())?;
    }
    if let Some(http) = supervisor.http() {
        std::io::stdout().write_all(format!("console {}\n", http.url()).as_bytes())?;
    }
    let (mut terminate, mut interrupt) = {
        let _context = supervisor.enter_runtime();
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?)
    };
    let stop_requested = async || {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    supervisor
        .run(stop_requested, |ready| print_ready_line(&ready, options.environment.get("OTTLA_READY_MESSAGE")))
}

/// Prints the `ready` line, which scripts wait for.
fn print_ready_line(ready: &Ready, message: Option<&str>) -> std::io::Result<()> {
    let addresses: Vec<_> =
        ready.listeners.iter().map(|(name, address)| format!("{name}://{address}")).collect();
    let mut out = std::io::stdout().lock();
    writeln!(out, "ready {} after {} ms", addresses.join(","), ready.elapsed.as_millis())?;
    message.iter().try_for_each(|message| writeln!(out, "{message}"))?;
    out.flush()
}
