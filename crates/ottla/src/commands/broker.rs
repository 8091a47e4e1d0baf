//! `ottla broker`: lists and describes brokers, and changes their configs and log levels.

mod alter;
mod describe;
mod scrubber;
pub mod status;

use std::process::ExitCode;

use ottla_client::Admin;

use self::status::{BrokerState, BrokerStatus};
use super::output::{align_right, bytes, print_json, print_table, table};
use crate::cli::{BrokerArgs, BrokerCommand};

/// Runs `ottla broker`.
pub async fn run(args: BrokerArgs) -> anyhow::Result<ExitCode> {
    let client = super::connect(&args.cluster, super::BRIEF_WAIT).await?;
    let brokers = Brokers { admin: client.admin(), is_json: args.output.json };

    // The client is not closed, because that would wait for the responses to requests that timed out.
    match args.command {
        BrokerCommand::List => brokers.list().await,
        BrokerCommand::Describe(options) => brokers.describe(&options).await,
        BrokerCommand::Alter(options) => brokers.alter(&options).await.map_err(super::explain_timeout),
        BrokerCommand::Scrubber => brokers.scrubber().await,
    }
}

struct Brokers {
    admin: Admin,
    is_json: bool,
}

impl Brokers {
    async fn list(&self) -> anyhow::Result<ExitCode> {
        let brokers = status::of_cluster(&self.admin).await?;

        let mut exit = ExitCode::SUCCESS;
        for broker in brokers.iter().filter(|broker| broker.state() == BrokerState::Unreachable) {
            if let Err(error) = broker.check_running() {
                exit = ExitCode::FAILURE;
                super::explain::print_error(error);
            }
        }

        if self.is_json {
            print_json(&brokers.iter().map(BrokerStatus::to_json).collect())?;
            return Ok(exit);
        }

        let mut table = table(&["BROKER", "ADDRESS", "RACK", "STATE", "SIZE", "FREE"]);
        for broker in &brokers {
            table.add_row([
                broker.id.to_string(),
                broker.address.to_string(),
                broker.rack.clone().unwrap_or_default(),
                broker.state_label(),
                optional_bytes(broker.size()),
                optional_bytes(broker.usable_bytes_min()),
            ]);
        }
        align_right(&mut table, &[0, 4, 5]);

        print_table(&table)?;
        Ok(exit)
    }
}

/// Formats a number of bytes that a broker may not have reported.
pub fn optional_bytes(count: Option<i64>) -> String {
    count.and_then(|count| u64::try_from(count).ok()).map_or_else(|| "?".to_owned(), bytes)
}
