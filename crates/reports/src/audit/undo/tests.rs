//! Scenarios of the undo planner.

use ottla_client::ConfigSynonym;
use ottla_metadata::audit::{Action, Author, Outcome, Resource};
use ottla_metadata::image::StandardAcl;
use ottla_protocol::types::{BrokerId, Uuid};

use super::OnConflict::{Overwrite, Refuse};
use super::*;

fn id(number: u128) -> Uuid {
    Uuid::from_u128(number)
}

/// Parses a value: `-` is absent, and `?` is hidden.
fn value(text: &str) -> Value {
    match text {
        "-" => Value::Absent,
        "?" => Value::Hidden,
        _ => Value::of(text),
    }
}

/// Returns an event with changes of the form (key, before, after). All of its topics have the id 1.
fn event(action: Action, resource: Resource, changes: &[(&str, &str, &str)]) -> Event {
    let change = |&(key, before, after): &(&str, &str, &str)| Change {
        topic_id: Some(id(1)),
        ..Change::new(key, value(before), value(after))
    };
    let event = Event::new(0, Author::service("test"), action, resource);
    Event { changes: changes.iter().map(change).collect(), ..event }
}

fn topic_event(changes: &[(&str, &str, &str)]) -> Event {
    event(Action::TopicAlter, Resource::Topic { name: "orders".to_owned(), id: Some(id(1)) }, changes)
}

fn group_event(action: Action, changes: &[(&str, &str, &str)]) -> Event {
    event(action, Resource::Group("billing".to_owned()), changes)
}

/// Returns a state in which the topic `orders` has the id 1, and `invoices` the id 2.
fn current(values: &[(&str, &str)]) -> Current {
    Current {
        values: values.iter().map(|(key, text)| ((*key).to_owned(), value(text))).collect(),
        topic_ids: [("orders".to_owned(), id(1)), ("invoices".to_owned(), id(2))].into(),
    }
}

/// Returns the lines of the plan, or the message of the refusal.
fn plan(event: &Event, current: &Current, on_conflict: OnConflict) -> String {
    match Plan::new(event, current, on_conflict) {
        Ok(plan) => plan.lines().join("; "),
        Err(refusal) => format!("refused: {refusal}"),
    }
}

#[test]
fn undo_restores_changed_set_and_deleted_values_and_no_others() {
    let event = topic_event(&[("a", "1", "2"), ("b", "-", "3"), ("c", "4", "-")]);
    let now = current(&[("a", "2"), ("b", "3"), ("other", "5")]);

    assert_eq!(plan(&event, &now, Refuse), "a: 2 -> 1; b: 3 -> (none); c: (none) -> 4");
    assert_eq!(
        config_changes(&Plan::new(&event, &now, Refuse).unwrap()),
        [ConfigChange::set("a", "1"), ConfigChange::delete("b"), ConfigChange::set("c", "4")]
    );
}

#[test]
fn protection_is_removed_only_after_it_was_lifted() {
    let key = "ottla.delete.protection";
    let event = topic_event(&[(key, "-", "true")]);

    assert!(plan(&event, &current(&[(key, "true")]), Refuse).starts_with("refused: the topic is protected"));
    assert_eq!(plan(&event, &current(&[(key, "false")]), Overwrite), format!("{key}: false -> (none)"));
}

#[test]
fn later_change_is_overwritten_only_on_request() {
    let event = topic_event(&[("a", "1", "2"), ("b", "-", "3")]);
    let now = current(&[("a", "9"), ("b", "3")]);

    assert_eq!(plan(&event, &now, Refuse), "refused: the resource has changed since: a is 9 instead of 2");
    assert_eq!(plan(&event, &now, Overwrite), "a: 9 -> 1; b: 3 -> (none)");
    assert!(
        plan(&event, &current(&[("a", "2"), ("b", "?")]), Refuse).ends_with("b is (hidden) instead of 3")
    );
}

#[test]
fn values_that_are_already_restored_are_skipped() {
    let event = topic_event(&[("a", "1", "2"), ("b", "-", "3")]);

    assert_eq!(plan(&event, &current(&[("a", "2")]), Refuse), "a: 2 -> 1");
    assert_eq!(Plan::new(&event, &current(&[("a", "1")]), Overwrite), Err(Refusal::AlreadyUndone));
}

#[test]
fn failed_request_is_undone_if_it_has_taken_effect() {
    let reset = group_event(Action::OffsetsReset, &[("orders-0", "7", "0")]);
    let event = Event { outcome: Outcome::Failure, ..reset };

    assert_eq!(plan(&event, &current(&[("orders-0", "0")]), Refuse), "orders-0: 0 -> 7");
    assert_eq!(Plan::new(&event, &current(&[("orders-0", "7")]), Refuse), Err(Refusal::AlreadyUndone));
}

