//! The creation of the topics of `KAFKA_CREATE_TOPICS`. A node in single-node mode has created them before it
//! is ready. In a cluster they need the controller, and often brokers that start later.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::node::Booted;
use ottla_client::NewTopic;
use ottla_metadata::config::BrokerConfig;
use ottla_monitor::{Monitor, Sources};
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use tokio::time::{Instant, sleep};

/// Time after which a missing topic is given up.
const TIMEOUT: Duration = Duration::from_secs(600);
/// Time for which a failure is expected, because the other nodes are starting.
const QUIET_PERIOD: Duration = Duration::from_secs(5);
const RETRY_INTERVAL_MIN: Duration = Duration::from_millis(500);

/// Lets a node in single-node mode create `topics` before it is ready, unless a restore may bring them back.
/// In that case [`create`] waits for the end of the restore.
pub(super) fn schedule(booted: &mut Booted, config: &BrokerConfig, topics: &[CreatableTopic]) {
    if !config.remote_storage.is_restore_enabled && !booted.origin.is_unconfirmed_copy() {
        booted.node.set_optional_topics(topics);
    }
}

/// Creates the `topics` that do not exist, with this node's credentials for other brokers.
pub(super) async fn create(monitor: Arc<Monitor>, mut topics: Vec<CreatableTopic>) {
    // A restore may bring these topics back, so they are created only after the service hold has ended.
    while !topics.is_empty() && monitor.sources.budgets.service_hold.check_creation().is_err() {
        sleep(RETRY_INTERVAL_MIN).await;
    }

    let start = Instant::now();
    let mut reported = BTreeSet::new();
    loop {
        let image = monitor.sources.image();
        topics.retain(|topic| image.topics.by_name(&topic.name).is_none());
        drop(image);
        if topics.is_empty() {
            return;
        }

        if start.elapsed() > TIMEOUT {
            let topics = topics.iter().map(|topic| &*topic.name).collect::<Vec<_>>().join(", ");
            return tracing::error!(topics, "gave up creating topics of KAFKA_CREATE_TOPICS");
        }

        // A failure is logged only after the quiet period, and each different one only once.
        if let Err(error) = attempt(&monitor.sources, &mut topics).await.map_err(|error| format!("{error:#}"))
            && start.elapsed() > QUIET_PERIOD
            && reported.insert(error.clone())
        {
            tracing::warn!(error, "cannot create topics of KAFKA_CREATE_TOPICS yet; retrying");
        }

        // Each rejection is logged, so the pause grows with the time spent.
        sleep(RETRY_INTERVAL_MIN.max(start.elapsed() / 4)).await;
    }
}

/// Removes the created topics from `topics`. Errors: the last failure.
async fn attempt(sources: &Sources, topics: &mut Vec<CreatableTopic>) -> anyhow::Result<()> {
    let admin = sources.connect(|_| {}).await?.admin();
    let mut result = Ok(());
    for topic in std::mem::take(topics) {
        let mut new = NewTopic::new(&topic.name)
            .partitions(topic.num_partitions)
            .replication_factor(topic.replication_factor);
        for config in &topic.configs {
            if let Some(value) = &config.value {
                new = new.config(&config.name, value);
            }
        }

        if let Err(error) = admin.create_topic(&new).await {
            result = Err(error.into());
            topics.push(topic);
        }
    }
    result
}
