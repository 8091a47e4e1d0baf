//! The neighbors and the totals that follow from some rows.

use super::totals::Sums;
use super::*;
use crate::report::{USAGE_DAY_MS, UsageBytes, UsageKey};

/// Parses lines of the form `USER CLIENT-ID writes|reads TOPIC [BYTES ON DAY 0] [BYTES ON DAY 1]`.
fn rows(text: &str) -> Vec<UsageRow> {
    let parse = |line: &str| {
        let words: Vec<_> = line.split_whitespace().collect();
        let role = if words[2] == "writes" { UsageRole::Writer } else { UsageRole::Reader };
        let subject = UsageSubject::Traffic { topic: words[3].to_owned(), topic_id: String::new(), role };
        let bytes = words[4..].iter().map(|word| UsageBytes { total: word.parse().unwrap(), cross_zone: 0 });
        UsageRow {
            key: UsageKey {
                subject,
                principal: format!("User:{}", words[0]),
                client: client_pattern(words[1]),
            },
            first_seen_ms: 0,
            last_seen_ms: USAGE_DAY_MS,
            address: None,
            software: None,
            days: (0..).zip(bytes).collect_map(),
        }
    };
    text.lines().map(parse).collect()
}

/// Returns `true` if a reader of `a` and a writer of `b`, each a user and a client id, link the two topics.
fn is_linked(reader: &str, writer: &str) -> bool {
    let rows = rows(&format!("{reader} reads a\n{writer} writes b"));
    let traffic: Vec<_> = rows.iter().filter_map(Traffic::of).collect();

    let is_downstream = neighbors::find(&traffic, "a", UsageRole::Reader)[0].topics == ["b"];
    let is_upstream = neighbors::find(&traffic, "b", UsageRole::Writer)[0].topics == ["a"];
    assert_eq!(is_downstream, is_upstream);
    is_downstream
}

#[test]
fn clients_of_one_application_link_topics() {
    let thread = "ANONYMOUS counts-5f0c1a52-7d1e-4b8a-9c33-0e6f2a7b91d4-StreamThread-1";
    assert!(is_linked(&format!("{thread}-consumer"), &format!("{thread}-producer")));
    assert!(is_linked("ANONYMOUS billing-1", "ANONYMOUS billing-2"));
    assert!(is_linked("billing consumer-invoices-1", "billing producer-1"));
}

#[test]
fn unrelated_clients_link_no_topics() {
    assert!(!is_linked("alice billing", "mallory billing"));
    assert!(!is_linked("alice billing", "alice shipping"));
    assert!(!is_linked("ANONYMOUS rdkafka", "ANONYMOUS rdkafka"));
    assert!(!is_linked("admin console-consumer", "admin console-producer"));
    assert!(!is_linked("alice (other)", "alice (other)"));
}

#[test]
fn stored_bytes_are_divided_by_the_whole_history_and_traffic_counts_only_in_the_period() {
    let rows = rows(
        "alice a writes orders 15 5
         bob   b writes orders 0 10
         bob   b reads  orders 7 30
         bob   b writes old    0 0",
    );
    let traffic: Vec<_> = rows.iter().filter_map(Traffic::of).collect();
    let sizes = BTreeMap::from([("orders".to_owned(), 100), ("old".to_owned(), 9)]);
    let totals = |grouping| {
        let mut sums = Sums::new(grouping);
        traffic.iter().for_each(|user| sums.add_traffic(user, USAGE_DAY_MS));
        sums.add_sizes(&sizes, &traffic);
        let text =
            |sum: Total| format!("{} {} {} {}", sum.name, sum.bytes_in, sum.bytes_out, sum.stored_bytes);
        sums.into_sorted().into_iter().map(text).collect::<Vec<_>>()
    };

    assert_eq!(totals(Grouping::Principal), ["User:bob 10 30 34", "User:alice 5 0 66", "(unknown) 0 0 9"]);
    assert_eq!(totals(Grouping::Topic), ["orders 15 30 100", "old 0 0 9"]);
}
