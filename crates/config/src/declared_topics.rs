//! The topics of `KAFKA_CREATE_TOPICS`, in the syntax of the image wurstmeister/kafka:
//! `NAME:PARTITIONS:REPLICAS[:CLEANUP_POLICY],...`.

use anyhow::{Context, anyhow, ensure};
use ottla_metadata::topic_name;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use super::Environment;
use super::review::Warning;
use super::settings::Source;

const POLICIES: [&str; 2] = ["compact", "delete"];

/// The variable with the topics, and the one with the characters between them.
pub(super) const VARIABLES: [&str; 2] = ["KAFKA_CREATE_TOPICS", "KAFKA_CREATE_TOPICS_SEPARATOR"];

/// Returns the declared topics. An omitted number is -1, which selects the broker's default. A malformed
/// entry gets a warning, because the broker of that image starts with it too.
pub(super) fn parse(environment: &Environment, warnings: &mut Vec<Warning>) -> Vec<CreatableTopic> {
    let [topics, separators] = VARIABLES.map(|name| environment.raw(name).filter(|value| !value.is_empty()));
    // The image's documentation writes a line break in the notation of the shell.
    let separators = separators.unwrap_or(",").replace(r"$'\n'", "");
    let text = topics.unwrap_or_default().trim_matches(['"', '\'']);

    // The comma also occurs in the policy `compact,delete`. A policy that follows an entry with all four
    // fields therefore continues that entry: `a:1:1:compact,delete` is one topic.
    let mut entries = Vec::<String>::new();
    for entry in text.split(|character| character == '\n' || separators.contains(character)).map(str::trim) {
        match entries.last_mut() {
            Some(last) if POLICIES.contains(&entry) && last.matches(':').count() == 3 => {
                *last += &format!(",{entry}")
            }
            _ if entry.is_empty() => {}
            _ => entries.push(entry.to_owned()),
        }
    }

    let mut warn = |entry: &str, error| {
        let reason = format!(
            "`{entry}`: {error}; write NAME:PARTITIONS:REPLICAS[:POLICY], such as orders:3:1,prices:1:1:compact"
        );
        warnings.push(Warning::new(
            "topic is not created",
            "",
            &Source::Variable(VARIABLES[0].into()),
            reason,
        ));
    };
    entries.iter().filter_map(|entry| parse_entry(entry).map_err(|error| warn(entry, error)).ok()).collect()
}

fn parse_entry(entry: &str) -> anyhow::Result<CreatableTopic> {
    let mut fields = entry.splitn(4, ':').map(str::trim);
    let name = fields.next().unwrap_or_default();
    topic_name::validate(name).map_err(|reason| anyhow!(reason))?;

    let mut count = || match fields.next().unwrap_or_default() {
        "" | "-1" => Ok(-1),
        text => {
            text.parse::<i16>().ok().filter(|count| *count > 0).context("a count must be a positive number")
        }
    };
    let num_partitions = count()?.into();
    let replication_factor = count()?;

    // The image's script passes the policy to kafka-topics unquoted, so people append options to it.
    let mut options =
        fields.next().unwrap_or_default().split("--config").map(|option| option.trim_matches([' ', '=']));
    let policy = options.next().filter(|policy| !policy.is_empty());
    ensure!(
        policy.is_none_or(|policy| policy.split(',').all(|name| POLICIES.contains(&name.trim()))),
        "the cleanup policy must be compact or delete"
    );

    let config =
        |name: &str, value: &str| CreatableTopicConfig { name: name.into(), value: Some(value.into()) };
    let mut configs = Vec::new();
    if let Some(policy) = policy {
        configs.push(config("cleanup.policy", policy));
    }
    for option in options {
        let (name, value) = option.split_once('=').context("--config needs KEY=VALUE")?;
        configs.push(config(name, value));
    }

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
        let mut warnings = Vec::new();
        let topics = parse(&VARIABLES.into_iter().zip([topics, separator]).collect(), &mut warnings);
        let text = |it: CreatableTopic| {
            let values: Vec<_> = it.configs.into_iter().filter_map(|it| it.value).collect();
            format!("{}/{}/{}/{} ", it.name, it.num_partitions, it.replication_factor, values.join("+"))
        };
        warnings.pop().map_or(Ok(topics.into_iter().map(text).collect()), |it| Err(it.reason))
    }

    #[test]
    fn entries_are_split_at_the_separator_and_at_line_breaks() {
        assert_eq!(parsed("a:5:3, b:1:1:compact,\nc", "").unwrap(), "a/5/3/ b/1/1/compact c/-1/-1/ ");
        assert_eq!(parsed("a:1:1:compact,delete;b:2", ";").unwrap(), "a/1/1/compact,delete b/2/-1/ ");
        assert_eq!(parsed("one:1:1\ntwo:1:1\n", r"$'\n'").unwrap(), "one/1/1/ two/1/1/ ");
        assert_eq!(parsed("a:1:1:compact,delete", "").unwrap(), "a/1/1/compact,delete ");
        assert_eq!(parsed("a:1:1:delete --config=retention.ms=7", "").unwrap(), "a/1/1/delete+7 ");
        for entry in ["a/b:1:1", "a:0:1", "a:1:x", "a:1:1:forever", ":1:1"] {
            assert!(parsed(entry, "").unwrap_err().contains(&format!("`{entry}`: ")));
        }
    }
}
