//! Authorization across several requests, and of requests that are denied only in part.

use std::time::Duration;

use ottla_broker::testkit::Outcome;
use ottla_broker::testkit::requests::transactional;
use ottla_broker::testkit::wire::{self, newest};
use ottla_metadata::authorizer::AclOperation::{self, Create, Delete, Describe, Read, Write};
use ottla_metadata::authorizer::ResourceType::{Group, Topic};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use ottla_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use ottla_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use ottla_protocol::messages::describe_topic_partitions_request::DescribeTopicPartitionsRequest;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::fetch_response::FetchResponse;
use ottla_protocol::messages::list_offsets_request::ListOffsetsRequest;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::messages::share_acknowledge_request::ShareAcknowledgeRequest;
use ottla_protocol::messages::share_fetch_request::ShareFetchRequest;

use super::secrets::{
    CONSUMERS, GROUP, OTHER_TOPIC, SHARE, TOPIC, add, add_topic, consumer_join, streams_join,
};
use super::secured::{ADMIN, BROKER, Right, Secured, error_codes};

const DENIED: i16 = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0;
const READ_TOPIC: Right = Right(Read, Topic, TOPIC);

/// Runs a scenario on one shard and on three, as a user with `rights` that is already connected.
fn check(rights: &[Right], scenario: impl Fn(&mut Secured, &str)) {
    for shard_count in [1, 3] {
        let mut cluster = Secured::with_secrets(shard_count);
        let user = cluster.user_with(rights);
        cluster.connect(BROKER, &user);
        scenario(&mut cluster, &user);
    }
}

/// Returns the error code of each partition, and whether it has records.
fn fetched(response: &FetchResponse) -> Vec<(i16, bool)> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|it| (it.error_code, it.records.as_ref().is_some_and(|it| !it.is_empty()))).collect()
}

#[test]
fn partly_denied_request_serves_its_allowed_topics() {
    let rights =
        [Right(Read, Topic, OTHER_TOPIC), Right(Write, Topic, OTHER_TOPIC), Right(Read, Group, GROUP)];
    check(&rights, |cluster, _| {
        let both = [TOPIC, OTHER_TOPIC];
        assert_eq!(error_codes(&cluster.call(&cluster.produce(&both))), [DENIED; 3]);
        assert_eq!(
            fetched(&cluster.call(&cluster.fetch(&both))),
            [[(DENIED, false); 3], [(0, true); 3]].concat()
        );
        let committed = cluster.call(&cluster.commit(&both));
        assert_eq!((committed.topics.len(), error_codes(&committed)), (2, vec![DENIED; 3]));

        let mut request = ListOffsetsRequest { replica_id: -1, ..Default::default() };
        for name in both {
            let topic = add_topic!(request.topics, { name: name }, partitions.partition_index);
            topic.partitions.iter_mut().for_each(|partition| partition.timestamp = -1);
        }
        let mut end_offsets = |user| -> Vec<(i16, i64)> {
            if let Some(user) = user {
                cluster.connect(BROKER, user);
            }
            let partitions = cluster.call(&request).topics.into_iter().flat_map(|topic| topic.partitions);
            partitions.map(|partition| (partition.error_code, partition.offset)).collect()
        };
        assert_eq!(end_offsets(None), [[(0, 2); 3], [(DENIED, -1); 3]].concat());
        assert_eq!(end_offsets(Some(ADMIN)), [[(0, 1); 3], [(0, 2); 3]].concat());
    });
}

#[test]
fn denied_produce_without_acks_closes_connection() {
    check(&[], |cluster, _| {
        let request = ProduceRequest { acks: 0, ..cluster.produce(&[TOPIC]) };
        assert_eq!(cluster.broker().send(newest(ApiKey::Produce), &request), Outcome::Closed);
    });
}

/// Source: CVE-2018-17196.
#[test]
fn transactional_batch_without_transactional_id_is_denied() {
    check(&[Right(Write, Topic, TOPIC)], |cluster, _| {
        let mut request = cluster.produce(&[TOPIC]);
        request.topic_data[0].partition_data[1].records =
            Some(transactional(cluster.now(), (0, 0), 0, &["a"]));
        assert_eq!(
            error_codes(&cluster.call(&request)),
            [ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED.0; 3]
        );
    });
}

#[test]
fn denied_name_gets_same_response_whether_or_not_topic_exists() {
    check(&[], |cluster, _| {
        let responses = [TOPIC, "absent-topic"].map(|name| {
            let mut metadata = MetadataRequest::default();
            add(metadata.topics.get_or_insert_default()).name = Some(name.into());
            let mut produce = cluster.produce(&[TOPIC]);
            let mut fetch = cluster.fetch(&[TOPIC]);
            produce.topic_data[0].name = name.into();
            fetch.topics[0].topic = name.into();
            let responses =
                (cluster.call(&metadata), cluster.call_in(12, &produce), cluster.call_in(12, &fetch));
            assert_eq!(error_codes(&responses), [DENIED; 7]);
            format!("{responses:?}").replace(name, "")
        });
        assert_eq!(responses[0], responses[1]);
    });
}

