//! Cordoning of brokers. A cordoned broker keeps its replicas, but gets no new ones.
//!
//! Source: KIP-1066.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::ensure;
use ottla_client::{Admin, ConfigChange, ConfigResource, ConfigSource, Error};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::BrokerId;
use serde_json::json;

use super::ClusterAdmin;
use crate::cli::Mode;
use crate::commands::broker::status::{self, BrokerState, BrokerStatus, is_cordoned};
use crate::commands::output::print_json;

const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

/// Interval between checks whether a broker has applied the config.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl ClusterAdmin {
    pub(super) async fn uncordon(&self, node: BrokerId, mode: Mode) -> anyhow::Result<ExitCode> {
        let brokers = status::of_cluster(&self.admin).await?;
        let broker = status::find(&brokers, node)?;
        if broker.config(CORDONED_LOG_DIRS).is_some_and(|config| config.source == ConfigSource::StaticBroker)
        {
            ensure!(
                broker.state() != BrokerState::Cordoned,
                "broker {node} is cordoned by its configuration\n  Remove {CORDONED_LOG_DIRS} there, and \
                 restart it."
            );
        }
        if !mode.is_dry_run {
            uncordon(&self.admin, node, broker.state() == BrokerState::Fenced).await?;
        }
        // A rebalance that follows must already see the change.
        if !mode.is_dry_run && broker.state() == BrokerState::Cordoned {
            ensure!(
                wait_until_cordoned(&self.admin, node, false).await?,
                "broker {node} is still cordoned\n  Remove {CORDONED_LOG_DIRS} from its configuration, and \
                 restart it."
            );
        }
        let done = mode.select("is uncordoned", "would be uncordoned");
        self.print_message(&format!("broker {node} {done}; `ottla cluster rebalance` moves replicas to it"))?;
        if self.is_json {
            print_json(&json!({ "node": node.0, "was_cordoned": broker.state() == BrokerState::Cordoned }))?;
        }
        mode.finish();
        Ok(ExitCode::SUCCESS)
    }
}

/// Cordons a broker, and returns a human-readable result. `others` is the number of other brokers that accept
/// new replicas.
pub async fn cordon(admin: &Admin, broker: &BrokerStatus, others: usize) -> Result<String, Error> {
    let id = broker.id;
    let not_cordoned = format!("broker {id} cannot be cordoned, and may get new replicas");
    if broker.state() == BrokerState::Fenced {
        return Ok(format!("{not_cordoned}: it is down"));
    }
    if others == 0 {
        return Ok(format!("{not_cordoned}: no other broker accepts replicas"));
    }
    let change = ConfigChange::set(CORDONED_LOG_DIRS, "*");
    match admin.alter_configs(&ConfigResource::Broker(id), &[change]).await {
        Err(error) if is_unsupported(&error) => return Ok(format!("{not_cordoned}: {error}")),
        result => result?,
    }
    if !wait_until_cordoned(admin, id, true).await? {
        return Ok(format!("{not_cordoned}: it did not apply {CORDONED_LOG_DIRS}"));
    }
    Ok(format!(
        "broker {id} is cordoned: it gets no new replicas, so a new topic can have {others} at most; \
         `ottla cluster uncordon {id}` reverts this"
    ))
}

/// Waits until a broker reports the state `expected`. Returns `false` after the API timeout.
async fn wait_until_cordoned(admin: &Admin, id: BrokerId, expected: bool) -> Result<bool, Error> {
    let confirmed = async {
        while is_cordoned(&admin.describe_log_dirs(id).await?) != expected {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(true)
    };
    tokio::time::timeout(admin.client().options().api_timeout, confirmed).await.unwrap_or(Ok(false))
}

/// Removes the cordon that [`cordon`] has set, if any.
pub async fn uncordon(admin: &Admin, id: BrokerId, is_fenced: bool) -> Result<(), Error> {
    let resource = ConfigResource::Broker(id);
    let changes = [ConfigChange::delete(CORDONED_LOG_DIRS)];
    let result = if is_fenced {
        admin.alter_configs_at_controller(&resource, &changes).await
    } else {
        admin.alter_configs(&resource, &changes).await
    };
    result.or_else(|error| if is_unsupported(&error) { Ok(()) } else { Err(error) })
}

/// Returns `true` if the cluster's `metadata.version` does not support cordoning.
fn is_unsupported(error: &Error) -> bool {
    error.code() == Some(ErrorCode::INVALID_CONFIG)
}
