//! Text-driven test harness: a transaction coordinator with a simulated log, clock and marker destinations.
//!
//! [`crate::script`] describes the format. The defaults are transactional id `x`, the latest API version, and
//! a timeout of 60 s. Producer ids start at 1000. `1000/3` is producer id 1000 in epoch 3.
//!
//! ```text
//! config tv=1 2pc=true max=15m expiration=7d             must be the first command
//! init [id=x] [as=1000/3] [timeout=60s] [v4] [2pc] [keep] [epoch-only]
//! add 1000/0 t-0 t-1 [id=x] [v3] [tv=2]
//! verify 1000/0 t-0
//! commit 1000/0 [v4]     abort 1000/0
//! describe x y           list [state=..] [pid=..] [longer=10s]
//! clock -3h              the wall clock jumps
//! after 3s               advances the clock, firing timers in deadline order
//! log auto|hold|slow     log takes | log commits | log fails NOT_ENOUGH_REPLICAS
//! markers auto|hold      whether markers are written at once
//! marked [ERROR|gone|no-response|waits] reports the results of the held markers
//! restart                loading       unload     tv 1     no-ids     epoch 32766
//! ```

use std::collections::VecDeque;

use ottla_coordinator::group::BatchContents;
use ottla_coordinator::transaction::{
    Effect, Input, MarkerOutcome, MarkerToken, Markers, Record, RequestToken, TransactionCoordinator,
    TransactionRequest, TransactionResponse, TxnPartitions,
};
use ottla_metadata::config::TransactionConfig;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Message;
use ottla_protocol::messages::end_txn_request::EndTxnRequest;
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::list_transactions_request::ListTransactionsRequest;
use ottla_protocol::messages::transaction_log_key::TransactionLogKey;
use ottla_protocol::messages::transaction_log_value::TransactionLogValue;
use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition};

use crate::host::{EPOCH_MS, Host, Ids, Output, Transactions, records_of};
use crate::script::{Words, compare, error_of, log_command, millis, words};

/// Runs the scenario, and compares all output with the expected output.
#[track_caller]
pub fn check(scenario: &str) {
    let mut world = World::new();
    let transcript = compare(scenario, |command| world.run(command));
    assert_eq!(world.waiting, 0, "requests without a response\n{transcript}");
}

/// A coordinator, its log, its clock, and the partitions.
pub struct World {
    config: TransactionConfig,
    transaction_version: i16,
    host: Host<Transactions>,
    is_started: bool,
    coordinator_epoch: i32,
    /// Number of requests without a response.
    pub waiting: usize,
    holds_markers: bool,
    held: VecDeque<(MarkerToken, Markers)>,
    out: Vec<String>,
}

impl Words<'_> {
    fn id(&self) -> String {
        self.get("id").unwrap_or("x").replace("''", "")
    }

    fn producer(&self) -> (i64, i16) {
        producer(self.plain[0])
    }
}

fn producer(text: &str) -> (i64, i16) {
    let (id, epoch) = text.split_once('/').unwrap_or_else(|| panic!("producer: {text}"));
    (id.parse().unwrap(), epoch.parse().unwrap())
}

impl World {
    pub fn new() -> Self {
        Self {
            config: TransactionConfig::default(),
            transaction_version: 2,
            host: Host::new(Transactions {
                inner: TransactionCoordinator::new(TransactionConfig::default(), 2, LeaderEpoch(0)),
                ids: Ids { next: 1_000, is_empty: false },
            }),
            is_started: false,
            coordinator_epoch: 0,
            waiting: 0,
            holds_markers: false,
            held: VecDeque::new(),
            out: Vec::new(),
        }
    }

