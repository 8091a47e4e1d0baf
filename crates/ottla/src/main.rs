//! The `ottla` binary: the command line for running a broker, and for administering and using a cluster.

mod cli;
mod commands;

use std::process::ExitCode;

use clap::Parser;
use ottla_server::logging::{self, LogFormat};

use cli::{Cli, Command, ServeOptions};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    let result = match Cli::parse_from(cli::standard_form(std::env::args_os())).into_command() {
        Command::Serve(options) => serve(options),
        command => commands::run(command),
    };
    result.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}

fn serve(options: ServeOptions) -> anyhow::Result<ExitCode> {
    let format = match options.log_format {
        cli::LogFormat::Text => LogFormat::Text,
        cli::LogFormat::Json => LogFormat::Json,
    };
    logging::init(options.log_level.as_deref(), format)?;
    let result = ottla_server::run(&ottla_server::Options {
        config: options.config,
        data_dir: options.data_dir,
        listen: options.listen,
        controller_listen: options.controller_listen,
        http_listen: options.http_listen,
        node_id: options.node_id,
        join: options.join,
        secure: options.secure,
        join_file: options.join_file,
        release_version: options.release_version,
        set: options.set,
    });
    match result {
        Err(error) if format == LogFormat::Json => {
            logging::log_failure(&error);
            Ok(ExitCode::FAILURE)
        }
        result => result.map(|()| ExitCode::SUCCESS),
    }
}
