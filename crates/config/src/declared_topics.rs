//! The topics of `KAFKA_CREATE_TOPICS`, in the syntax of the image wurstmeister/kafka:
//! `NAME:PARTITIONS:REPLICAS[:CLEANUP_POLICY],...`.

use anyhow::{Context, anyhow, ensure};
use ottla_metadata::topic_name;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use super::Environment;

/// The variable with the topics, and the one with the characters between them.
pub(super) const VARIABLES: [&str; 2] = ["KAFKA_CREATE_TOPICS", "KAFKA_CREATE_TOPICS_SEPARATOR"];

/// Returns the declared topics. An omitted number is -1, which selects the broker's default.
///
/// Errors: an entry is malformed.
pub(super) fn parse(environment: &Environment) -> anyhow::Result<Vec<CreatableTopic>> {
    let [topics, separators] = VARIABLES.map(|name| environment.raw(name).filter(|it| !it.is_empty()));
    // The image's documentation writes a line break in the notation of the shell.
    let separators = separators.unwrap_or(",").replace(r"$'\n'", "");
    let entries = topics
        .unwrap_or_default()
        .trim_matches(['"', '\''])
        .split(|it| it == '\n' || separators.contains(it));
    let parse = |entry| {
        parse_entry(entry).with_context(|| {
            format!(
                "invalid entry `{entry}` in {}; write NAME:PARTITIONS:REPLICAS[:POLICY], such as \
                 orders:3:1,prices:1:1:compact",
                VARIABLES[0]
            )
        })
    };
    entries.map(str::trim).filter(|entry| !entry.is_empty()).map(parse).collect()
}

fn parse_entry(entry: &str) -> anyhow::Result<CreatableTopic> {
    let mut fields = entry.splitn(4, ':').map(str::trim);
    let name = fields.next().unwrap_or_default();
    topic_name::validate(name).map_err(|reason| anyhow!(reason))?;
    let mut count = || match fields.next().unwrap_or_default() {
        "" | "-1" => Ok(-1),
        text => text.parse::<i16>().ok().filter(|it| *it > 0).context("a count must be a positive number"),
    };
    let (num_partitions, replication_factor) = (count()?.into(), count()?);
    let policy = fields.next().filter(|policy| !policy.is_empty());
    ensure!(
        policy.is_none_or(|policy| policy.split(',').all(|it| ["compact", "delete"].contains(&it.trim()))),
        "the cleanup policy must be compact or delete"
    );
    let config = |it: &str| CreatableTopicConfig { name: "cleanup.policy".into(), value: Some(it.into()) };
    let configs = policy.map(config).into_iter().collect();
    Ok(CreatableTopic {
        name: name.to_owned(),
        num_partitions,
        replication_factor,
        configs,
        ..Default::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(topics: &str, separator: &str) -> Result<String, String> {
        let topics = parse(&VARIABLES.into_iter().zip([topics, separator]).collect());
        let text = |it: CreatableTopic| {
            let policy = it.configs.first().and_then(|it| it.value.clone()).unwrap_or_default();
            format!("{}/{}/{}/{policy} ", it.name, it.num_partitions, it.replication_factor)
        };
        Ok(topics.map_err(|error| format!("{error:#}"))?.into_iter().map(text).collect())
    }

    #[test]
    fn entries_are_split_at_the_separator_and_at_line_breaks() {
        assert_eq!(parsed("a:5:3, b:1:1:compact,\nc", "").unwrap(), "a/5/3/ b/1/1/compact c/-1/-1/ ");
        assert_eq!(parsed("a:1:1:compact,delete;b:2", ";").unwrap(), "a/1/1/compact,delete b/2/-1/ ");
        assert_eq!(parsed("one:1:1\ntwo:1:1\n", r"$'\n'").unwrap(), "one/1/1/ two/1/1/ ");
        for entry in ["a/b:1:1", "a:0:1", "a:1:x", "a:1:1:forever", ":1:1"] {
            assert!(parsed(entry, "").unwrap_err().contains(&format!("`{entry}` in KAFKA_CREATE_TOPICS")));
        }
    }
}