#[test]
fn revocation_applies_to_partitions_that_only_fetch_session_names() {
    check(&[READ_TOPIC], |cluster, user| {
        let connection = cluster.broker().current_connection();
        let session_id =
            cluster.call(&FetchRequest { session_epoch: 0, ..cluster.fetch(&[TOPIC]) }).session_id;
        let next = |session_epoch| FetchRequest { session_id, session_epoch, ..Default::default() };
        cluster.revoke(user, READ_TOPIC);
        cluster.broker().use_connection(connection);
        assert_eq!(fetched(&cluster.call(&next(1))), [(DENIED, false); 3]);
        cluster.grant(user, &[READ_TOPIC]);
        cluster.broker().use_connection(connection);
        assert_eq!(cluster.call(&next(2)).error_code, ErrorCode::FETCH_SESSION_ID_NOT_FOUND.0);
    });
}

#[test]
fn fetch_session_of_another_principal_is_neither_readable_nor_closable() {
    let cluster = &mut Secured::with_secrets(1);
    let request = FetchRequest { session_epoch: 0, ..cluster.fetch(&[TOPIC]) };
    let session_id = cluster.call_as(ADMIN, &request).session_id;
    let next = |session_epoch| FetchRequest { session_id, session_epoch, ..Default::default() };
    assert_eq!(error_codes(&cluster.call_as("other", &next(1))), [ErrorCode::FETCH_SESSION_ID_NOT_FOUND.0]);
    cluster.call(&next(-1));
    assert_eq!(fetched(&cluster.call_as(ADMIN, &next(1))), [(0, true); 3]);
}

#[test]
fn revocation_ends_long_polls_without_later_records() {
    check(&[READ_TOPIC, Right(Read, Group, SHARE)], |cluster, user| {
        let mut fetch = FetchRequest { max_wait_ms: i32::MAX, ..cluster.fetch(&[TOPIC]) };
        fetch.topics[0].partitions.iter_mut().for_each(|partition| partition.fetch_offset = 1);
        let fetch = cluster.begin(&fetch);
        cluster.connect(BROKER, user);
        let share_fetch =
            cluster.begin(&ShareFetchRequest { max_wait_ms: i32::MAX, ..cluster.share_fetch() });
        cluster.grant(user, &[Right(Read, Topic, OTHER_TOPIC)]);
        assert!(!cluster.has_responses(), "other changes of ACLs do not end the wait");

        cluster.revoke(user, READ_TOPIC);
        cluster.succeed(&cluster.produce(&[TOPIC]));
        let frame = cluster.take_frame(fetch).unwrap();
        let response = wire::decode::<FetchRequest>(&frame, newest(ApiKey::Fetch));
        assert!(fetched(&response).iter().all(|(_, has_records)| !has_records), "{response:?}");
        let frame = cluster.take_frame(share_fetch).unwrap();
        let response = wire::decode::<ShareFetchRequest>(&frame, newest(ApiKey::ShareFetch));
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        assert!(partitions.all(|data| data.records.is_empty() && data.acquired_records.is_empty()));
    });
}

#[test]
fn waiting_repair_fetch_needs_only_right_of_broker() {
    let broker_right = Right::cluster(AclOperation::ClusterAction);
    check(&[broker_right], |cluster, user| {
        let mut fetch = FetchRequest { max_wait_ms: i32::MAX, ..cluster.fetch(&[TOPIC]) };
        fetch.replica_state.replica_id = -2;
        fetch.topics[0].partitions.iter_mut().for_each(|partition| partition.fetch_offset = 1);
        let fetch = cluster.begin(&fetch);

        cluster.grant(user, &[Right(Read, Topic, OTHER_TOPIC)]);
        assert!(!cluster.has_responses(), "the broker has lost no right");

        cluster.revoke(user, broker_right);
        assert!(cluster.take_frame(fetch).is_some());
    });
}

#[test]
fn revocation_applies_to_share_session_and_its_acknowledgements() {
    check(&[READ_TOPIC, Right(Read, Group, SHARE)], |cluster, user| {
        let connection = cluster.broker().current_connection();
        let open = cluster.share_fetch();
        cluster.succeed(&open);
        cluster.revoke(user, READ_TOPIC);
        cluster.succeed(&cluster.produce(&[TOPIC]));
        cluster.broker().use_connection(connection);
        let next = ShareFetchRequest { share_session_epoch: 1, topics: Vec::new(), ..open.clone() };
        assert_eq!(error_codes(&cluster.call(&next)), [DENIED; 3]);
        let group_id = open.group_id;
        let member_id = open.member_id;
        let mut request =
            ShareAcknowledgeRequest { group_id, member_id, share_session_epoch: 2, ..Default::default() };
        let topic = add_topic!(request.topics, { topic_id: cluster.id(TOPIC) }, partitions.partition_index);
        add(&mut topic.partitions[0].acknowledgement_batches).acknowledge_types = vec![1];
        assert_eq!(error_codes(&cluster.call(&request)), [DENIED; 3]);
    });
}

