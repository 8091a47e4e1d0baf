//! The check that committed changes and audit events match one to one, outside reported gaps.
//!
//! It shares no code with the derivation of events. It describes each committed image as a map of values, and
//! applies the events to a copy of the first one. Each event must start from the values of that model, so
//! none is repeated or invented. The model must pass through each image, so none is missing.

use std::collections::BTreeMap;

use ottla_metadata::audit::copier::{Entry, GapCause};
use ottla_metadata::audit::{Action, ENABLE, Event, Resource};
use ottla_metadata::image::{ConfigResource, ConfigResourceType, MetadataImage};
use ottla_protocol::types::Offset;

use crate::feature_change::ELR_FEATURE;
use crate::history::History;
use crate::kernel::Kernel;
use crate::network::ADMIN_USER;

const RULE: &str = "audit events match the committed changes";
/// The keys of changes that the model does not have.
const UNMODELED_KEYS: [&str; 2] = ["replication.factor", "kraft.version"];

/// The audited values of an image, by resource and key.
type State = BTreeMap<(String, String), String>;

/// The states through which the committed metadata has passed.
#[derive(Default)]
pub struct CommittedStates {
    /// Each state, with the end offset of the first image that has it.
    states: Vec<(Offset, State)>,
    observed_end: Offset,
    was_auditing_off: bool,
}

impl CommittedStates {
    /// Records a committed image, unless a newer one is known.
    pub fn observe(&mut self, image: &MetadataImage) {
        // The first state follows the bootstrap records, which have no events.
        let end = image.provenance.last_contained_offset.next();
        if end <= self.observed_end || image.features.metadata_version.is_none() {
            return;
        }
        self.observed_end = end;
        self.was_auditing_off |= !is_auditing(image);

        let state = state_of(image);
        if self.states.last().is_none_or(|(_, last)| *last != state) {
            self.states.push((end, state));
        }
    }
}

/// Returns `false` if a dynamic config turns auditing off.
pub fn is_auditing(image: &MetadataImage) -> bool {
    let configs = image.configs.get_or_empty(&ConfigResource::cluster_default());
    configs.get(ENABLE).is_none_or(|value| &**value == "true")
}

/// Checks `entries`, the records of the partition, against the metadata below the offset `end`.
pub fn check(sim: &Kernel, entries: &[Entry], end: Offset, history: &mut History) {
    let committed = sim.committed_states.borrow();
    let events: Vec<(Offset, &Event)> =
        entries.iter().filter_map(|entry| Some((end_of(entry), entry.event.as_ref()?))).collect();

    let result = check_order(entries)
        .and_then(|()| events.iter().try_for_each(|(_, event)| check_event(sim, &committed, event)))
        .and_then(|()| replay(&committed.states, &events, end));
    match result {
        Ok(count) => history.count("audit events matched", count),
        Err(detail) => history.fail(RULE, detail),
    }

    let gap_count = events.iter().filter(|(_, event)| event.action == Action::Gap).count();
    history.count("audit gaps", gap_count as u64);
    history.count("audit checkpoints", (entries.len() - events.len()) as u64);
}

/// Returns the end offset of the first image that can contain the change of `entry`.
fn end_of(entry: &Entry) -> Offset {
    let is_inside_receipt = entry.position.event_count > 0;
    entry.position.offset.plus(is_inside_receipt.into())
}

/// Checks that no change has two events, which also holds next to a gap.
fn check_order(entries: &[Entry]) -> Result<(), String> {
    let changes =
        entries.iter().filter(|entry| entry.event.as_ref().is_some_and(|event| event.action.is_change()));
    let positions: Vec<_> =
        changes.map(|entry| (entry.position.offset, entry.position.event_count)).collect();

    match positions.windows(2).find(|pair| pair[0] >= pair[1]) {
        Some(pair) => Err(format!("the event at {:?} follows that at {:?}", pair[1], pair[0])),
        None => Ok(()),
    }
}

/// Checks that a gap has a possible cause, and that the administrator is the author of its changes.
fn check_event(sim: &Kernel, committed: &CommittedStates, event: &Event) -> Result<(), String> {
    let has_cause = |cause: GapCause| event.detail.as_deref() == Some(cause.detail());
    let admin = format!("User:{}", if sim.has_authorizer { ADMIN_USER } else { "ANONYMOUS" });

    let is_valid = match (event.action, &event.resource) {
        (Action::Gap, _) => {
            has_cause(GapCause::Trimmed)
                || (has_cause(GapCause::Unaudited) && committed.was_auditing_off)
                || (has_cause(GapCause::PositionLost) && sim.has_operator)
        }
        (_, Resource::ClientMetrics(_)) => {
            event.author.principal == admin && event.author.client_id.as_deref() == Some("audit-admin")
        }
        _ => true,
    };
    if is_valid { Ok(()) } else { Err(format!("unexpected {event:?}")) }
}

