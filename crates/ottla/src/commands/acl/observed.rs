//! The rights that each principal has needed, according to the brokers' usage rows.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::{Admin, ConfigResource};
use ottla_metadata::authorizer::AclOperation::{self, Create, Delete, Read, Write};
use ottla_metadata::authorizer::ResourceType::{Group, Topic};
use ottla_metadata::config::flows::{FLOW_USER, FlowUser};
use ottla_metadata::config::tables::{self, TableMode};
use ottla_reports::report::{NODE_PRINCIPAL, NeededRight, OTHER_USERS, UsageRow, UsageSubject};

/// The suffixes of the internal topics of Kafka Streams, with the operations that an application needs sooner
/// or later. It reads a changelog only after it has lost its state, and purges a repartition topic rarely.
const STREAMS_TOPICS: [(&str, &[AclOperation]); 2] =
    [("-changelog", &[Read, Write]), ("-repartition", &[Read, Write, Delete])];
/// Maximum number of topics in one DescribeConfigs request.
const DESCRIBED_TOPICS_MAX: usize = 1000;
/// The rights of the user of a flow from one topic to another.
const SOURCE_AND_TARGET: &str = "its READ on the source and its WRITE on the target";

/// The rights of one principal.
pub(super) type Rights<'a> = BTreeSet<NeededRight<'a>>;

/// The observations of one period.
#[derive(Default)]
pub(super) struct Observed<'a> {
    /// The rights by principal.
    pub rights: BTreeMap<&'a str, Rights<'a>>,
    /// The part of `rights` that was not observed, but that Kafka Streams needs sooner or later.
    pub inferred: BTreeMap<&'a str, Rights<'a>>,
    /// The principals that may need more rights, each with the reason. [`OTHER_USERS`] stands for all.
    pub incomplete: BTreeMap<String, String>,
}

impl<'a> Observed<'a> {
    /// Collects the rights of the rows that were last used at the Unix time `since_ms` or later.
    pub fn new(rows: &'a [UsageRow], since_ms: i64) -> Self {
        let mut observed = Self::default();
        for row in rows.iter().filter(|row| row.last_seen_ms >= since_ms) {
            let principal = row.key.principal.as_str();
            if row.key.subject == UsageSubject::Overflow {
                let reason = "some requests were not counted; raise ottla.usage.rows.max";
                observed.incomplete.insert(principal.to_owned(), reason.to_owned());
            } else if let Some(right) = row.key.subject.needed_right()
                && ![NODE_PRINCIPAL, OTHER_USERS].contains(&principal)
            {
                observed.rights.entry(principal).or_default().insert(right);
            }
        }

        for (&principal, rights) in &mut observed.rights {
            let inferred = missing_streams_rights(rights);
            rights.extend(inferred.iter().copied());
            observed.inferred.insert(principal, inferred);
        }
        observed
    }

    /// Marks as incomplete the users with whose rights the nodes copy records, because that needs no request.
    pub async fn add_flow_users(&mut self, admin: &Admin) -> anyhow::Result<()> {
        let topics = admin.list_topics().await?;
        let names: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
        for chunk in names.chunks(DESCRIBED_TOPICS_MAX) {
            let modes = admin.describe_topic_config(chunk, tables::MODE).await?;

            for (topic, user) in admin.describe_topic_config(chunk, FLOW_USER).await? {
                let mode = modes.get(&topic).map_or(TableMode::Off, |mode| TableMode::from_name(mode));
                let reason = if mode == TableMode::Off {
                    format!("the releases of the delay topic {topic} use {SOURCE_AND_TARGET}")
                } else {
                    format!("the table of the topic {topic} uses its READ on that topic and on its schemas")
                };
                self.add_flow_user(&user, reason);
            }
        }

        for group in
            admin.list_groups().await?.iter().filter(|group| group.group_type.eq_ignore_ascii_case("share"))
        {
            let configs = admin.describe_configs(&ConfigResource::Group(group.id.clone())).await?;
            let config = configs.into_iter().find(|config| config.name == FLOW_USER);
            if let Some(user) = config.and_then(|config| config.value) {
                self.add_flow_user(
                    &user,
                    format!("the dead letters of the group {} use {SOURCE_AND_TARGET}", group.id),
                );
            }
        }
        Ok(())
    }

    fn add_flow_user(&mut self, config_value: &str, reason: String) {
        if let Some(user) = FlowUser::parse(config_value) {
            self.incomplete.entry(format!("User:{}", user.name)).or_insert(reason);
        }
    }

    /// Returns a sentence for each incomplete principal, or only those that concern `selected`.
    pub fn warnings(&self, selected: Option<&str>) -> Vec<String> {
        let mut warnings = Vec::new();
        for (principal, reason) in &self.incomplete {
            if principal == OTHER_USERS {
                warnings.push(format!("any user may need more rights than were observed: {reason}"));
            } else if selected.is_none_or(|selected| selected == principal) {
                warnings.push(format!("{principal} may need more rights than were observed: {reason}"));
            }
        }
        warnings
    }
}

/// Returns the rights on internal topics that a Kafka Streams application will need, but that `rights` lack.
/// A topic counts as internal if the principal has created or written it, its name has one of the suffixes of
/// [`STREAMS_TOPICS`], and it starts with the name of a group that the principal reads, followed by a hyphen.
/// For example, WRITE on `app-store-changelog` and READ on the group `app` add READ on that topic.
fn missing_streams_rights<'a>(rights: &Rights<'a>) -> Rights<'a> {
    let mut added = Rights::new();
    for right in rights {
        if right.resource_type != Topic || !matches!(right.operation, Create | Write) {
            continue;
        }
        let Some((_, operations)) = STREAMS_TOPICS.iter().find(|(suffix, _)| right.name.ends_with(suffix))
        else {
            continue;
        };

        let mut groups = right.name.match_indices('-').map(|(end, _)| &right.name[..end]);
        if groups.any(|name| rights.contains(&NeededRight { resource_type: Group, name, operation: Read })) {
            added.extend(operations.iter().map(|&operation| NeededRight { operation, ..*right }));
        }
    }

    added.retain(|right| !rights.contains(right));
    added
}

/// Returns the rows for uses such as `alice READ Topic orders`, all at the time 0.
#[cfg(test)]
pub(super) fn test_rows(uses: &[&str]) -> Vec<UsageRow> {
    let to_row = |text: &&str| {
        let words: Vec<&str> = text.split(' ').collect();
        let subject = match words[1..] {
            [operation, kind, name] => UsageSubject::Operation {
                resource_type: kind.parse::<ottla_client::ResourceType>().unwrap().0,
                name: name.to_owned(),
                operation: operation.parse::<ottla_client::AclOperation>().unwrap().0,
            },
            _ => UsageSubject::Overflow,
        };
        let principal = format!("User:{}", words[0]);
        let key = ottla_reports::report::UsageKey { subject, principal, client: String::new() };
        UsageRow {
            key,
            first_seen_ms: 0,
            last_seen_ms: 0,
            address: None,
            software: None,
            days: BTreeMap::new(),
        }
    };
    uses.iter().map(to_row).collect()
}