#[test]
fn regex_subscription_matches_only_describable_topics() {
    check(&[Right(Read, Group, "new"), Right(Describe, Topic, OTHER_TOPIC)], |cluster, _| {
        let join = ConsumerGroupHeartbeatRequest {
            subscribed_topic_names: None,
            subscribed_topic_regex: Some(".*".into()),
            ..consumer_join("new")
        };
        let member_epoch = cluster.succeed(&join).member_epoch;
        cluster.advance(Duration::from_secs(2));
        let assignment = cluster.succeed(&ConsumerGroupHeartbeatRequest { member_epoch, ..join }).assignment;
        let topics: Vec<_> =
            assignment.unwrap().topic_partitions.iter().map(|topic| topic.topic_id).collect();
        assert_eq!(topics, [cluster.id(OTHER_TOPIC)]);
    });
}

#[test]
fn internal_topics_of_streams_group_are_created_only_with_right_to_create() {
    let rights =
        [Right(Read, Group, "new"), Right(Describe, Topic, TOPIC), Right(Describe, Topic, "changelog")];
    check(&rights, |cluster, user| {
        let mut join = streams_join("new");
        add(&mut join.topology.as_mut().unwrap().subtopologies[0].state_changelog_topics).name =
            "changelog".into();
        let status = cluster.succeed(&join).status.unwrap();
        let expected = "; Unauthorized to CREATE on topics changelog.";
        assert!(status.iter().any(|status| status.status_detail.ends_with(expected)), "{status:?}");
        assert!(cluster.image().topics.by_name("changelog").is_none());
        cluster.grant(user, &[Right(Create, Topic, "changelog")]);
        cluster.call_as(user, &join);
        assert!(cluster.image().topics.by_name("changelog").is_some());
    });
}

#[test]
fn authorized_operations_list_granted_and_implied_operations() {
    let rights = [Right(Write, Topic, TOPIC), Right(Delete, Group, GROUP), Right(Read, Group, CONSUMERS)];
    let bits = |granted: AclOperation| (1 << granted as u8) | (1 << Describe as u8);
    check(&rights, |cluster, user| {
        let request = MetadataRequest {
            topics: None,
            include_cluster_authorized_operations: true,
            include_topic_authorized_operations: true,
            ..Default::default()
        };
        let response = cluster.call_in(10, &request);
        assert_eq!(response.topics[0].topic_authorized_operations, bits(Write));
        assert_eq!(response.cluster_authorized_operations, 0);
        let response = cluster.call(&DescribeTopicPartitionsRequest::default());
        assert_eq!(response.topics[0].topic_authorized_operations, bits(Write));
        let request =
            DescribeGroupsRequest { groups: vec![GROUP.into()], include_authorized_operations: true };
        assert_eq!(cluster.call(&request).groups[0].authorized_operations, bits(Delete));
        let group_ids = vec![CONSUMERS.into()];
        let request = ConsumerGroupDescribeRequest { group_ids, include_authorized_operations: true };
        assert_eq!(cluster.call(&request).groups[0].authorized_operations, bits(Read));

        let request =
            DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
        assert_eq!(cluster.call(&request).cluster_authorized_operations, 0);
        cluster.grant(user, &[Right::cluster(AclOperation::Alter)]);
        assert_eq!(cluster.call_as(user, &request).cluster_authorized_operations, bits(AclOperation::Alter));
    });
}

#[test]
fn write_permission_alone_cannot_forge_the_states_of_remote_segments() {
    use ottla_metadata::authorizer::ResourceType;
    const METADATA: &str = ottla_metadata::topic_name::REMOTE_LOG_METADATA;
    check(&[Right(Write, Topic, METADATA)], |cluster, user| {
        let mut request = cluster.produce(&[TOPIC]);
        request.topic_data[0].name = METADATA.into();
        // From version 13 on, a request has only topic ids.
        let denied = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
        assert_eq!(error_codes(&cluster.call_in(12, &request)), [denied; 3]);
        cluster.grant(user, &[Right(AclOperation::ClusterAction, ResourceType::Cluster, "kafka-cluster")]);
        cluster.connect(BROKER, user);
        assert_eq!(error_codes(&cluster.call_in(12, &request)), [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0; 3]);
    });
}
