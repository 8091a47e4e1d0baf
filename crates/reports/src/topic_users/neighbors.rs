//! The topics one step upstream and downstream of a topic.
//!
//! A broker cannot see which records an application derives from which. Two topics are linked if one
//! *application* reads the first and writes the second: clients with the same principal, whose ids differ
//! only in words such as `consumer` and `producer`.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::Traffic;
use crate::report::{OTHER_USERS, UsageKey, UsageRole};

/// The words in which the client ids of one application differ. Source: Kafka Streams `ClientUtils`. The
/// usage rows have `*` in place of each generated part of an id, as in `checkout-*`.
const ROLE_WORDS: [&str; 6] = ["consumer", "producer", "restore", "global", "StreamThread", "*"];
/// The prefixes of the client ids that libraries use by default.
const DEFAULT_ID_PREFIXES: [&str; 8] =
    ["consumer-", "producer-", "rdkafka", "kgo", "sarama", "kafkajs", "kafka-python", "aiokafka"];
/// The names of the tools with which people read and write unrelated topics.
const TOOLS: [&str; 4] = ["ottla-cli", "ottla-console", "console", "perf-client"];

/// An application that uses a topic, with the topics on its other side.
#[derive(Debug, PartialEq, Serialize)]
pub struct Neighbor {
    /// The principal.
    pub principal: String,
    /// The common part of the client ids. It is empty for the default ids of libraries.
    pub application: String,
    /// The other topics that it reads if it writes the topic, or writes if it reads the topic, by name.
    pub topics: Vec<String>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Application<'a> {
    principal: &'a str,
    name: String,
}

/// Returns the applications that have `role` for `topic`. Those with other topics come first.
pub(super) fn find(traffic: &[Traffic<'_>], topic: &str, role: UsageRole) -> Vec<Neighbor> {
    let mut applications = BTreeMap::new();
    for own in traffic.iter().filter(|own| own.topic == topic && own.role == role) {
        applications.insert(Application::of(&own.row.key), BTreeSet::new());
    }

    // An application that has the opposite role for another topic links the two topics.
    for other in traffic.iter().filter(|other| other.topic != topic && other.role != role) {
        let application = Application::of(&other.row.key);
        if application.is_identified()
            && let Some(topics) = applications.get_mut(&application)
        {
            topics.insert(other.topic);
        }
    }

    let neighbors = applications.into_iter().map(|(application, topics)| Neighbor {
        principal: application.principal.to_owned(),
        application: application.name,
        topics: topics.into_iter().map(str::to_owned).collect(),
    });
    let (mut linked, unlinked): (Vec<_>, Vec<_>) =
        neighbors.partition(|neighbor| !neighbor.topics.is_empty());
    linked.extend(unlinked);
    linked
}

impl<'a> Application<'a> {
    fn of(key: &'a UsageKey) -> Self {
        if DEFAULT_ID_PREFIXES.iter().any(|prefix| key.client.starts_with(prefix)) {
            return Self { principal: &key.principal, name: String::new() };
        }

        let words: Vec<_> = key.client.split('-').filter(|word| !ROLE_WORDS.contains(word)).collect();
        Self { principal: &key.principal, name: words.join("-") }
    }

    /// Returns `false` if unrelated programs are likely to share the principal and the name.
    fn is_identified(&self) -> bool {
        if self.name.is_empty() {
            return self.principal != "User:ANONYMOUS";
        }
        self.name != OTHER_USERS && !TOOLS.contains(&self.name.as_str())
    }
}
