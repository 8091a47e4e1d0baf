//! The counting of each topic's writers and readers, without an authorizer.

use ottla_broker::budget::{BrokerBudgets, ProcessMemory};
use ottla_broker::security::Principal;
use ottla_broker::testkit::metadata::ORDERS;
use ottla_broker::testkit::requests::{batch, fetch, fetch_from, list_offsets, produce, produce_to};
use ottla_broker::testkit::{BrokerHost, Options};
use ottla_protocol::messages::fetch_request::FetchRequest;

use crate::data_plane::setup;

/// Returns one line for each count since the previous call.
fn collect(host: &BrokerHost) -> Vec<String> {
    let mut lines = Vec::new();
    host.options.budgets.usage.collect(&mut |sender, counts| {
        let sender = format!("{} {}", sender.principal, sender.client);
        for (topic, transfer) in counts.traffic() {
            lines.push(format!("{sender} {:?} {topic} {}", transfer.direction, transfer.size));
        }
        for ((_, operation), names) in &counts.operations {
            lines.extend(names.iter().map(|name| format!("{sender} {operation:?} {name}")));
        }
    });
    lines
}

#[test]
fn usage_equals_topic_counters_and_outlives_its_connection() {
    let mut host = setup::broker();
    let records = batch(host.now, &["a"]);
    host.send_as("shop-1", 9, &produce_to(ORDERS, 0, 1, records.clone())).response();
    host.send_as("shop-2", 13, &produce_to(ORDERS, 1, 0, records.clone()));
    host.send_as("broken", 9, &produce(1, records.slice(..records.len() - 1))).response();
    host.send_as("billing", 16, &fetch_from(ORDERS, &[(0, 0), (1, 0)], 0, 1)).response();
    host.send_as("billing", 7, &list_offsets(0, -1)).response();
    host.disconnect(host.current_connection());

    let size = 2 * records.len() as u64;
    let traffic = host.metrics().0.traffic;
    assert_eq!([traffic.bytes_in, traffic.bytes_out], [size, size]);
    assert_eq!(
        collect(&host),
        [
            format!("User:ANONYMOUS shop-* In orders {size}"),
            "User:ANONYMOUS broken In orders 0".to_owned(),
            format!("User:ANONYMOUS billing Out orders {size}"),
            "User:ANONYMOUS billing Describe orders".to_owned(),
        ]
    );
    assert!(collect(&host).is_empty());
}

#[test]
fn incremental_fetch_without_partitions_counts_as_reader() {
    let mut host = setup::broker();
    let session_id =
        host.send(16, &FetchRequest { session_epoch: 0, ..fetch(0, 0, 1) }).response().session_id;
    collect(&host);

    host.send(16, &FetchRequest { session_id, session_epoch: 1, topics: Vec::new(), ..fetch(0, 0, 1) })
        .response();

    assert_eq!(collect(&host), ["User:ANONYMOUS test Out orders 0"]);
}

#[test]
fn producer_for_a_missing_partition_counts_as_writer() {
    let mut host = setup::broker();
    host.send(9, &produce_to(ORDERS, 99, 1, batch(host.now, &["a"]))).response();

    assert_eq!(collect(&host), ["User:ANONYMOUS test In orders 0"]);
}

#[test]
fn debugging_consumer_counts_as_reader_and_repair_does_not() {
    let mut host = setup::broker();
    let mut request = FetchRequest { replica_id: -2, ..fetch(0, 0, 1) };
    host.send(12, &request).response();
    assert_eq!(collect(&host), ["User:ANONYMOUS test Out orders 0"]);

    request.topics[0].partitions[0].log_start_offset = 0;
    host.send(12, &request).response();
    assert!(collect(&host).is_empty());
}

#[test]
fn flood_of_client_ids_is_bounded_and_displaces_no_other_tenant() {
    let budgets = BrokerBudgets::new(ProcessMemory(16 << 20));
    let mut host = setup::start(Options { budgets, ..Options::default() });
    let request = produce(1, batch(host.now, &["a"]));
    for length in 1..=200 {
        host.send_as(&"x".repeat(length), 9, &request).response();
    }
    host.connect_as("PLAINTEXT", Principal::User("shop".into()));
    host.send(9, &request).response();

    // The limit of 256 KiB has room for 120 accounts.
    let size = batch(host.now, &["a"]).len();
    assert_eq!(
        collect(&host)[120..],
        [
            format!("User:shop test In orders {size}"),
            format!("User:ANONYMOUS (other) In orders {}", 80 * size)
        ]
    );
}

#[test]
fn disabled_usage_counts_nothing() {
    let broker_configs = vec![("ottla.usage.enable", "false")];
    let mut host = setup::start(Options { broker_configs, ..Options::default() });
    host.send(9, &produce(1, batch(host.now, &["a"]))).response();
    host.send(7, &list_offsets(0, -1)).response();

    assert!(collect(&host).is_empty());
}
