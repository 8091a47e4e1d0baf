//! Limits the bandwidth of reassignments with replication throttles, which are removed when the reassignments
//! end.
//!
//! Source: KIP-73.

use std::collections::BTreeMap;

use ottla_balancer::planner::Move;
use ottla_client::{Admin, ConfigChange, ConfigResource, ConfigSource, Error};
use ottla_protocol::error::ErrorCode;

/// The broker configs for the throttle rates. The topic configs below select the throttled replicas.
const RATES: [&str; 2] = ["follower.replication.throttled.rate", "leader.replication.throttled.rate"];
const FOLLOWERS: &str = "follower.replication.throttled.replicas";
const LEADERS: &str = "leader.replication.throttled.replicas";

/// The throttled replicas of one topic, in the `partition:broker` format of the throttle configs.
#[derive(Default)]
struct ThrottledReplicas {
    /// The current replicas, any of which may be the source of a copy.
    leaders: Vec<String>,
    /// The replicas that the plan adds.
    followers: Vec<String>,
}

/// Throttles the replication of `plan` to `bytes_per_second` for each broker.
pub async fn set_throttles(admin: &Admin, plan: &[Move], bytes_per_second: u64) -> Result<(), Error> {
    for (topic, ThrottledReplicas { leaders, followers }) in replicas(plan) {
        let changes = [
            ConfigChange::set(LEADERS, leaders.join(",")),
            ConfigChange::set(FOLLOWERS, followers.join(",")),
        ];
        admin.alter_configs(&ConfigResource::Topic(topic.into()), &changes).await?;
    }

    let rates = RATES.map(|key| ConfigChange::set(key, bytes_per_second.to_string()));
    admin.alter_configs(&ConfigResource::BrokerDefault, &rates).await
}

/// Removes the throttles of `plan`.
pub async fn remove_throttles(admin: &Admin, plan: &[Move]) -> Result<(), Error> {
    admin.alter_configs(&ConfigResource::BrokerDefault, &RATES.map(ConfigChange::delete)).await?;
    remove_topic_throttles(admin, replicas(plan).into_keys()).await
}

async fn remove_topic_throttles(admin: &Admin, topics: impl Iterator<Item = &str>) -> Result<(), Error> {
    for topic in topics {
        let changes = [LEADERS, FOLLOWERS].map(ConfigChange::delete);
        match admin.alter_configs(&ConfigResource::Topic(topic.into()), &changes).await {
            // The topic was deleted meanwhile.
            Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {}
            result => result?,
        }
    }
    Ok(())
}

/// Removes the throttles of an earlier run, if the rates are still set. No reassignment may be in progress.
pub async fn remove_stale_throttles(admin: &Admin) -> Result<(), Error> {
    let resource = ConfigResource::BrokerDefault;
    let described = admin.describe_configs(&resource).await?;
    if !described.iter().any(|config| {
        RATES.contains(&config.name.as_str()) && config.source == ConfigSource::DynamicBrokerDefault
    }) {
        return Ok(());
    }

    eprintln!("removing the replication throttles of an earlier run");
    let topics = admin.list_topics().await?;
    remove_topic_throttles(admin, topics.iter().map(|topic| &*topic.name)).await?;

    // The rates are removed last, because they mark an incomplete cleanup.
    admin.alter_configs(&resource, &RATES.map(ConfigChange::delete)).await
}

/// Returns the replicas that `plan` throttles, by topic.
fn replicas(plan: &[Move]) -> BTreeMap<&str, ThrottledReplicas> {
    let mut topics: BTreeMap<&str, ThrottledReplicas> = BTreeMap::new();
    for step in plan {
        let name = |broker: &_| format!("{}:{broker}", step.partition.partition);
        let ThrottledReplicas { leaders, followers } = topics.entry(&step.partition.topic).or_default();
        leaders.extend(step.from.iter().map(name));
        followers.extend(step.to.iter().filter(|broker| !step.from.contains(broker)).map(name));
    }
    topics
}
