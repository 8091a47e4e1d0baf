//! Cordoning of brokers. A cordoned broker keeps its replicas, but gets no new ones.
//!
//! Kafka's `cordoned.log.dirs` needs a running broker and `metadata.version` 4.3. Otherwise the broker is
//! listed in `ottla.cordoned.brokers`.
//!
//! Source: KIP-1066.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::ensure;
use ottla_client::{Admin, ConfigChange, ConfigResource, ConfigSource, Error};
use ottla_metadata::image::CORDONED_BROKERS;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::BrokerId;
use serde_json::json;

use super::{ClusterAdmin, broker_lists};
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
            broker_lists::set_listed(&self.admin, CORDONED_BROKERS, node, false).await?;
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

/// Cordons `broker`, which is one of `brokers`, and returns a human-readable result.
///
/// Errors: a request fails, or the broker does not apply the cordon.
pub async fn cordon(
    admin: &Admin,
    broker: &BrokerStatus,
    brokers: &[BrokerStatus],
) -> anyhow::Result<String> {
    let id = broker.id;
    let not_cordoned = format!("broker {id} cannot be cordoned, and may get new replicas");
    let others = brokers.iter().filter(|other| other.id != id && other.state() == BrokerState::Up).count();
    if others == 0 {
        return Ok(format!("{not_cordoned}: no other broker accepts replicas"));
    }

    // Try Kafka's own config first. If there is an obstacle to that, fall back to Ottla's list.
    let is_down = broker.state() == BrokerState::Fenced;
    let obstacle = match broker.config(CORDONED_LOG_DIRS) {
        _ if is_down => Some("it is down".to_owned()),
        // Kafka describes a key that it does not know as sensitive, or not at all.
        Some(config) if !config.is_sensitive => cordon_log_dirs(admin, id).await?,
        _ => Some(format!("it does not report {CORDONED_LOG_DIRS}")),
    };

    if let Some(obstacle) = obstacle {
        // The list needs Ottla on every running broker. Kafka would store the key and ignore it, and no
        // balancer runs while a broker of Kafka does.
        let mut running = brokers.iter().filter(|broker| broker.state() != BrokerState::Fenced);
        if !running.all(|broker| broker.config(CORDONED_BROKERS).is_some_and(|config| !config.is_sensitive)) {
            return Ok(format!("{not_cordoned}: {obstacle}"));
        }
        broker_lists::set_listed(admin, CORDONED_BROKERS, id, true).await?;
    }

    ensure!(
        is_down || wait_until_cordoned(admin, id, true).await?,
        "broker {id} has not applied its cordon\n  Fix what `ottla cluster` reports, and run this command \
         again."
    );
    Ok(format!(
        "broker {id} is cordoned: it gets no new replicas, so a new topic can have {others} at most; \
         `ottla cluster uncordon {id}` reverts this"
    ))
}

/// Sets `cordoned.log.dirs` of a running broker. Returns the reason if the cluster does not support that.
async fn cordon_log_dirs(admin: &Admin, id: BrokerId) -> Result<Option<String>, Error> {
    let change = ConfigChange::set(CORDONED_LOG_DIRS, "*");
    match admin.alter_configs(&ConfigResource::Broker(id), &[change]).await {
        Err(error) if is_unsupported(&error) => Ok(Some(error.to_string())),
        result => result.map(|()| None),
    }
}

/// Returns `true` if the broker `id` itself reports that it is cordoned, in either of the two ways.
async fn reports_cordon(admin: &Admin, id: BrokerId) -> Result<bool, Error> {
    let listed = broker_lists::read(admin, &ConfigResource::Broker(id), CORDONED_BROKERS).await?;
    Ok(listed.contains(id.0) || is_cordoned(&admin.describe_log_dirs(id).await?))
}

/// Waits until a broker reports the state `expected`. Returns `false` after the API timeout.
async fn wait_until_cordoned(admin: &Admin, id: BrokerId, expected: bool) -> Result<bool, Error> {
    let confirmed = async {
        while reports_cordon(admin, id).await? != expected {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(true)
    };
    tokio::time::timeout(admin.client().options().api_timeout, confirmed).await.unwrap_or(Ok(false))
}

/// Removes the `cordoned.log.dirs` that [`cordon`] has set, if any.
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