#[test]
fn other_spelling_of_a_value_is_no_conflict() {
    let is_conflict = |recorded, described| {
        Plan::new(&topic_event(&[("a", "-", recorded)]), &current(&[("a", described)]), Refuse).is_err()
    };

    for (recorded, described) in [("compact, delete", "compact,delete"), ("TRUE", "true"), (".50", "0.5")] {
        assert!(!is_conflict(recorded, described), "{recorded}");
    }
    for (recorded, described) in [("9223372036854775807", "9223372036854775806"), ("a,b", "a"), ("A", "a")] {
        assert!(is_conflict(recorded, described), "{recorded}");
    }
}

#[test]
fn deleted_or_recreated_topic_is_never_changed() {
    let event = topic_event(&[("a", "1", "2")]);
    let mut now = current(&[("a", "2")]);
    let refusal = Err(Refusal::TopicDeleted("orders".to_owned()));

    now.topic_ids.insert("orders".to_owned(), id(3));
    assert_eq!(Plan::new(&event, &now, Overwrite), refusal);

    now.topic_ids.clear();
    assert_eq!(Plan::new(&event, &now, Overwrite), refusal);
}

#[test]
fn offsets_in_a_recreated_topic_are_omitted_only_on_request() {
    let offsets = [("invoices-0", "5", "-"), ("invoices-1", "6", "-"), ("orders-0", "7", "-")];
    let event = group_event(Action::GroupDelete, &offsets);

    assert_eq!(
        plan(&event, &current(&[]), Refuse),
        "refused: the resource has changed since: topic invoices was deleted, so its offsets are not restored"
    );
    assert_eq!(plan(&event, &current(&[]), Overwrite), "orders-0: (none) -> 7");
}

#[test]
fn acl_is_deleted_or_created_again() {
    let acl = StandardAcl {
        resource_type: 2,
        resource_name: "orders".to_owned(),
        pattern_type: 3,
        principal: "User:bob".to_owned(),
        host: "*".to_owned(),
        operation: 3,
        permission_type: 3,
    };
    let creation = event(Action::AclCreate, Resource::Acl(acl.clone()), &[]);
    let deletion = event(Action::AclDelete, Resource::Acl(acl), &[]);
    let present = current(&[(ACL_KEY, ACL_EXISTS)]);

    assert_eq!(plan(&creation, &present, Refuse), "delete the ACL");
    assert_eq!(plan(&deletion, &current(&[]), Refuse), "create the ACL");
    assert_eq!(Plan::new(&creation, &current(&[]), Refuse), Err(Refusal::AlreadyUndone));
    assert_eq!(Plan::new(&deletion, &present, Refuse), Err(Refusal::AlreadyUndone));
}

#[test]
fn incomplete_or_denied_event_has_no_target() {
    let complete = topic_event(&[("a", "1", "2")]);
    let hidden = Err(Refusal::Hidden("a".to_owned()));

    assert_eq!(Target::of(&Event { is_truncated: true, ..complete.clone() }), Err(Refusal::Truncated));
    assert_eq!(Target::of(&topic_event(&[("a", "?", "-")])), hidden);
    assert_eq!(Target::of(&topic_event(&[("a", "-", "?")])), hidden);
    assert_eq!(
        Target::of(&Event { resource: Resource::Cluster, ..complete.clone() }),
        Err(Refusal::Malformed)
    );

    for event in [
        Event { outcome: Outcome::Denied, ..complete.clone() },
        Event { action: Action::RecordsDelete, ..complete },
        group_event(Action::GroupDelete, &[]),
        group_event(Action::ShareOffsetsReset, &[("orders-0", "-", "3")]),
    ] {
        assert!(matches!(Target::of(&event), Err(Refusal::NoInverse(_))), "{event:?}");
    }
}

#[test]
fn inherited_config_counts_as_absent() {
    let own = |synonym_name: &str, source| {
        let value = Some("5".to_owned());
        let entry = ConfigEntry {
            name: "log.roll.ms".to_owned(),
            value: value.clone(),
            source,
            is_read_only: false,
            is_sensitive: false,
            documentation: None,
            synonyms: vec![ConfigSynonym { name: synonym_name.to_owned(), value, source }],
        };
        own_value(&ConfigResource::Broker(BrokerId(1)), &entry)
    };

    assert_eq!(own("log.roll.ms", ConfigSource::DynamicBroker), Value::of(5));
    assert_eq!(own("log.roll.ms", ConfigSource::DynamicBrokerDefault), Value::Absent);
    assert_eq!(own("log.roll.hours", ConfigSource::DynamicBroker), Value::Absent);
}
