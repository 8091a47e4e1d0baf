//! A broker that owns its process: it handles signals, prints the `ready` line and notifies systemd.

mod address_file;
mod signals;

use std::io::Write;
use std::path::Path;

use anyhow::Context;
use ottla_config::Options;
use ottla_security::kerberos::EnvironmentError;

use self::address_file::{AddressFile, STANDARD_OUTPUT};
use self::signals::StopSignals;
use crate::runtime::supervisor::{Hosting, Ready, Supervisor};
use crate::service_manager;

/// Runs a broker on the calling thread until SIGTERM or SIGINT has shut it down. An ephemeral broker also
/// stops on SIGHUP.
///
/// Prints `console URL` to standard output if there is an HTTP listener, and then
/// `ready NAME://ADDRESS,.. after N ms` when the broker starts to accept clients, followed by the variable
/// `OTTLA_READY_MESSAGE` if it is set. With GSSAPI, the process may first execute itself again, to pass the
/// key table to the Kerberos library.
///
/// The schema workers are child processes of the same binary, whose `main` must therefore start with
/// [`ottla_registry::workers::run_if_worker`].
///
/// Errors: the broker cannot start, or has failed. The caller should then exit the process, because some of
/// the broker's threads may still be running.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let mut address_file = options.address_file.as_deref().map(prepare_address_file).transpose()?;
    let prints_only_address = options.address_file.as_deref().is_some_and(|path| path == STANDARD_OUTPUT);

    // An ephemeral broker handles signals before it creates its temporary directory, so that it can remove
    // that. Other nodes keep the default actions during their start, which may wait for seeds indefinitely.
    let early_signals = if options.ephemeral { Some(StopSignals::install_for_ephemeral()?) } else { None };

    // An ephemeral broker would inherit the socket of the service that runs the tests.
    if !options.ephemeral {
        service_manager::enable();
    }

    // If Kerberos lacks its environment variables, the process executes itself again with them.
    let supervisor = Supervisor::start(options, Hosting::Standalone);
    if let Err(error) = &supervisor
        && let Some(EnvironmentError::Missing(missing)) = error.chain().find_map(|cause| cause.downcast_ref())
    {
        return Err(missing.restart_process().into());
    }
    let supervisor = supervisor?;

    if let Some(instructions) = supervisor.instructions() {
        std::io::stdout().write_all(instructions.as_bytes())?;
    }
    if !prints_only_address {
        if let Some(http) = supervisor.http() {
            std::io::stdout().write_all(format!("console {}\n", http.url()).as_bytes())?;
        }

        let note = if supervisor.is_in_safe_mode { " (off in safe mode)" } else { "" };
        for (name, url) in &supervisor.api_urls {
            std::io::stdout().write_all(format!("{name} {url}{note}\n").as_bytes())?;
        }
    }

    let mut signals = match early_signals {
        Some(signals) => signals,
        None => {
            let _context = supervisor.enter_runtime();
            StopSignals::install()?
        }
    };

    let message = if options.ephemeral { None } else { options.environment.get("OTTLA_READY_MESSAGE") };
    let on_ready = |ready: Ready| {
        if let (Some(file), Some((_, address))) = (address_file.take(), ready.listeners.first()) {
            file.write(&format!("{address}\n"))?;
        }
        if prints_only_address { Ok(()) } else { print_ready_line(&ready, message) }
    };

    supervisor.run(async || signals.next().await, on_ready)
}

fn prepare_address_file(path: &Path) -> anyhow::Result<AddressFile> {
    AddressFile::prepare(path).with_context(|| format!("cannot write --address-file {}", path.display()))
}

/// Prints the `ready` line, which scripts wait for.
fn print_ready_line(ready: &Ready, message: Option<&str>) -> std::io::Result<()> {
    let addresses: Vec<_> =
        ready.listeners.iter().map(|(name, address)| format!("{name}://{address}")).collect();
    let mut out = std::io::stdout().lock();
    writeln!(out, "ready {} after {} ms", addresses.join(","), ready.elapsed.as_millis())?;
    if let Some(message) = message {
        writeln!(out, "{message}")?;
    }
    out.flush()
}