    /// Runs one command, and returns its output.
    pub fn run(&mut self, command: &str) -> Vec<String> {
        let words = Words::of(command);
        match command.split(' ').next().unwrap_or_default() {
            "config" => self.configure(&words),
            "after" => self.advance(millis(words.plain[0])),
            "clock" => self.host.wall_error_ms += millis(words.plain[0]),
            "log" => {
                if words.has("commits") {
                    self.ensure_started();
                }
                log_command(&mut self.host, &words);
            }
            "markers" => self.holds_markers = words.has("hold"),
            "marked" => self.marked(&words),
            "restore" => self.handle(Input::TopicRestored(words.plain[0].into())),
            "tv" => self.handle(Input::TransactionVersion(words.plain[0].parse().unwrap())),
            // Seeds the log with producer 1000 at the given epoch.
            "epoch" => {
                self.host.coordinator.ids.next += 1;
                let producer_epoch = words.plain[0].parse().unwrap();
                let value = TransactionLogValue {
                    producer_id: 1_000,
                    producer_epoch,
                    transaction_timeout_ms: 60_000,
                    transaction_partitions: None,
                    transaction_last_update_timestamp_ms: EPOCH_MS,
                    transaction_start_timestamp_ms: -1,
                    ..TransactionLogValue::default()
                };
                let key = TransactionLogKey { transactional_id: "x".to_owned() };
                let key = [vec![0, 0], key.to_vec(0)].concat().into();
                let value = Some([vec![0, 1], value.to_vec(1)].concat().into());
                self.host.write(BatchContents::Records(vec![Record { key, value }]));
            }
            "no-ids" => self.host.coordinator.ids.is_empty = true,
            "restart" => {
                self.held.clear();
                self.waiting = 0;
                self.start();
            }
            "loading" => {
                let coordinator =
                    TransactionCoordinator::new(self.config, self.transaction_version, LeaderEpoch(0));
                self.host.coordinator.inner = coordinator;
                self.is_started = true;
            }
            "unload" => self.host.coordinator.inner.unload(),
            verb => self.request(verb, &words),
        }
        self.drain();
        std::mem::take(&mut self.out)
    }

    fn request(&mut self, verb: &str, words: &Words<'_>) {
        let (newest, request) = match verb {
            "init" => (5, init(words)),
            "add" => {
                let version = words.get("tv").map_or(0, |tv| tv.parse().unwrap());
                let partitions = partitions(words);
                (3, TransactionRequest::AddPartitions { partitions, client_transaction_version: version })
            }
            "verify" => (4, TransactionRequest::VerifyPartitions(partitions(words))),
            "commit" | "abort" => {
                let (producer_id, producer_epoch) = words.producer();
                let transactional_id = words.id();
                let committed = verb == "commit";
                let request = EndTxnRequest { transactional_id, producer_id, producer_epoch, committed };
                (5, TransactionRequest::EndTxn(request))
            }
            "describe" => {
                let ids = words.plain.iter().map(|id| id.replace("''", ""));
                (0, TransactionRequest::DescribeTransactions { transactional_ids: ids.collect() })
            }
            "list" => {
                let request = ListTransactionsRequest {
                    state_filters: words.get("state").map(str::to_owned).into_iter().collect(),
                    producer_id_filters: words.get("pid").map(|id| id.parse().unwrap()).into_iter().collect(),
                    duration_filter: words.get("longer").map_or(-1, millis),
                    ..ListTransactionsRequest::default()
                };
                (2, TransactionRequest::ListTransactions(request))
            }
            verb => panic!("command: {verb}"),
        };
        self.waiting += 1;
        let api_version = words.version(newest);
        self.handle(Input::Request { token: RequestToken(0), api_version, request });
    }

    fn configure(&mut self, words: &Words<'_>) {
        assert!(!self.is_started, "config comes first");
        for (key, value) in &words.keyed {
            match *key {
                "tv" => self.transaction_version = value.parse().unwrap(),
                "2pc" => self.config.is_two_phase_commit_enabled = *value == "true",
                "max" => self.config.timeout_ms_max = i32::try_from(millis(value)).unwrap(),
                "expiration" => {
                    self.config.transactional_id_expiration_ms = i32::try_from(millis(value)).unwrap()
                }
                _ => panic!("config: {key}"),
            }
        }
    }

