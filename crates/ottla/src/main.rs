//! The `ottla` binary: the command line for running a broker, and for administering and using a cluster.

mod cli;
mod commands;

use std::process::ExitCode;

use clap::Parser;

use cli::{Cli, Command, ServeOptions};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    let result = match Cli::parse().into_command() {
        Command::Serve(options) => serve(options).map(|()| ExitCode::SUCCESS),
        command => commands::run(command),
    };
    result.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}

fn serve(options: ServeOptions) -> anyhow::Result<()> {
    ottla_server::log_filter::init();
    ottla_server::run(&ottla_server::Options {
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
    })
}
