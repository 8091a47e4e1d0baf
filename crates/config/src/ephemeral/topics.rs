//! The topics of `--topic NAME:PARTITIONS`.

use anyhow::{Context, anyhow, bail, ensure};
use ottla_metadata::topic_name;
use ottla_protocol::messages::create_topics_request::CreatableTopic;

/// Maximum number of partitions of one topic, which is the controller's limit for one request.
const PARTITIONS_MAX: i32 = 10_000;

/// Parses and validates all topics. Errors: the controller would reject one of them.
pub fn parse(items: &[String]) -> anyhow::Result<Vec<CreatableTopic>> {
    let mut topics = Vec::new();
    for item in items {
        let topic = parse_one(item, &topics).with_context(|| format!("invalid --topic `{item}`"))?;
        topics.push(topic);
    }
    Ok(topics)
}

fn parse_one(item: &str, earlier: &[CreatableTopic]) -> anyhow::Result<CreatableTopic> {
    let (name, num_partitions) = match item.split_once(':') {
        // The controller applies `num.partitions`.
        None => (item, -1),
        Some((name, count)) => match count.parse() {
            Ok(count @ 1..=PARTITIONS_MAX) => (name, count),
            _ => bail!("write NAME:PARTITIONS with 1 to {PARTITIONS_MAX} partitions, such as orders:3"),
        },
    };

    topic_name::validate(name).map_err(|reason| anyhow!(reason))?;
    let unified = topic_name::unify_collision_chars(name);
    ensure!(
        !topic_name::is_internal(&unified) && unified != topic_name::CLUSTER_METADATA,
        "the name is reserved for an internal topic, which the broker creates itself"
    );
    if let Some(other) =
        earlier.iter().find(|topic| topic_name::unify_collision_chars(&topic.name) == unified)
    {
        ensure!(other.name != name, "the topic is listed twice");
        bail!("the name collides with `{}`, because `.` and `_` count as the same character", other.name);
    }

    Ok(CreatableTopic { name: name.to_owned(), num_partitions, replication_factor: 1, ..Default::default() })
}
