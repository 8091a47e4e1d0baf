//! Dead-letter queues (KIP-1191).

use ottla_broker::testkit::metadata::{Topic, broker_config, group_config, topic_config};
use ottla_broker::testkit::requests::{fetch_from, fetched, list_offsets, produce_to};
use ottla_metadata::config::followed::LINK_SCOPE;
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ottla_protocol::record::reader::HEADER_COUNT_MAX;
use ottla_protocol::record::records::OwnedRecord;
use ottla_protocol::record::{BatchBuilder, BatchOptions, Compression, RecordHeader, batches, records};
use ottla_protocol::types::{TopicId, Uuid};

use super::*;

const REJECT: i8 = 3;
const QUEUE: Topic =
    Topic { name: "dlq.workers", id: TopicId(Uuid::from_u128(77 << 64)), partitions: 3, log_dir: 0 };
const TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";
const COPY: &str = "errors.deadletterqueue.copy.record.enable";
const ENABLE: &str = "errors.deadletterqueue.group.enable";

/// Starts a broker whose group copies its dead letters to a topic that does not exist yet.
fn start_without_topic() -> BrokerHost {
    copy_dead_letters(start())
}

fn copy_dead_letters(mut host: BrokerHost) -> BrokerHost {
    host.publish(&[
        metadata::feature("share.version", 2),
        group_config(GROUP, TOPIC_NAME, QUEUE.name),
        group_config(GROUP, COPY, "true"),
        group_config(GROUP, "share.delivery.count.limit", "2"),
    ]);
    host
}

fn create_queue(host: &mut BrokerHost) {
    host.publish(&[metadata::create(QUEUE), vec![topic_config(QUEUE.name, ENABLE, Some("true"))]].concat());
}

/// Acquires the available records in a new session, and closes it with `acknowledgements`.
fn deliver(host: &mut BrokerHost, acknowledgements: &Acknowledgements) -> Vec<(i64, i64, i16)> {
    let delivered = acquired(&host.call_deferred(&share_fetch("a", 0, &[])));
    let response = host.call_deferred(&share_fetch("a", -1, acknowledgements));
    assert_eq!(partition_of(&response).acknowledge_error_code, 0);
    delivered
}

fn wait_for_retries(host: &mut BrokerHost) {
    for _ in 0..20 {
        host.run_until_idle();
        host.advance(Duration::from_secs(1));
    }
}

/// Returns the dead letters in partition 0 after enough time for any retry.
fn dead_letters(host: &mut BrokerHost) -> Vec<OwnedRecord> {
    wait_for_retries(host);
    let mut found = Vec::new();
    if host.image.topics.by_name(QUEUE.name).is_some() {
        let response = host.call(&fetch_from(QUEUE, &[(0, 0)], 0, 0));
        for batch in batches(fetched(&response).records.as_deref().unwrap_or_default()).map(Result::unwrap) {
            let bytes = batch.uncompressed_records(1 << 20).unwrap();
            let stored = records(&bytes, batch.header().record_count);
            found.extend(stored.map(|record| OwnedRecord::of(&record.unwrap(), batch.header())));
        }
    }
    found
}

fn text(bytes: Option<&Vec<u8>>) -> &str {
    bytes.map_or("null", |bytes| std::str::from_utf8(bytes).unwrap())
}

/// Returns `OFFSET=VALUE` for each dead letter.
fn summary(host: &mut BrokerHost) -> Vec<String> {
    let letters = dead_letters(host);
    letters
        .iter()
        .map(|it| format!("{}={}", text(it.headers[2].1.as_ref()), text(it.value.as_ref())))
        .collect()
}

#[test]
fn rejected_and_exhausted_records_get_kafka_headers() {
    let mut host = start_without_topic();
    create_queue(&mut host);
    let mut builder =
        BatchBuilder::new(BatchOptions { compression: Compression::Zstd, ..BatchOptions::default() });
    for value in ["a", "b", "c"] {
        builder.append(host.now.wall, Some(b"key"), Some(value.as_bytes()), &[]).unwrap();
    }
    host.call_deferred(&produce(-1, builder.build().into()));
    deliver(&mut host, &[(0, 0, ACCEPT), (1, 1, REJECT), (2, 2, RELEASE)]);
    assert_eq!(deliver(&mut host, &[(2, 2, RELEASE)]), [(2, 2, 2)]);
    let describe = |letter: &OwnedRecord| {
        let headers = letter.headers[..6]
            .iter()
            .map(|(key, value)| format!("{}={}", text(Some(key)), text(value.as_ref())));
        let headers = headers.collect::<Vec<_>>().join(" ").replace("__dlq.errors.", "");
        format!("{} {} {headers}", text(letter.key.as_ref()), text(letter.value.as_ref()))
    };
    assert_eq!(
        dead_letters(&mut host).iter().map(describe).collect::<Vec<_>>(),
        [
            "key b topic=orders partition=0 offset=1 group=workers delivery.count=1 message=Offset rejected by client.",
            "key c topic=orders partition=0 offset=2 group=workers delivery.count=2 \
             message=Offset delivery count exceeded the threshold."
        ]
    );
    assert_eq!(start_of(&mut host).1, 0, "no lag remains");
}