    fn start(&mut self) {
        self.coordinator_epoch += 1;
        let epoch = LeaderEpoch(self.coordinator_epoch);
        let mut coordinator = TransactionCoordinator::new(self.config, self.transaction_version, epoch);
        for (offset, Record { key, value }) in (0..).zip(self.host.records()) {
            coordinator.load(Offset(offset), key, value.as_deref()).unwrap();
        }
        coordinator.set_clock(self.host.clock());
        coordinator.loaded(self.host.now());
        self.host.coordinator.inner = coordinator;
        self.host.pending_appends.clear();
        self.is_started = true;
    }

    fn ensure_started(&mut self) {
        if !self.is_started {
            self.start();
        }
    }

    fn handle(&mut self, input: Input) {
        self.ensure_started();
        self.host.handle(input);
    }

    fn drain(&mut self) {
        while let Some(output) = self.host.poll() {
            let effect = match output {
                Output::Other(effect) => effect,
                Output::Append(contents) => {
                    self.out.extend(records_of(&contents).iter().map(|record| words(&show_record(record))));
                    continue;
                }
            };
            match effect {
                Effect::Respond { response, .. } => {
                    self.waiting = self.waiting.checked_sub(1).expect("one response for each request");
                    self.out.push(words(&show_response(&response)));
                }
                Effect::Append { .. } => unreachable!("the host performs appends"),
                Effect::LogAbort(_) => {}
                Effect::WriteMarkers { token, markers } => {
                    self.out.push(show_markers(&markers));
                    self.held.push_back((token, markers));
                    if !self.holds_markers {
                        self.marked(&Words::of("marked"));
                    }
                }
            }
        }
    }

    /// Reports the results of the oldest held markers: one result for all partitions, or `t-0=ERROR` for a
    /// single one. A partition marked `waits` stays held until the next `marked` command.
    fn marked(&mut self, words: &Words<'_>) {
        let outcome = |word: &str| match word {
            "gone" => MarkerOutcome::UnknownPartition,
            "no-response" => MarkerOutcome::NoResponse,
            error => MarkerOutcome::Response(error_of(error)),
        };
        let all = words.plain.first().copied().unwrap_or("NONE");
        let Some((token, mut markers)) = self.held.pop_front() else { return };
        let mut outcomes = Vec::new();
        markers.partitions.retain(|partition| {
            let word = words.get(&format!("{}-{}", partition.topic, partition.partition)).unwrap_or(all);
            if word != "waits" {
                outcomes.push((partition.clone(), outcome(word)));
            }
            word == "waits"
        });
        if !markers.partitions.is_empty() {
            self.held.push_front((token, markers));
        }
        self.handle(Input::MarkersWritten { markers: token, outcomes });
    }

    fn advance(&mut self, ms: i64) {
        let end_ms = self.host.now_ms + ms;
        while self.host.advance_toward(end_ms) {
            self.drain();
        }
    }
}

fn init(words: &Words<'_>) -> TransactionRequest {
    let (producer_id, producer_epoch) = words.get("as").map_or((-1, -1), producer);
    let timeout_ms = words.get("timeout").map_or(60_000, millis);
    TransactionRequest::InitProducerId(InitProducerIdRequest {
        transactional_id: Some(words.id()),
        transaction_timeout_ms: i32::try_from(timeout_ms).unwrap(),
        producer_id,
        producer_epoch: if words.has("epoch-only") { 3 } else { producer_epoch },
        enable_2pc: words.has("2pc"),
        keep_prepared_txn: words.has("keep"),
    })
}

