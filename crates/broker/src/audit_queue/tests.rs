use ottla_metadata::audit::{Change, Value};
use ottla_metadata::config::{ConfigLayers, StaticConfig};
use ottla_protocol::time::Timestamp;

use super::series::{INTERVAL, LINGER};
use super::*;

const START: Monotonic = Monotonic(1_000_000_000);

fn at(seconds: u64) -> Monotonic {
    START + Duration::from_secs(seconds)
}

fn configure(queue: &AuditQueue, settings: &[(&str, &str)]) {
    let node = [
        ("node.id", "1"),
        ("process.roles", "broker,controller"),
        ("controller.listener.names", "C"),
        ("listeners", "PLAINTEXT://localhost:9092,C://localhost:9093"),
        ("controller.quorum.voters", "1@localhost:9093"),
    ];
    let layers = ConfigLayers::of_static(Arc::new(StaticConfig::from_iter([&node, settings].concat())));
    queue.configure(&BrokerConfig::resolve(&layers).unwrap());
}

fn enabled_queue() -> AuditQueue {
    let queue = AuditQueue::new(100_000);
    configure(&queue, &[("ottla.audit.enable", "true")]);
    queue
}

fn event(user: &str, action: Action, group: &str) -> Event {
    let author = Author { principal: format!("User:{user}"), address: None, client_id: Some("app".into()) };
    Event::new(7, author, action, Resource::Group(group.to_owned()))
}

fn denial(user: &str, group: &str) -> Event {
    Event { outcome: Outcome::Denied, ..event(user, Action::Authorize, group) }
}

/// Returns a reset with the partition, the previous offset and the new offset of each change.
fn reset(user: &str, group: &str, offsets: &[(i32, u64, u64)]) -> Event {
    let change = |&(index, before, after): &(i32, u64, u64)| {
        Change::of_partition("orders", index, Value::of(before), Value::of(after))
    };
    Event { changes: offsets.iter().map(change).collect(), ..event(user, Action::OffsetsReset, group) }
}

fn record(queue: &AuditQueue, event: &Event, now: Monotonic) {
    let user = event.author.principal.strip_prefix("User:").unwrap();
    queue.record(event.clone(), &Tenant::User(user.into()), now);
}

fn write_all(queue: &AuditQueue, now: Monotonic) -> Vec<Event> {
    let events = queue.peek(usize::MAX, now);
    events.iter().for_each(|_| queue.remove());
    events
}

#[test]
fn events_stay_queued_in_their_order_until_they_are_removed() {
    let queue = enabled_queue();
    let events =
        [reset("bob", "z", &[(0, 5, 0)]), event("bob", Action::GroupDelete, "z"), denial("bob", "a")];
    events.iter().for_each(|event| record(&queue, event, START));

    assert_eq!(queue.peek(9, START + LINGER), events);
    queue.remove();
    assert_eq!(queue.peek(1, START + LINGER), events[1..2]);
    assert!(queue.has_unwritten());

    write_all(&queue, START + LINGER);
    assert!(!queue.has_unwritten());
    assert_eq!(queue.counters(), AuditCounters { written: 3, dropped: 0 });
}

#[test]
fn parts_of_one_request_become_one_event() {
    let queue = enabled_queue();
    record(&queue, &reset("bob", "g", &[(0, 5, 0)]), START);
    record(&queue, &reset("bob", "g", &[(1, 6, 0)]), START + LINGER / 2);
    assert_eq!(write_all(&queue, at(1)), [reset("bob", "g", &[(0, 5, 0), (1, 6, 0)])]);
}

#[test]
fn repeated_resets_are_merged_with_their_first_previous_offsets() {
    let queue = enabled_queue();
    let step = |second| reset("bob", "g", &[(0, second, second + 1)]);
    (0..50).for_each(|second| record(&queue, &step(second), at(second)));
    assert_eq!(write_all(&queue, at(60)), [step(0), step(1), step(2)]);

    let merged = Event { count: 47, ..reset("bob", "g", &[(0, 3, 50)]) };
    assert_eq!(write_all(&queue, at(63)), [merged]);

    // The series continues, so the next reset waits for the end of its minute.
    record(&queue, &step(70), at(70));
    assert_eq!(write_all(&queue, at(120)), []);
    assert_eq!(write_all(&queue, at(123)), [step(70)]);

    // After an idle minute, a new series begins.
    record(&queue, &step(190), at(190));
    assert_eq!(write_all(&queue, at(191)), [step(190)]);
}

#[test]
fn resets_of_different_principals_are_not_merged() {
    let queue = enabled_queue();
    let events = [reset("bob", "g", &[(0, 5, 0)]), reset("alice", "g", &[(0, 0, 9)])];
    events.iter().for_each(|event| record(&queue, event, START));
    assert_eq!(write_all(&queue, at(1)), events);
}