#[test]
fn record_outside_the_scope_of_a_followed_link_waits() {
    for remedy in [group_config(GROUP, LINK_SCOPE, ""), topic_config("orders", LINK_SCOPE, Some("prod"))] {
        let mut host = start_without_topic();
        create_queue(&mut host);
        host.publish(&[group_config(GROUP, LINK_SCOPE, "prod")]);

        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(host.now.wall, None, Some(b"secret"), &[]).unwrap();
        host.call_deferred(&produce(-1, builder.build().into()));
        deliver(&mut host, &[(0, 0, REJECT)]);
        assert!(summary(&mut host).is_empty());

        host.publish(&[topic_config("orders", LINK_SCOPE, Some("other"))]);
        assert!(summary(&mut host).is_empty());

        host.publish(&[remedy]);
        assert_eq!(summary(&mut host), ["0=secret"]);
    }
}

#[test]
fn copy_has_the_own_headers_of_its_record_except_forged_and_excessive_ones() {
    let header = |name: &'static str| RecordHeader { key: name.as_bytes(), value: Some(b"") };
    let own = ["trace", "__dlq.errors.topic", "ottla-origin-checksum", "ottla-expected-offset", "trace"]
        .map(header);
    let excessive = vec![header(""); HEADER_COUNT_MAX];

    // A checksum without the copy would allow guessing the record.
    for (copies, headers, expected) in [
        ("true", &own[..], "job: ottla-origin-topic-id ottla-origin-checksum trace trace"),
        ("false", &own[..], "null: ottla-origin-topic-id ottla-origin-timestamp"),
        ("true", &excessive[..], "null: ottla-origin-topic-id ottla-origin-timestamp"),
    ] {
        let mut host = start_without_topic();
        create_queue(&mut host);
        host.publish(&[group_config(GROUP, COPY, copies)]);
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(host.now.wall, None, Some(b"job"), headers).unwrap();
        host.call_deferred(&produce(-1, builder.build().into()));
        deliver(&mut host, &[(0, 0, REJECT)]);

        let letter = dead_letters(&mut host).remove(0);
        let names: Vec<_> = letter.headers[6..].iter().map(|(name, _)| text(Some(name))).collect();
        assert_eq!(format!("{}: {}", text(letter.value.as_ref()), names.join(" ")), expected);
        assert_eq!(text(letter.headers[6].1.as_ref()), ORDERS.id.to_string());
    }
}

#[test]
fn records_are_not_copied_by_default() {
    let mut host = start_without_topic();
    create_queue(&mut host);
    host.publish(&[group_config(GROUP, COPY, "false")]);
    write(&mut host, 2);
    deliver(&mut host, &[(0, 1, REJECT)]);
    assert_eq!(summary(&mut host), ["0=null", "1=null"]);
}

#[test]
fn share_version_1_writes_no_dead_letters() {
    let mut host = start_without_topic();
    create_queue(&mut host);
    host.publish(&[metadata::feature("share.version", 1)]);
    write(&mut host, 1);
    deliver(&mut host, &[(0, 0, REJECT)]);
    assert_eq!((summary(&mut host).len(), start_of(&mut host).1), (0, 0));
}

#[test]
fn unusable_topic_loses_no_dead_letter() {
    const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
    let outages = [
        (topic_config(QUEUE.name, ENABLE, None), topic_config(QUEUE.name, ENABLE, Some("true"))),
        (broker_config(PREFIX, Some("dead.")), broker_config(PREFIX, Some(""))),
        (metadata::leader(QUEUE, 0, -1), metadata::leader(QUEUE, 0, 1)),
        (
            topic_config(QUEUE.name, "max.message.bytes", Some("70")),
            topic_config(QUEUE.name, "max.message.bytes", None),
        ),
    ];
    for (begin, end) in outages {
        let mut host = start_without_topic();
        create_queue(&mut host);
        host.publish(&[begin]);
        write(&mut host, 3);
        deliver(&mut host, &[(0, 1, REJECT), (2, 2, ACCEPT)]);
        assert_eq!((summary(&mut host).len(), start_of(&mut host)), (0, (0, 2)));
        host.publish(&[end]);
        assert_eq!(summary(&mut host), ["0=value", "1=value"]);
    }
}

