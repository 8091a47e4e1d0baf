//! The overrides of a mirror that make a copy keep more.
//!
//! The other configs of a copy change only while it follows its source. But an operator often raises the
//! retention just before a forced promotion, when the source is down, or the copy is paused or has diverged.
//! An override that deletes more must wait: for example, only the source shows that a copy is a delay topic.

use ottla_metadata::config::mirrors::MirrorSettings;
use ottla_metadata::image::{ConfigResource, ConfigResourceType};

use super::cluster::Cluster;
use super::host::{Host, Side, code_of};

/// The topic configs with which a higher value keeps more records, and a negative one keeps all.
const KEYS: [&str; 4] = ["retention.ms", "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms"];

/// Raises the limits of each copy of the mirror `name` to the mirror's overrides. Returns the refusals of the
/// local cluster, which hold up neither a promotion nor another override.
///
/// Errors: the local cluster has not responded. The source is not needed.
pub(super) async fn raise(host: &dyn Host, name: &str) -> anyhow::Result<Vec<anyhow::Error>> {
    let image = host.image();
    let local = Cluster::new(host, Side::Local);
    let overrides = MirrorSettings::of(&image.configs, name).topic_configs;
    let mut refusals = Vec::new();

    for topic in image.configs.mirror_topics().keys().filter(|topic| image.configs.is_copy_of(name, topic)) {
        let configs = image.configs.get_or_empty(&ConfigResource::topic(topic));
        for key in KEYS {
            let (Some(wanted), Some(current)) = (overrides.get(key), configs.get(key)) else { continue };
            if !keeps_more(wanted, current) {
                continue;
            }

            // Each override has its own request, because one invalid config fails all of a request.
            let change = vec![(key.to_owned(), Some(wanted.clone()))];
            match local.alter_configs(ConfigResourceType::Topic, topic, change).await {
                Err(error) if code_of(&error).is_some_and(|code| !code.is_retriable()) => {
                    refusals
                        .push(error.context(format!("{topic} keeps {key}={current} instead of {wanted}")));
                }
                result => result?,
            }
        }
    }
    Ok(refusals)
}

/// Returns `true` if the limit `one` keeps more records than `other`.
pub(super) fn keeps_more(one: &str, other: &str) -> bool {
    let limit = |text: &str| {
        let value: i64 = text.trim().parse().ok()?;
        Some(if value < 0 { i64::MAX } else { value })
    };
    limit(one).zip(limit(other)).is_some_and(|(one, other)| one > other)
}
