//! Tests of the import of topics and partitions.

use ottla_metadata::image::{LeaderRecoveryState, PartitionRegistration};
use ottla_protocol::types::{DirectoryId, LeaderEpoch};

use super::*;

const TOPIC: &str = "/brokers/topics/a";
const STATE: &str = "/brokers/topics/a/partitions/0/state";

/// Returns a cluster with the topic `a`, as Kafka before 2.4 wrote it, and without partition states.
fn with_topic() -> Cluster {
    Cluster::new().with(TOPIC, r#"{"version":1,"partitions":{"0":[3,1,2]}}"#)
}

fn with_isr(isr: &[i32]) -> Cluster {
    with_topic().with(STATE, json!({"version": 1, "leader": 2, "leader_epoch": 7, "isr": isr}))
}

fn partition(import: &Import) -> PartitionRegistration {
    PartitionRegistration::clone(import.image.topics.by_name("a").unwrap().partition(0).unwrap())
}

fn ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

#[test]
fn partition_keeps_isr_and_epochs_and_has_no_leader() {
    let state = json!({"version": 1, "leader": 2, "leader_epoch": 7, "isr": [2], "leader_recovery_state": 1});
    let mut cluster = with_topic().with(STATE, state);
    cluster.tree.znodes.get_mut(STATE).unwrap().version = 12;
    let import = cluster.accepted();
    let expected = PartitionRegistration {
        replicas: ids(&[3, 1, 2]),
        directories: vec![DirectoryId::MIGRATING; 3],
        isr: ids(&[2]),
        leader: BrokerId::NONE,
        leader_recovery_state: LeaderRecoveryState::Recovering,
        leader_epoch: LeaderEpoch(7),
        partition_epoch: 12,
        ..PartitionRegistration::default()
    };
    assert_eq!(partition(&import), expected);
    assert_eq!(import.topics["a"].replicas, [ids(&[3, 1, 2])]);
    assert_eq!(import.summary.under_replicated_partition_count, 1);
    let counts = |it: &BrokerSummary| (it.replica_count, it.out_of_sync_count, it.only_in_sync_count);
    assert_eq!(
        import.summary.brokers.values().map(counts).collect::<Vec<_>>(),
        [(3, 1, 0), (1, 0, 1), (1, 1, 0)]
    );
}

#[test]
fn isr_is_complete_only_if_partition_has_no_state() {
    assert_eq!(partition(&with_topic().accepted()).isr, ids(&[3, 1, 2]));
    assert_eq!(partition(&with_isr(&[2, 9, 1, 2]).accepted()).isr, ids(&[2, 1]));
    for isr in [&[][..], &[9]] {
        assert_eq!(partition(&with_isr(isr).warned("until an unclean election: a-0")).isr, []);
    }
    with_topic().with(STATE, "").blocked("repair it");
    with_topic().with(STATE, json!({"leader": 2, "leader_epoch": 7})).blocked("missing field `isr`");
}

#[test]
fn invalid_partition_states_block() {
    for (epoch, recovery_state, reason) in
        [(-1, 0, "out of range"), (i32::MAX, 0, "out of range"), (1, 2, "unknown")]
    {
        let state =
            json!({"leader": 1, "leader_epoch": epoch, "isr": [1], "leader_recovery_state": recovery_state});
        with_topic().with(STATE, state).blocked(reason);
    }
}

#[test]
fn invalid_assignments_block() {
    for (partitions, reason) in [
        (json!({"0": [1], "2": [1]}), "partition 2 in place of 1"),
        (json!({"-1": [1], "0": [1]}), "partition -1 in place of 0"),
        (json!({}), "no partitions"),
        (json!({"0": []}), "different broker ids"),
        (json!({"0": [1, 1]}), "different broker ids"),
        (json!({"0": [-1]}), "different broker ids"),
    ] {
        Cluster::new().with(TOPIC, json!({"version": 1, "partitions": partitions})).blocked(reason);
    }
}

#[test]
fn invalid_names_and_duplicate_ids_block() {
    let topic = |id: Option<&str>| json!({"version": 3, "topic_id": id, "partitions": {"0": [1]}});
    let with = |cluster: Cluster, name: &str, id| cluster.with(&paths::topic(name), topic(id));
    let id = Some("uKwV0tzxTGmQwgFpfqBsuA");
    with(Cluster::new(), "a b", None).blocked("name is invalid");
    with(Cluster::new(), "__cluster_metadata", None).blocked("metadata log");
    with(Cluster::new(), "a", Some("AAAAAAAAAAAAAAAAAAAAAQ")).blocked("metadata log");
    with(with(Cluster::new(), "a.b", None), "a_b", None).accepted();
    with(with(Cluster::new(), "a", id), "b", id).blocked("same id as a");
}

#[test]
fn topic_id_is_kept_or_derived_from_cluster_name_and_creation() {
    let id = |fixture| Cluster::of(fixture).accepted().topics["orders"].id;
    assert!(FIXTURES[1].contains(&id(FIXTURES[1]).to_string()));
    let cluster = Cluster::new();
    let created_zxid = cluster.tree.znodes["/brokers/topics/orders"].created_zxid;
    assert_eq!(id(FIXTURES[0]), derived_topic_id(&cluster.accepted().cluster_id, "orders", created_zxid));
    // Nodes with different versions of Ottla must agree.
    let expected = derived_topic_id("c", "a", 1);
    assert_eq!(expected.to_string(), "AD143Z94Qfq7yDE1vlDNZg");
    for (cluster_id, name, created_zxid) in [("d", "a", 1), ("c", "b", 1), ("c", "a", 2), ("ca", "", 1)] {
        assert_ne!(derived_topic_id(cluster_id, name, created_zxid), expected);
    }
}

/// KAFKA-16120.
#[test]
fn reassignment_in_progress_blocks() {
    for key in ["adding_replicas", "removing_replicas"] {
        let topic = |ids: &[i32]| json!({"version": 2, "partitions": {"0": [1, 2]}, key: {"0": ids}});
        Cluster::new().with(TOPIC, topic(&[2])).blocked("reassignment of partition 0 is in progress");
        Cluster::new().with(TOPIC, topic(&[])).accepted();
    }
    let request = json!({"version": 1, "partitions": [{"topic": "orders", "partition": 1, "replicas": [2]}]});
    Cluster::new().with(paths::REASSIGN_PARTITIONS, &request).blocked("reassignment of orders-1");
    Cluster::new().with(paths::PREFERRED_REPLICA_ELECTION, request).accepted();
}

/// KAFKA-15605.
#[test]
fn pending_deletion_omits_topic_and_configs_unless_deletion_is_disabled() {
    let cluster =
        Cluster::new().with(&paths::delete_topic("orders"), "").with(&paths::delete_topic("gone"), "");
    let import = cluster.warned("are not imported");
    assert!(import.image.topics.is_empty() && import.topics["orders"].is_deleted);
    assert_eq!((import.summary.topic_config_count, import.summary.deleted_topic_count), (0, 1));
    let import = cluster.with_setting("delete.topic.enable", "false").warned("is false: orders");
    assert_eq!(import.image, Cluster::new().accepted().image);
}

/// Quadratic work would take hours.
#[test]
fn many_partitions_are_imported() {
    let mut cluster = Cluster::new();
    let state = json!({"version": 1, "leader": 1, "leader_epoch": 7, "isr": [1, 2]}).to_string();
    let sizes = std::iter::repeat_n(10, 10_000).chain([100_000]);
    for (name, count) in sizes.enumerate().map(|(index, count)| (format!("topic-{index}"), count)) {
        let partitions = (0..count).map(|index| (index, vec![1, 2, 3])).collect();
        let topic =
            Znode { data: TopicZnode { partitions, ..TopicZnode::default() }.encode(), ..Znode::default() };
        cluster.tree.znodes.insert(paths::topic(&name), topic);
        let state = Znode { data: state.clone().into(), ..Znode::default() };
        cluster
            .tree
            .znodes
            .extend((0..count).map(|index| (paths::partition_state(&name, index), state.clone())));
        cluster = cluster.with_configs(&paths::topic_config(&name), &[("preallocate", "true")]);
    }
    let summary = cluster.warned("and 9996 more").summary;
    assert_eq!((summary.partition_count, summary.brokers[&3].out_of_sync_count), (200_002, 200_000));
}
