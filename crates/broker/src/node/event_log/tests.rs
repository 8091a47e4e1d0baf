use std::sync::Arc;

use ottla_metadata::record::MetadataRecord;
use ottla_protocol::messages::access_control_entry_record::AccessControlEntryRecord;
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::messages::remove_access_control_entry_record::RemoveAccessControlEntryRecord;
use ottla_protocol::messages::user_scram_credential_record::UserScramCredentialRecord;
use ottla_protocol::types::Uuid;

use super::burst::Line;
use super::*;
use crate::testkit::metadata::{self, ORDERS, PAYMENTS, Topic};

const LARGE: Topic = Topic { partitions: 5_000, ..ORDERS };

/// A node's image and burst, at a simulated time.
struct Log {
    image: Arc<MetadataImage>,
    burst: Burst,
    now: Monotonic,
}

impl Log {
    fn new(topic: Topic) -> Self {
        let (image, _) = metadata::replay(&MetadataImage::default(), &metadata::records(&[topic], &[]));
        Self { image, burst: Burst::default(), now: Monotonic(0) }
    }

    /// Publishes `records` as one image after `delay_ms`. Returns the lines that are logged until then.
    fn publish(&mut self, delay_ms: u64, records: &[MetadataRecord]) -> Vec<String> {
        self.now = self.now + Duration::from_millis(delay_ms);
        let mut lines = if self.burst.deadline() <= self.now { self.burst.take_lines() } else { Vec::new() };
        let (image, changes) = metadata::replay(&self.image, records);
        collect(&mut self.burst, &self.image, &image, &changes);
        self.image = image;
        if self.burst.end_image(self.now) {
            lines.extend(self.burst.take_lines());
        }
        lines.into_iter().map(show).collect()
    }

    #[track_caller]
    fn check(&mut self, records: &[MetadataRecord], expected: &[&str]) {
        assert_eq!(self.publish(2_000, records), expected);
    }
}

fn show(line: Line) -> String {
    let (kind, values) = match line {
        Line::Single(kind, it) => (kind, [Some(it.subject), it.from, it.to, it.details]),
        Line::Summary { kind, count, topics, first } => {
            (kind, [Some(count.to_string()), topics, Some(first), None])
        }
    };
    format!("{kind:?} {}", values.into_iter().flatten().collect::<Vec<_>>().join(" | "))
}

fn change(edit: impl FnOnce(&mut PartitionChangeRecord)) -> [MetadataRecord; 1] {
    let mut record = PartitionChangeRecord { topic_id: ORDERS.id.0, partition_id: 0, ..Default::default() };
    edit(&mut record);
    [MetadataRecord::PartitionChange(record)]
}

fn reassign(replicas: &[i32], adding: &[i32], removing: &[i32]) -> [MetadataRecord; 1] {
    change(|it| {
        it.replicas = Some(replicas.to_vec());
        it.adding_replicas = Some(adding.to_vec());
        it.removing_replicas = Some(removing.to_vec());
    })
}

#[test]
fn thousands_of_leader_changes_in_one_image_are_one_line() {
    let records: Vec<_> = (0..5_000).map(|index| metadata::leader(LARGE, index, 2)).collect();
    let summary = "LeaderChanged 5000 | orders (5000) | orders-0 1->2, orders-1 1->2, orders-2 1->2";
    Log::new(LARGE).check(&records, &[summary]);
}

#[test]
fn burst_across_images_is_summarized_after_its_first_image() {
    let mut log = Log::new(LARGE);
    let lines: Vec<_> =
        (0..3_000).flat_map(|index| log.publish(1, &[metadata::leader(LARGE, index, 2)])).collect();
    assert_eq!(lines, ["LeaderChanged orders-0 | 1 | 2"]);
    log.check(&[], &["LeaderChanged 2999 | orders (2999) | orders-1 1->2, orders-2 1->2, orders-3 1->2"]);
    assert_eq!(log.burst.deadline(), Monotonic::NEVER);
}