#[test]
fn dead_letters_resume_after_crash_without_any_member() {
    let mut host = start_without_topic();
    write(&mut host, 3);
    deliver(&mut host, &[(0, 0, ACCEPT), (1, 2, REJECT)]);
    host.crash(CrashMode::LoseUnsynced);
    host.connect();
    assert_eq!(summary(&mut host), [""; 0]);
    create_queue(&mut host);
    assert_eq!(summary(&mut host), ["1=value", "2=value"]);
    host.crash(CrashMode::LoseUnsynced);
    host.connect();
    assert_eq!(summary(&mut host), ["1=value", "2=value"], "archived records are not written again");
}

#[test]
fn deleted_record_gets_dead_letter_without_copy() {
    let mut host = start_without_topic();
    write(&mut host, 3);
    deliver(&mut host, &[(0, 2, REJECT)]);
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 2 }];
    let topics = vec![DeleteRecordsTopic { name: ORDERS.name.to_owned(), partitions }];
    host.call_deferred(&DeleteRecordsRequest { topics, timeout_ms: 1_000 });
    // A fetch passes the new log start offset to the share partition.
    host.send(newest(ApiKey::ShareFetch), &share_fetch("a", 0, &[]));
    host.connect();
    create_queue(&mut host);
    assert_eq!(summary(&mut host), ["0=null", "1=null", "2=value"]);
}

#[test]
fn batches_and_copies_respect_max_message_bytes() {
    let mut host = start_without_topic();
    create_queue(&mut host);
    host.publish(&[topic_config(QUEUE.name, "max.message.bytes", Some("1000"))]);
    let fitting = "x".repeat(600);
    let large = "y".repeat(900);
    let records = batch(host.now, &["a", &fitting, &large, "b", "c", "d"]);
    host.call_deferred(&produce(-1, records));
    deliver(&mut host, &[(0, 5, REJECT)]);
    assert_eq!(summary(&mut host), ["0=a", &format!("1={fitting}"), "2=null", "3=b", "4=c", "5=d"]);
}

#[test]
fn copy_that_codec_makes_too_large_is_dropped() {
    let mut host = start_without_topic();
    create_queue(&mut host);
    host.publish(&[
        topic_config(QUEUE.name, "max.message.bytes", Some("4000")),
        topic_config(QUEUE.name, "compression.type", Some("snappy")),
    ]);
    // The text is incompressible, and its dead letter fits only without the codec's framing.
    let mut state = 1_u64;
    let mut character = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        char::from(33 + (state >> 33) as u8 % 90)
    };
    let texts = [3_668, 3_672, 3_676].map(|size| (0..size).map(|_| character()).collect::<String>());
    host.call_deferred(&produce(-1, batch(host.now, &[&texts[0], &texts[1], &texts[2], "a"])));
    deliver(&mut host, &[(0, 3, REJECT)]);
    wait_for_retries(&mut host);
    let response = host.call(&fetch_from(QUEUE, &[(0, 0)], 0, 0));
    assert_eq!(fetched(&response).high_watermark, 4);
}

#[test]
fn removing_topic_name_archives_pending_records() {
    let mut host = start_without_topic();
    write(&mut host, 2);
    deliver(&mut host, &[(0, 1, REJECT)]);
    assert_eq!((summary(&mut host).len(), start_of(&mut host).1), (0, 2));
    host.publish(&[group_config(GROUP, TOPIC_NAME, "")]);
    assert_eq!((summary(&mut host).len(), start_of(&mut host).1), (0, 0));
}

#[test]
fn missing_topic_is_created_only_if_enabled() {
    let mut host = start_without_topic();
    write(&mut host, 1);
    deliver(&mut host, &[(0, 0, REJECT)]);
    let creations = |host: &mut BrokerHost| {
        dead_letters(host);
        host.take_node_requests().iter().filter(|it| it.context.api_key == ApiKey::CreateTopics).count()
    };
    assert_eq!(creations(&mut host), 0);
    host.publish(&[broker_config("errors.deadletterqueue.auto.create.topics.enable", Some("true"))]);
    assert_eq!(creations(&mut host), 1);
}

