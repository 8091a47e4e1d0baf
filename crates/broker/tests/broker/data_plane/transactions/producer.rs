//! A transactional producer and a `read_committed` consumer that behave like client libraries.

use ottla_broker::testkit::metadata::{OFFSETS, ORDERS, TRANSACTIONS, Topic, feature};
use ottla_broker::testkit::requests::{fetch_from, fetched, produce_to, produced, transactional};
use ottla_broker::testkit::wire::newest;
use ottla_broker::testkit::{BrokerHost, Options, Outcome};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Request;
use ottla_protocol::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use ottla_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use ottla_protocol::messages::end_txn_request::EndTxnRequest;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::init_producer_id_response::InitProducerIdResponse;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ottla_protocol::record::control::{EndTransactionMarker, TransactionResult};
use ottla_protocol::record::{batches, records};

use crate::data_plane::setup;

pub const TRANSACTIONAL_ID: &str = "billing";
pub const GROUP: &str = "readers";

/// Starts a broker at this level of `transaction.version`.
pub fn broker(level: i16) -> BrokerHost {
    broker_with(level, &[])
}

pub fn broker_with(level: i16, configs: &[(&'static str, &'static str)]) -> BrokerHost {
    let mut host = setup::start(Options {
        topics: vec![ORDERS, OFFSETS, TRANSACTIONS],
        broker_configs: configs.to_vec(),
        ..Options::default()
    });
    host.publish(&[feature("transaction.version", level)]);
    run_briefly(&mut host);
    host
}

/// Runs the broker for 200 ms, which covers jobs, producer id allocation and short retry backoffs.
pub fn run_briefly(host: &mut BrokerHost) {
    for _ in 0..20 {
        host.grant_producer_ids(1000);
        host.run_until_idle();
        host.advance(std::time::Duration::from_millis(10));
    }
    host.run_until_idle();
}

/// Sends a request and waits for its response.
pub fn call<R: Request>(host: &mut BrokerHost, version: i16, request: &R) -> R::Response
where
    R::Response: std::fmt::Debug,
{
    match host.send(version, request) {
        Outcome::Response(response) => response,
        Outcome::Pending(id) => {
            run_briefly(host);
            host.take_response::<R>(id, version).expect("a response within 200 ms")
        }
        other => panic!("{other:?}"),
    }
}

pub fn init(host: &mut BrokerHost, transactional_id: &str, timeout_ms: i32) -> InitProducerIdResponse {
    let request = InitProducerIdRequest {
        transactional_id: Some(transactional_id.to_owned()),
        transaction_timeout_ms: timeout_ms,
        ..Default::default()
    };
    call(host, 5, &request)
}

pub struct Producer {
    pub transactional_id: String,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The client's transaction version. With 2, the broker adds partitions, and EndTxn returns the next
    /// epoch.
    level: i16,
    sequences: [i32; 2],
    added: Vec<i32>,
}

impl Producer {
    pub fn new(host: &mut BrokerHost, level: i16) -> Self {
        Self::named(host, level, TRANSACTIONAL_ID)
    }

    pub fn named(host: &mut BrokerHost, level: i16, transactional_id: &str) -> Self {
        Self::make(host, level, transactional_id, 60_000)
    }

    pub fn with_timeout(host: &mut BrokerHost, level: i16, timeout_ms: i32) -> Self {
        Self::make(host, level, TRANSACTIONAL_ID, timeout_ms)
    }

    fn make(host: &mut BrokerHost, level: i16, transactional_id: &str, timeout_ms: i32) -> Self {
        let mut response = init(host, transactional_id, timeout_ms);
        while response.error_code == ErrorCode::CONCURRENT_TRANSACTIONS.0 {
            run_briefly(host);
            response = init(host, transactional_id, timeout_ms);
        }
        assert_eq!(response.error_code, 0);
        Self {
            transactional_id: transactional_id.to_owned(),
            producer_id: response.producer_id,
            producer_epoch: response.producer_epoch,
            level,
            sequences: [0; 2],
            added: Vec::new(),
        }
    }

    /// Returns the Produce version for the client's transaction version.
    pub fn produce_version(&self) -> i16 {
        if self.level >= 2 { newest(ApiKey::Produce) } else { 11 }
    }

    /// Returns a Produce with the producer's next batch.
    pub fn produce(&self, host: &BrokerHost, topic: Topic, index: i32, values: &[&str]) -> ProduceRequest {
        let sequence = self.sequences[usize::try_from(index).unwrap()];
        let producer = (self.producer_id, self.producer_epoch);
        let records = transactional(host.now, producer, sequence, values);
        ProduceRequest {
            transactional_id: Some(self.transactional_id.clone()),
            ..produce_to(topic, index, -1, records)
        }
    }