/// Applies `events` between the `states` below `end`. Returns the number of events that were compared.
///
/// A gap may stand for any change between the events around it, so the model is unknown until the first state
/// after it. Without a later event, it stays unknown.
fn replay(states: &[(Offset, State)], events: &[(Offset, &Event)], end: Offset) -> Result<u64, String> {
    let mut events = events.iter().peekable();
    let mut model: Option<State> = None;
    let mut is_in_gap = false;
    let mut count = 0;

    for (state_end, state) in states.iter().filter(|(state_end, _)| *state_end <= end) {
        // Apply the events up to this state. A gap is taken as soon as it is next, whatever its offset,
        // because the changes that it stands for may begin right after the previous event.
        while let Some((_, event)) =
            events.next_if(|(at, event)| at <= state_end || event.action == Action::Gap)
        {
            is_in_gap = event.action == Action::Gap;
            if is_in_gap {
                model = None;
            } else if let Some(model) = &mut model {
                apply(model, event)?;
                count += 1;
            }
        }

        if let Some(model) = &model
            && let Some(key) = first_difference(model, state)
        {
            return Err(format!(
                "below metadata offset {state_end}, {key:?} is {:?}, but the events lead to {:?}",
                state.get(key),
                model.get(key)
            ));
        }

        // The model continues from the state, which also has the replicas of new partitions.
        model = if is_in_gap { None } else { Some(state.clone()) };
    }
    Ok(count)
}

fn first_difference<'a>(model: &'a State, state: &'a State) -> Option<&'a (String, String)> {
    let expected = state.keys().filter(|key| !is_partition(key));
    model.keys().chain(expected).find(|key| model.get(*key) != state.get(*key))
}

/// Applies the changes of `event` to `model`. Errors: `event` does not start from the values of `model`.
fn apply(model: &mut State, event: &Event) -> Result<(), String> {
    let resource = match &event.resource {
        Resource::Topic { name, id } => format!("topic {name} {}", id.unwrap_or_default()),
        Resource::Mirror(name) => format!("group __ottla.mirror.{name}"),
        other => other.to_string(),
    };

    let changes: Vec<_> = match event.action {
        Action::AclCreate => vec![("", None, Some(""))],
        Action::AclDelete => vec![("", Some(""), None)],
        // Leaders also change without a request.
        Action::ElectLeaders => Vec::new(),
        _ => {
            let changes =
                event.changes.iter().filter(|change| !UNMODELED_KEYS.contains(&change.key.as_str()));
            changes.map(|change| (change.key.as_str(), change.before.text(), change.after.text())).collect()
        }
    };

    for (key, before, after) in changes {
        let key = (resource.clone(), key.to_owned());
        let known = match after {
            Some(after) => model.insert(key.clone(), after.to_owned()),
            None => model.remove(&key),
        };

        let is_unknown = known.is_none() && is_partition(&key);
        if known.as_deref() != before && !is_unknown {
            return Err(format!("{event:?} starts from {known:?}"));
        }
    }

    if event.action == Action::TopicDelete {
        model.retain(|key, _| key.0 != resource || !is_partition(key));
    }
    Ok(())
}

/// Returns `true` for the key of a partition's replicas. The event that creates a partition does not have
/// them, so the model takes them from the next state.
fn is_partition((resource, key): &(String, String)) -> bool {
    resource.starts_with("topic ") && key.ends_with(|last: char| last.is_ascii_digit())
}

fn state_of(image: &MetadataImage) -> State {
    let mut state = State::new();
    let mut add =
        |resource: &str, key: &str, value: String| state.insert((resource.into(), key.into()), value);

    for topic in image.topics.iter() {
        let resource = format!("topic {} {}", topic.name, topic.id.0);
        add(&resource, "partitions", topic.partitions.len().to_string());

        for (index, partition) in &topic.partitions {
            let targets = partition.replicas.iter().filter(|id| !partition.removing_replicas.contains(id));
            let targets: Vec<_> = targets.map(ToString::to_string).collect();
            add(&resource, &format!("{}-{index}", topic.name), targets.join(","));
        }
    }

    for entry in image.trash.entries() {
        let resource = format!("topic {} {}", entry.topic.name, entry.topic.id.0);
        add(&resource, "trash.expiration.ms", entry.expires_at.0.to_string());
    }

    for (resource, configs) in image.configs.iter() {
        let name = &resource.name;
        let resource = match resource.kind {
            ConfigResourceType::Topic => {
                format!(
                    "topic {name} {}",
                    image.topics.by_name(name).map(|topic| topic.id.0).unwrap_or_default()
                )
            }
            ConfigResourceType::Broker if name.is_empty() => "cluster".to_owned(),
            ConfigResourceType::Broker | ConfigResourceType::BrokerLogger => format!("node {name}"),
            ConfigResourceType::Group => format!("group {name}"),
            ConfigResourceType::ClientMetrics => format!("client-metrics {name}"),
        };
        for (key, value) in configs {
            add(&resource, key, value.to_string());
        }
    }

    for acl in image.acls.by_id().values() {
        add(&format!("acl {acl}"), "", String::new());
    }
    add("cluster", ELR_FEATURE, image.features.level(ELR_FEATURE).to_string());
    state
}