#[test]
fn offset_reset_applies_to_share_partition_kept_for_dead_letters() {
    let mut host = start_without_topic();
    write(&mut host, 4);
    deliver(&mut host, &[(0, 0, REJECT), (1, 3, ACCEPT)]);
    assert_eq!(host.call_deferred(&heartbeat("a", -1)).error_code, 0);
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 2 }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: ORDERS.name.to_owned(), partitions }];
    assert_eq!(
        host.call_deferred(&AlterShareGroupOffsetsRequest { group_id: GROUP.to_owned(), topics }).error_code,
        0
    );
    assert_eq!(deliver(&mut host, &[(2, 3, ACCEPT)]), [(2, 3, 1)]);
}

#[test]
fn record_in_remote_storage_is_copied_to_its_dead_letter() {
    let mut host = copy_dead_letters(start_adjusted(setup::with_remote_storage));
    create_queue(&mut host);
    write(&mut host, 2);
    setup::move_to_remote_storage(&mut host);
    deliver(&mut host, &[(0, 1, REJECT)]);
    assert_eq!(summary(&mut host), ["0=value", "1=value"]);
}

#[test]
fn dead_letters_wait_for_the_produce_quota_of_their_user() {
    let mut host = start_without_topic();
    create_queue(&mut host);
    let quota = |rate| metadata::quota(&[("user", Some("eve"))], "producer_byte_rate", rate);
    host.publish(&[group_config(GROUP, "ottla.flow.user", "User:eve from 10.0.0.1"), quota(1.0)]);

    for offset in 0..2 {
        write(&mut host, 1);
        deliver(&mut host, &[(offset, offset, REJECT)]);
        assert_eq!(summary(&mut host), ["0=value"]);
    }

    host.publish(&[quota(100.0)]);
    assert_eq!(summary(&mut host), ["0=value", "1=value"]);
}

/// Returns the entry of a ShareFetch that rejects all records of `data`.
fn rejection(data: &PartitionData) -> FetchPartition {
    let batches = data.acquired_records.iter().map(|range| AcknowledgementBatch {
        first_offset: range.first_offset,
        last_offset: range.last_offset,
        acknowledge_types: vec![REJECT],
    });
    FetchPartition { partition_index: data.partition_index, acknowledgement_batches: batches.collect() }
}

#[test]
fn partitions_share_the_produce_quota_of_their_user() {
    let mut host = start_without_topic();
    create_queue(&mut host);
    let quota = metadata::quota(&[("user", Some("eve"))], "producer_byte_rate", 300.0);
    host.publish(&[group_config(GROUP, "ottla.flow.user", "User:eve from 10.0.0.1"), quota]);

    let letter_counts = |host: &mut BrokerHost| {
        [0, 1].map(|index| {
            let mut request = list_offsets(index, -1);
            request.topics[0].name = QUEUE.name.to_owned();
            host.call(&request).topics[0].partitions[0].offset
        })
    };

    // Each partition has one rejected record in a second, which is more than the quota allows for both.
    let mut request = share_fetch("a", 0, &[]);
    request.topics[0].partitions.push(FetchPartition { partition_index: 1, ..Default::default() });
    let mut early_counts = [0; 2];
    for second in 0..400 {
        for index in [0, 1] {
            host.call(&produce_to(ORDERS, index, 1, batch(host.now, &["job"])));
        }
        let response = host.call_deferred(&request);
        request.share_session_epoch += 1;
        request.topics[0].partitions = response.responses[0].partitions.iter().map(rejection).collect();

        host.advance(Duration::from_secs(1));
        host.run_until_idle();
        if second == 40 {
            early_counts = letter_counts(&mut host);
        }
    }

    let counts = letter_counts(&mut host);
    assert!(counts[0] > early_counts[0] + 20, "{early_counts:?}, then {counts:?}");
    assert!(counts[1] > early_counts[1] + 20, "{early_counts:?}, then {counts:?}");
}

#[test]
fn missing_topic_is_created_as_the_stored_user() {
    let mut host = start_without_topic();
    host.publish(&[
        group_config(GROUP, "ottla.flow.user", "User:eve from 10.0.0.1"),
        broker_config("errors.deadletterqueue.auto.create.topics.enable", Some("true")),
    ]);
    write(&mut host, 1);
    deliver(&mut host, &[(0, 0, REJECT)]);
    wait_for_retries(&mut host);

    let requests = host.take_node_requests();
    let creation = requests.iter().find(|request| request.context.api_key == ApiKey::CreateTopics).unwrap();
    assert_eq!(creation.context.principal.name(), "eve");
}