    /// Adds a partition as clients before transaction version 2 do.
    pub fn add(&mut self, host: &mut BrokerHost, index: i32) -> i16 {
        let topic = AddPartitionsToTxnTopic { name: ORDERS.name.to_owned(), partitions: vec![index] };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.transactional_id.clone(),
            v3_and_below_producer_id: self.producer_id,
            v3_and_below_producer_epoch: self.producer_epoch,
            v3_and_below_topics: vec![topic],
            ..Default::default()
        };
        let response = call(host, 3, &request);
        self.added.push(index);
        response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    }

    /// Produces to a partition of `orders`, and returns the error code and the base offset. Success advances
    /// the sequence.
    pub fn send(&mut self, host: &mut BrokerHost, index: i32, values: &[&str]) -> (i16, i64) {
        if self.level < 2 && !self.added.contains(&index) {
            let error = self.add(host, index);
            if error != 0 && error != ErrorCode::PRODUCER_FENCED.0 {
                return (error, -1);
            }
        }
        let request = self.produce(host, ORDERS, index, values);
        let result = produced(&call(host, self.produce_version(), &request));
        if result.0 == 0 {
            self.advance(index, values.len());
        }
        result
    }

    /// Advances the sequence of a partition by `count` records.
    pub fn advance(&mut self, index: i32, count: usize) {
        self.sequences[usize::try_from(index).unwrap()] += i32::try_from(count).unwrap();
    }

    /// Returns an EndTxn and its version.
    pub fn end_request(&self, committed: bool) -> (i16, EndTxnRequest) {
        let request = EndTxnRequest {
            transactional_id: self.transactional_id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            committed,
        };
        (if self.level >= 2 { 5 } else { 4 }, request)
    }

    /// Ends the transaction. Returns the error.
    pub fn end(&mut self, host: &mut BrokerHost, committed: bool) -> i16 {
        let (version, request) = self.end_request(committed);
        let response = call(host, version, &request);
        if response.error_code == 0 {
            self.added.clear();
            if version >= 5 {
                self.producer_id = response.producer_id;
                self.producer_epoch = response.producer_epoch;
                self.sequences = [0; 2];
            }
        }
        response.error_code
    }

    pub fn commit(&mut self, host: &mut BrokerHost) {
        assert_eq!(self.end(host, true), 0);
        run_briefly(host);
    }

    pub fn abort(&mut self, host: &mut BrokerHost) {
        assert_eq!(self.end(host, false), 0);
        run_briefly(host);
    }

    /// Commits an offset of `orders-0` for the group in the transaction. Returns the error.
    pub fn commit_offset(&mut self, host: &mut BrokerHost, offset: i64) -> i16 {
        if self.level < 2 {
            let request = AddOffsetsToTxnRequest {
                transactional_id: self.transactional_id.clone(),
                producer_id: self.producer_id,
                producer_epoch: self.producer_epoch,
                group_id: GROUP.to_owned(),
            };
            let error = call(host, 3, &request).error_code;
            if error != 0 {
                return error;
            }
        }
        let version = if self.level >= 2 { 5 } else { 4 };
        let response = call(host, version, &self.offset_commit(offset));
        response.topics[0].partitions[0].error_code
    }

    /// Returns a TxnOffsetCommit for `orders-0`.
    pub fn offset_commit(&self, offset: i64) -> TxnOffsetCommitRequest {
        let partition = TxnOffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
        let topic = TxnOffsetCommitRequestTopic {
            name: ORDERS.name.to_owned(),
            partitions: vec![partition],
            ..Default::default()
        };
        TxnOffsetCommitRequest {
            transactional_id: self.transactional_id.clone(),
            group_id: GROUP.to_owned(),
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            topics: vec![topic],
            ..Default::default()
        }
    }
}

/// Returns the high watermark and the last stable offset of a partition of `orders`.
pub fn end_offsets(host: &mut BrokerHost, index: i32) -> (i64, i64) {
    let response = call(host, 12, &fetch_from(ORDERS, &[(index, 0)], 0, 1));
    let partition = fetched(&response);
    (partition.high_watermark, partition.last_stable_offset)
}

/// Returns the values that a `read_committed` consumer reads from `orders-0`.
pub fn committed(host: &mut BrokerHost) -> Vec<String> {
    committed_of(host, 0)
}

/// Returns the values that a `read_committed` consumer reads. Like client libraries, it skips the records of
/// each listed aborted transaction, from its first offset to the producer's next abort marker.
pub fn committed_of(host: &mut BrokerHost, index: i32) -> Vec<String> {
    let request = FetchRequest { isolation_level: 1, ..fetch_from(ORDERS, &[(index, 0)], 0, 1) };
    let response = call(host, 12, &request);
    let partition = fetched(&response);
    assert_eq!(partition.error_code, 0);
    let mut aborted: Vec<(i64, i64)> = partition
        .aborted_transactions
        .iter()
        .flatten()
        .map(|transaction| (transaction.first_offset, transaction.producer_id))
        .collect();
    aborted.sort_unstable();
    let mut skipped = Vec::new();
    let mut values = Vec::new();
    for batch in batches(partition.records.as_deref().unwrap_or_default()) {
        let batch = batch.unwrap();
        let header = *batch.header();
        let producer_id = header.producer_id.0;
        while aborted.first().is_some_and(|(first_offset, _)| *first_offset <= header.last_offset().0) {
            skipped.push(aborted.remove(0).1);
        }
        let plain = batch.uncompressed_records(1 << 20).unwrap();
        for record in records(&plain, header.record_count) {
            let record = record.unwrap();
            if header.attributes.is_control() {
                let marker = EndTransactionMarker::from_record(record.key, record.value).unwrap().unwrap();
                if marker.result == TransactionResult::Abort {
                    skipped.retain(|id| *id != producer_id);
                }
            } else if !(header.attributes.is_transactional() && skipped.contains(&producer_id)) {
                values.push(String::from_utf8(record.value.unwrap().to_vec()).unwrap());
            }
        }
    }
    values
}
