//! A cordoned broker keeps the replicas that it has, and gets no new ones. Source: KIP-1066.

use std::time::Duration;

use ottla_client::{Admin, BrokerDescription, ConfigChange, ConfigResource, Error, LogDir};
use ottla_protocol::error::ErrorCode;

const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

/// How often to look whether a broker has taken the config in.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Whether a broker with these directories has none for new replicas.
pub fn is_cordoned(dirs: &[LogDir]) -> bool {
    !dirs.is_empty() && dirs.iter().all(|dir| dir.is_cordoned || dir.error.is_some())
}

/// Cordons a broker. Says what came of it, for people; `others` brokers are left to take new replicas.
pub async fn impose(admin: &Admin, broker: &BrokerDescription, others: usize) -> Result<String, Error> {
    let id = broker.id;
    let not_cordoned = format!("broker {id} cannot be cordoned, and may get new replicas");
    if broker.is_fenced {
        return Ok(format!("{not_cordoned}: it is down"));
    }
    if others == 0 {
        return Ok(format!("{not_cordoned}: no other broker would take them"));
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
        Err(_) => return Ok(format!("{not_cordoned}: it does not heed {CORDONED_LOG_DIRS}")),
    }
    Ok(format!(
        "broker {id} is cordoned: it gets no new replicas, so a new topic can have {others} at most; \
         `ottla cluster uncordon {id}` takes that back"
    ))
}

/// Takes away the cordon that [`impose`] has set, if there is one.
pub async fn lift(admin: &Admin, broker: &BrokerDescription) -> Result<(), Error> {
    let (resource, changes) = (ConfigResource::Broker(broker.id), [ConfigChange::delete(CORDONED_LOG_DIRS)]);
    let result = if broker.is_fenced {
        admin.alter_configs_at_controller(&resource, &changes).await
    } else {
        admin.alter_configs(&resource, &changes).await
    };
    result.or_else(|error| if is_unsupported(&error) { Ok(()) } else { Err(error) })
}

/// Whether the cluster's `metadata.version` is too old for cordons.
fn is_unsupported(error: &Error) -> bool {
    error.code() == Some(ErrorCode::INVALID_CONFIG)
}
