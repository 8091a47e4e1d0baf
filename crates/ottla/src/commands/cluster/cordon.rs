//! Cordoning of brokers. A cordoned broker keeps its replicas, but gets no new ones.
//!
//! Source: KIP-1066.

use std::time::Duration;

use ottla_client::{Admin, BrokerDescription, ConfigChange, ConfigResource, Error, LogDir};
use ottla_protocol::error::ErrorCode;

const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

/// Interval between checks whether a broker has applied the config.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns `true` if none of a broker's directories accepts new replicas.
pub fn is_cordoned(dirs: &[LogDir]) -> bool {
    !dirs.is_empty() && dirs.iter().all(|dir| dir.is_cordoned || dir.error.is_some())
}

/// Cordons a broker, and returns a human-readable result. `others` is the number of other brokers that accept
/// new replicas.
pub async fn cordon(admin: &Admin, broker: &BrokerDescription, others: usize) -> Result<String, Error> {
    let id = broker.id;
    let not_cordoned = format!("broker {id} cannot be cordoned, and may get new replicas");
    if broker.is_fenced {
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
    let confirmed = async {
        while !is_cordoned(&admin.describe_log_dirs(id).await?) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok::<_, Error>(())
    };
    match tokio::time::timeout(admin.client().options().api_timeout, confirmed).await {
        Ok(result) => result?,
        Err(_) => return Ok(format!("{not_cordoned}: it did not apply {CORDONED_LOG_DIRS}")),
    }
    Ok(format!(
        "broker {id} is cordoned: it gets no new replicas, so a new topic can have {others} at most; \
         `ottla cluster uncordon {id}` reverts this"
    ))
}

/// Removes the cordon that [`cordon`] has set, if any.
pub async fn uncordon(admin: &Admin, broker: &BrokerDescription) -> Result<(), Error> {
    let (resource, changes) = (ConfigResource::Broker(broker.id), [ConfigChange::delete(CORDONED_LOG_DIRS)]);
    let result = if broker.is_fenced {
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