#[test]
fn endless_burst_is_logged_every_five_seconds() {
    let mut log = Log::new(LARGE);
    let lines = (0..210).flat_map(|index| log.publish(100, &[metadata::leader(LARGE, index, 2)]));
    assert_eq!(lines.filter(|line| line.starts_with("LeaderChanged 50 |")).count(), 4);
}

#[test]
fn partition_changes_are_classified() {
    let mut log = Log::new(ORDERS);
    log.check(&reassign(&[2, 1], &[2], &[1]), &["ReassignmentStarted orders-0 | [1] | [2]"]);
    log.check(&reassign(&[1], &[], &[]), &["ReassignmentCanceled orders-0 | [1] | [1]"]);
    log.check(&reassign(&[1, 2], &[2], &[]), &["ReassignmentStarted orders-0 | [1] | [1,2]"]);
    log.check(&change(|it| it.isr = Some(vec![1, 2])), &["IsrExpanded orders-0 | [1] | [1,2]"]);
    log.check(&reassign(&[1, 2], &[], &[]), &["ReassignmentCompleted orders-0 | [1] | [1,2]"]);
    log.check(
        &change(|it| {
            it.leader = 2;
            it.isr = Some(vec![2]);
        }),
        &["LeaderChanged orders-0 | 1 | 2", "IsrShrank orders-0 | [1,2] | [2]"],
    );
    log.check(&change(|it| it.leader = -1), &["Offline orders-0 | 2"]);
    log.check(
        &change(|it| {
            it.leader = 1;
            it.leader_recovery_state = 1;
        }),
        &["Online orders-0 | 1", "UncleanElection orders-0 | 1"],
    );
}

#[test]
fn topic_is_created_and_deleted_with_its_configs() {
    let mut log = Log::new(ORDERS);
    let id = PAYMENTS.id;
    let mut records = metadata::create(PAYMENTS);
    records.push(metadata::topic_config("payments", "retention.ms", Some("5")));
    let created =
        format!("TopicCreated payments | partitions=1, replication.factor=1, id={id}, retention.ms=5");
    log.check(&records, &[&created]);
    log.check(&[metadata::delete(PAYMENTS)], &[&format!("TopicDeleted payments | id={id}")]);
}

#[test]
fn changes_of_settings_omit_secrets() {
    let mut log = Log::new(ORDERS);
    let keys = ["listener.name.a.ssl.key.password", "log.retention.ms", "ssl.key.password"];
    log.check(
        &keys.map(|key| metadata::broker_config(key, Some("5"))),
        &["ConfigChanged broker <default> | listener.name.a.ssl.key.password=[hidden], log.retention.ms=5, \
           ssl.key.password=[hidden]"],
    );
    log.check(
        &[metadata::broker_config(keys[1], None)],
        &["ConfigChanged broker <default> | log.retention.ms deleted"],
    );
    log.check(
        &[metadata::quota(&[("user", Some("bob"))], "producer_byte_rate", 10.0)],
        &["QuotaChanged user bob | producer_byte_rate=10"],
    );
    let credential = UserScramCredentialRecord { name: "bob".into(), mechanism: 2, ..Default::default() };
    log.check(&[credential.into()], &["CredentialSet bob | SCRAM-SHA-512"]);
}

#[test]
fn one_deleted_acl_among_thousands_is_found() {
    let mut log = Log::new(ORDERS);
    let acl = |number: u128| AccessControlEntryRecord {
        id: Uuid::from_u128(number),
        resource_type: 2,
        resource_name: format!("t{number}"),
        pattern_type: 3,
        principal: "User:bob".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    };
    let lines = log.publish(2_000, &(1..=2_000).map(|number| acl(number).into()).collect::<Vec<_>>());
    assert!(matches!(&lines[..], [line] if line.starts_with("AclCreated 2000 |")), "{lines:?}");
    log.check(
        &[RemoveAccessControlEntryRecord { id: Uuid::from_u128(777) }.into()],
        &["AclDeleted ALLOW User:bob from * READ on Topic:LITERAL:t777"],
    );
}