#[test]
fn merged_event_of_several_clients_has_no_client_id() {
    let queue = enabled_queue();
    let mut other = denial("bob", "g");
    other.author.client_id = Some("other".into());
    record(&queue, &denial("bob", "g"), START);
    record(&queue, &other, START);

    other.author.client_id = None;
    assert_eq!(write_all(&queue, at(1)), [Event { count: 2, ..other }]);
}

#[test]
fn equal_denials_become_one_event_for_each_minute() {
    let queue = enabled_queue();
    (0..60).for_each(|second| record(&queue, &denial("bob", "g"), at(second)));
    assert_eq!(write_all(&queue, at(61)), [denial("bob", "g"), Event { count: 59, ..denial("bob", "g") }]);
}

#[test]
fn flood_of_denials_drops_only_its_own_denials_and_is_counted() {
    let queue = enabled_queue();
    (0..10_000).for_each(|index| record(&queue, &denial("mallory", &index.to_string()), START));
    let others = [denial("bob", "g"), reset("mallory", "g", &[(0, 5, 0)])];
    others.iter().for_each(|event| record(&queue, event, START));

    let mut events = write_all(&queue, at(1));
    let gap = events.pop().unwrap();
    assert_eq!(events.split_off(events.len() - 2), others);
    assert!((50..200).contains(&events.len()), "{}", events.len());

    let dropped = 10_000 - events.len() as u64;
    let cause = format!(
        "the audit queue of node 1 has dropped 0 changes and {dropped} denials or logins; the last one was of \
         User:mallory"
    );
    assert_eq!(gap, Event::gap(7, dropped, cause));
    assert_eq!(queue.counters().dropped, dropped);
}

#[test]
fn super_user_cannot_exceed_the_denials_of_a_tenant() {
    let queue = enabled_queue();
    let tenant = Tenant::SuperUser("admin".into());
    (0..1000).for_each(|index| queue.record(denial("admin", &index.to_string()), &tenant, START));
    assert!(write_all(&queue, at(1)).len() < 200);
}

#[test]
fn flood_of_changes_leaves_space_for_another_tenant() {
    let queue = enabled_queue();
    (0..10_000).for_each(|index| record(&queue, &reset("mallory", &index.to_string(), &[(0, 1, 0)]), START));
    record(&queue, &reset("bob", "g", &[(0, 5, 0)]), START);

    let (budget, limit) = queue.change_budget();
    assert!(budget.used() <= limit + limit / 4);
    assert!(write_all(&queue, at(1)).contains(&reset("bob", "g", &[(0, 5, 0)])));

    write_all(&queue, at(1) + INTERVAL);
    assert_eq!(budget.used(), 0);
}

#[test]
fn unavailable_topic_accumulates_neither_repetitions_nor_gap_events() {
    let queue = enabled_queue();
    for minute in 0..5000 {
        record(&queue, &denial("mallory", "g"), at(60 * minute));
        let _ = queue.peek(1, at(60 * minute + 1));
    }

    let events = queue.peek(usize::MAX, at(60 * 5000));
    assert!(events.len() < 400, "{}", events.len());
    assert_eq!(events.iter().filter(|event| event.action == Action::Gap).count(), 1);
}

#[test]
fn turning_the_topic_off_keeps_earlier_events_and_queues_no_later_ones() {
    let queue = enabled_queue();
    record(&queue, &reset("bob", "before", &[(0, 5, 0)]), START);
    configure(&queue, &[("ottla.audit.enable", "false")]);
    record(&queue, &reset("bob", "after", &[(0, 5, 0)]), START);
    record(&queue, &denial("bob", "after"), START);

    assert_eq!(write_all(&queue, at(1)), [reset("bob", "before", &[(0, 5, 0)])]);
    assert!(!queue.has_unwritten());
}

#[test]
fn flush_releases_deferred_events() {
    let queue = enabled_queue();
    record(&queue, &denial("bob", "g"), START);
    record(&queue, &denial("bob", "g"), at(1));
    assert_eq!(write_all(&queue, at(2)).len(), 1);
    assert!(queue.has_unwritten());

    queue.flush();
    assert_eq!(write_all(&queue, at(2)).len(), 1);
    assert!(!queue.has_unwritten());
}

#[test]
fn config_selects_the_kinds_of_logins() {
    let principals = |kinds| {
        let queue = AuditQueue::default();
        configure(&queue, &[("ottla.audit.enable", "true"), ("ottla.audit.events", kinds)]);
        for failure in [None, Some("wrong password")] {
            let address = [10, 0, 0, 7].into();
            let attempt =
                AuditedLogin { user: Some("bob"), address, client_id: None, listener: "L", failure };
            queue.record_login(attempt, Now { wall: Timestamp(7), mono: START });
        }
        write_all(&queue, at(1)).into_iter().map(|event| event.author.principal).collect::<Vec<_>>()
    };

    assert_eq!(principals("logins"), ["User:bob"]);
    assert_eq!(principals("failed-logins"), ["User:ANONYMOUS"]);
    assert_eq!(principals("denials"), [""; 0]);
}