fn partitions(words: &Words<'_>) -> TxnPartitions {
    let (producer_id, producer_epoch) = words.producer();
    TxnPartitions {
        transactional_id: words.id(),
        producer_id: ProducerId(producer_id),
        producer_epoch: ProducerEpoch(producer_epoch),
        partitions: words
            .partitions()
            .into_iter()
            .map(|(topic, partition)| TopicPartition::new(topic, partition))
            .collect(),
    }
}

fn ok_or(code: i16) -> String {
    if code == 0 { "ok".to_owned() } else { ErrorCode(code).name().to_owned() }
}

fn show_response(response: &TransactionResponse) -> String {
    match response {
        TransactionResponse::InitProducerId(response) => {
            let error = ok_or(response.error_code);
            let id = response.producer_id;
            let epoch = response.producer_epoch;
            if id < 0 { error } else { format!("{error} {id}/{epoch}") }
        }
        TransactionResponse::AddPartitions(error) => ok_or(error.0),
        TransactionResponse::VerifyPartitions(verified) => {
            verified.iter().map(|verified| ok_or(verified.error.0)).collect::<Vec<_>>().join(" ")
        }
        TransactionResponse::EndTxn(response) => {
            let error = ok_or(response.error_code);
            let id = response.producer_id;
            let epoch = response.producer_epoch;
            if id < 0 { error } else { format!("{error} {id}/{epoch}") }
        }
        TransactionResponse::DescribeTransactions(described) => {
            let described = described.iter().map(|transaction| {
                if transaction.error_code != 0 {
                    return ok_or(transaction.error_code);
                }
                let partitions = transaction.topics.iter().flat_map(|topic| {
                    topic.partitions.iter().map(move |partition| format!(" {}-{partition}", topic.topic))
                });
                let partitions: String = partitions.collect();
                let state = &transaction.transaction_state;
                let id = transaction.producer_id;
                let epoch = transaction.producer_epoch;
                format!("{state} {id}/{epoch}{partitions}")
            });
            described.collect::<Vec<_>>().join(" | ")
        }
        TransactionResponse::ListTransactions(response) => {
            let listed = response.transaction_states.iter().map(|transaction| {
                format!(
                    "{} {} {}",
                    transaction.transactional_id, transaction.producer_id, transaction.transaction_state
                )
            });
            let unknown = response.unknown_state_filters.iter().map(|name| format!("?{name}"));
            format!(
                "{} {}",
                ok_or(response.error_code),
                listed.chain(unknown).collect::<Vec<_>>().join(" | ")
            )
        }
    }
}

fn show_record(record: &Record) -> String {
    let key = TransactionLogKey::from_bytes(&record.key[2..], 0).unwrap();
    let Some(value) = &record.value else { return format!("writes {} gone", key.transactional_id) };
    let version = i16::from_be_bytes([value[0], value[1]]);
    let value = TransactionLogValue::from_bytes(&value[2..], version).unwrap();
    const STATES: [&str; 6] =
        ["Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort"];
    let state = STATES[usize::try_from(value.transaction_status).unwrap()];
    let partitions = value.transaction_partitions.iter().flatten().flat_map(|topic| {
        topic.partition_ids.iter().map(move |partition| format!(" {}-{partition}", topic.topic))
    });
    let partitions: String = partitions.collect();
    let next =
        if value.next_producer_id < 0 { String::new() } else { format!(" next {}", value.next_producer_id) };
    let id = value.producer_id;
    let epoch = value.producer_epoch;
    format!("writes {} {state} {id}/{epoch}{partitions}{next}", key.transactional_id)
}

fn show_markers(markers: &Markers) -> String {
    let result = if markers.result == TransactionResult::Commit { "commit" } else { "abort" };
    let partitions =
        markers.partitions.iter().map(|partition| format!(" {}-{}", partition.topic, partition.partition));
    let partitions: String = partitions.collect();
    format!("marks {result} {}/{}{partitions}", markers.producer_id, markers.producer_epoch)
}
