//! The command line for running a broker, and for administering and using a cluster.
//!
//! This is a library only to shorten the build. Cargo starts a library as soon as its dependencies are
//! type-checked, but a binary only after they are compiled.

/// Replaces the standard macro, which panics if the reader of standard error has exited (`2>&1 | head`),
/// and prints control characters.
macro_rules! eprintln {
    ($($argument:tt)*) => {{
        let line = format!($($argument)*) + "\n";
        let _ = std::io::Write::write_all(&mut crate::commands::terminal::stderr(), line.as_bytes());
    }};
}

mod allocator;
mod cli;
mod commands;
mod tools;

use std::process::ExitCode;

use clap::Parser;
use ottla_server::logging::{self, LogFormat};

use cli::{Cli, Command, ServeOptions};

/// Runs the command that the arguments of the process select, and returns its exit code.
#[must_use]
pub fn run() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().collect();
    if let Some(exit_code) = ottla_registry::workers::run_if_worker(&arguments) {
        return exit_code;
    }

    let result = tools::run(&arguments).unwrap_or_else(|| {
        match Cli::parse_from(cli::standard_form(arguments)).into_command() {
            Command::Serve(options) => serve(options),
            command => commands::run(command),
        }
    });

    result.unwrap_or_else(|error| {
        eprintln!("error: {}", ottla_protocol::passwords::hide_passwords(&logging::error_message(&error)));
        ExitCode::FAILURE
    })
}

fn serve(options: ServeOptions) -> anyhow::Result<ExitCode> {
    let environment = options.environment();
    let format = match options.log_format(&environment)? {
        cli::LogFormat::Text => LogFormat::Text,
        cli::LogFormat::Json => LogFormat::Json,
    };

    logging::init(options.log_level(&environment).as_deref(), format)?;
    allocator::start_purging();

    // With JSON logs, the final error is a JSON line too.
    match ottla_server::run(&options.into_options()) {
        Err(error) if format == LogFormat::Json => {
            logging::log_failure(&error);
            Ok(ExitCode::FAILURE)
        }
        result => result.map(|()| ExitCode::SUCCESS),
    }
}
