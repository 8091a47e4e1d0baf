//! The shards of the other brokers, and of a leader itself, when it hangs or is isolated
//! (docs/design/membership.md#leases).

use ottla_broker::testkit::requests::{idempotent, produce_to as request, produced as result};
use ottla_broker::testkit::{BrokerHost, metadata};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;

use super::*;

const NOT_LEADER: i16 = ErrorCode::NOT_LEADER_OR_FOLLOWER.0;

#[test]
fn leader_without_lease_and_followers_rejects_records() {
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        cluster.expire_session(1);
        let error = |cluster: &mut Cluster| {
            cluster.advance(millis(1_600));
            let ticket = produce(cluster, 1, 1, &["b"]);
            produced(cluster, ticket).unwrap().0
        };
        assert_eq!(error(cluster), 0, "the controllers may be down");
        [2, 3].into_iter().for_each(|id| cluster.partition(1, id));
        assert_eq!(error(cluster), NOT_LEADER);
    });
}

#[test]
fn paused_leader_without_lease_waits_for_a_fetch_that_was_sent_after_the_pause() {
    on_three_brokers(&[], |cluster| {
        let error = |cluster: &mut Cluster| {
            let ticket = produce(cluster, 1, 1, &["b"]);
            produced(cluster, ticket).unwrap().0
        };
        acknowledged(cluster, 1, &["a"]);
        cluster.expire_session(1);
        cluster.advance(millis(1_000));

        cluster.pause_all_for(millis(1_200));
        cluster.advance(millis(50));
        assert_eq!(error(cluster), NOT_LEADER, "the first fetch may have waited in the socket");

        cluster.advance(millis(1_000));
        assert_eq!(error(cluster), 0, "the followers confirm the leader without a controller");
    });
}

#[test]
fn leader_without_lease_returns_no_end_of_the_schemas() {
    on_three_brokers(&[], |cluster| {
        cluster.controller().create_ok(assigned("_schemas", &[&[1, 2, 3]]));
        cluster.publish();
        cluster.advance(millis(1_000));
        let error = |cluster: &mut Cluster, topic| failover::list_offsets_of(cluster, 1, topic, -1).0;
        assert_eq!(error(cluster, "_schemas"), 0);
        cluster.expire_session(1);
        cluster.advance(millis(1_600));
        assert_eq!([error(cluster, "_schemas"), error(cluster, TOPIC)], [NOT_LEADER, 0]);
    });
}

#[test]
fn only_idempotent_librdkafka_producers_get_a_hint_after_a_fence() {
    for (software, version, is_idempotent, expected) in [
        ("librdkafka", "2.10.0", true, NOT_LEADER),
        ("librdkafka", "2.10.0", false, 0),
        ("librdkafka", "2.8.0", true, 0),
        ("apache-kafka-java", "4.3.1", true, 0),
    ] {
        let mut cluster = Cluster::new(3, 3, &[]);
        create(&mut cluster, &[1], &[("ack.durability", "replicated")]);
        let topic = metadata::Topic { id: cluster.id(0).topic_id, ..metadata::ORDERS };
        let send = |host: &mut BrokerHost, sequence| {
            let records = if is_idempotent {
                idempotent(host.now, 7, 0, sequence, &["a"])
            } else {
                batch(host.now, &["a"])
            };
            result(&host.call(&request(topic, 0, -1, records))).0
        };
        let client_software_name = software.to_owned();
        let client_software_version = version.to_owned();
        let connection = cluster.broker(1).connect();
        cluster.broker(1).call(&ApiVersionsRequest {
            client_software_name,
            client_software_version,
            ..Default::default()
        });
        assert_eq!(send(cluster.broker(1), 0), 0);
        cluster.kill(3, None);
        cluster.fence(3);
        cluster.broker(1).use_connection(connection);
        assert_eq!(send(cluster.broker(1), 1), expected, "{software} {version}");
        cluster.advance(millis(100));
        cluster.broker(1).use_connection(connection);
        assert_eq!(send(cluster.broker(1), 1), 0, "the hint is sent once");
    }
}
