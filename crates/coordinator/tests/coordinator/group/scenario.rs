//! Text-driven test harness: a group coordinator with a simulated log and clock.
//!
//! [`crate::script`] describes the format. The defaults are group `g`, session timeout 10 s, rebalance
//! timeout 60 s, initial delay 3 s, protocol `range` of type `consumer` for topic `t`, and the latest API
//! version.
//!
//! ```text
//! config size_max=2 delay=0s          must be the first command
//! join a [owned=t:0,1] [v4] [id=a1] [instance=i] [protocols=range:t,sticky:t+u]
//!        [type=connect] [session=6s] [rebalance=30s]
//! sync a1 gen=1 [v5] [instance=i] [type=..] [protocol=..] [a1=x] [b1=y]
//! heartbeat a1 gen=1 [instance=i]     leave a1 b1/i ["/i"] [v2]
//! commit t-0=5 [member=a1] [gen=1] [v8] [meta=text] [id=7] [retention=1s]
//! fetch t-0 [id=7] | fetch all        with `stable` for stable offsets
//! offset-delete t-0    delete g h     describe g [v5]    list [state=..] [type=..]    topic-deleted t id=7
//! txn t-0=5 pid=1      marker pid=1 commit|abort
//! topics t=3 u=2     topic-gone t     creates or grows topics, deletes a topic
//! trash t       restore id=116     moves a topic to the trash, and back
//! recreate t id=7                     creates a topic with another id
//! beat a epoch=0 [v0] [topics=t+u] [regex=t.*] [owned=t:0,1+u:2] [instance=i]
//!        [rack=r] [timeout=60s] [assignor=range]
//!                                     a ConsumerGroupHeartbeat of the member `a`; `full` sends everything
//! resolve                             regular expressions are resolved
//! stream a epoch=0 ..                 a StreamsGroupHeartbeat of the member `a`: see `streams_text`
//! streams g                           StreamsGroupDescribe
//! share-beat a epoch=0 [topics=t+u]   a ShareGroupHeartbeat of the member `a`
//! share-show g                        ShareGroupDescribe
//! share-alter t-0=5    share-delete t AlterShareGroupOffsets, DeleteShareGroupOffsets
//! states [INVALID_REQUEST]            the share coordinator completes or rejects its pending jobs
//! show g                              ConsumerGroupDescribe    group-config g session=50s
//! cluster version=21 rollback=true    sets metadata.version, and the marker of a takeover from ZooKeeper
//! log drops a current gone            removes the records that are shown like this, as a compaction does
//! log versions                        the version of every value in the log
//! after 3s                            advances the clock, firing timers in deadline order
//! log auto|hold|slow                  the log appends and commits at once, does neither, or only appends
//! log takes | log commits | log fails NOT_ENOUGH_REPLICAS | log shows
//! restart                             a new coordinator loads the log, with `limit 1` as the new size_max
//! loading                             a coordinator that has not loaded yet  unload
//! ```
//! Member ids are shown as the client's name and a number: `a1` is the first id given to client `a`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use ottla_coordinator::group::{
    BatchContents, Effect, GroupConfigs, GroupCoordinator, GroupRequest, Input, OffsetFetch, RegexJob,
    RequestContext, RequestToken, ShareJob, TxnMarker, TxnResult,
};
use ottla_metadata::config::MigrationPolicy;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Message;
use ottla_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use ottla_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::consumer_protocol_assignment::{
    ConsumerProtocolAssignment, TopicPartition as AssignedPartition,
};
use ottla_protocol::messages::consumer_protocol_subscription::{
    ConsumerProtocolSubscription, TopicPartition as OwnedPartition,
};
use ottla_protocol::messages::delete_share_group_offsets_request::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic,
};
use ottla_protocol::messages::heartbeat_request::HeartbeatRequest;
use ottla_protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use ottla_protocol::messages::list_groups_request::ListGroupsRequest;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_delete_request::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use ottla_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use ottla_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use ottla_protocol::messages::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};
use ottla_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ottla_protocol::types::{LeaderEpoch, ProducerEpoch, ProducerId, TopicId, Uuid};

use super::show::{Names, show_contents, show_response};
use super::show_share::{partitions_of_job, show_job};
use super::streams_text;
use super::topics::Topics;
use crate::host::{Host, Output};
use crate::script::{Words, compare, log_command, millis, words};

/// Runs the scenario, and compares all output with the expected output.
#[track_caller]
pub fn check(scenario: &str) {
    let mut world = World::new();
    let transcript = compare(scenario, |command| world.run(command));
    assert!(world.labels.is_empty(), "{transcript}\nrequests without a response: {:?}", world.labels);
}

/// Like [`check`], but ignores the records that are written.
#[track_caller]
pub fn check_responses(scenario: &str) {
    let mut world = World::new();
    compare(scenario, |command| {
        let mut outputs = world.run(command);
        outputs.retain(|output| !output.starts_with("writes "));
        outputs
    });
}

/// A coordinator, its log and its clock.
pub struct World {
    config: GroupConfigs,
    host: Host<GroupCoordinator>,
    is_started: bool,
    names: Names,
    /// Labels of the requests that have no response yet.
    pub labels: BTreeMap<RequestToken, String>,
    requests: u64,
    topics: Topics,
    resolving: VecDeque<RegexJob>,
    /// Pending jobs for the share coordinator.
    states: VecDeque<ShareJob>,
    out: Vec<String>,
}

impl Words<'_> {
    fn group(&self) -> String {
        self.get("group").unwrap_or("g").replace("''", "")
    }

    /// Returns the client's reason for a join or leave, in which `_` stands for a space.
    fn reason(&self) -> Option<String> {
        self.get("reason").map(|reason| reason.replace('_', " "))
    }

    /// Returns the pairs that give a partition's offset, such as `t-0=5`.
    fn offsets(&self) -> Vec<(String, i32, i64)> {
        let pairs = self.keyed.iter().filter_map(|(key, value)| {
            let (topic, partition) = key.rsplit_once('-')?;
            Some((topic.to_owned(), partition.parse().ok()?, value.parse().ok()?))
        });
        pairs.collect()
    }

    fn topic_id(&self) -> Uuid {
        Uuid::from_u128(self.number("id", 0))
    }
}

impl World {
    pub fn new() -> Self {
        Self {
            config: GroupConfigs::default(),
            host: Host::new(GroupCoordinator::new(GroupConfigs::default(), 0)),
            is_started: false,
            names: Names::default(),
            labels: BTreeMap::new(),
            requests: 0,
            topics: Topics::default(),
            resolving: VecDeque::new(),
            states: VecDeque::new(),
            out: Vec::new(),
        }
    }

    /// Returns the coordinator, once a command has started it.
    pub fn coordinator(&mut self) -> Option<&mut GroupCoordinator> {
        self.is_started.then_some(&mut self.host.coordinator)
    }

    pub fn image(&self) -> Arc<ottla_metadata::image::MetadataImage> {
        self.topics.image()
    }

    /// Runs one command, and returns its output.
    pub fn run(&mut self, command: &str) -> Vec<String> {
        let words = Words::of(command);
        let verb = command.split(' ').next().unwrap_or_default();
        match verb {
            "config" => self.configure(&words),
            "after" => self.advance(millis(words.plain[0])),
            "clock-error" => self.host.wall_error_ms = millis(words.plain[0]),
            "log" => self.log_command(&words),
            "restart" => {
                self.labels.clear();
                self.start();
            }
            "loading" => {
                self.host.coordinator = GroupCoordinator::new(self.config.clone(), 1);
                self.is_started = true;
            }
            "limit" => self.config.groups.size_max = words.plain[0].parse().unwrap(),
            "unload" => self.host.coordinator.unload(),
            "topics" | "topic-gone" | "trash" | "restore" | "recreate" | "group-config" | "cluster" => {
                let changes = match verb {
                    "topics" => self.topics.set(&words.keyed),
                    "cluster" => self.topics.configure_cluster(&words.keyed),
                    "trash" => self.topics.move_to_trash(words.plain[0]),
                    "recreate" => self.topics.recreate(words.plain[0], TopicId(words.topic_id())),
                    "restore" => self.topics.restore(TopicId(words.topic_id())),
                    "topic-gone" => self.topics.delete(words.plain[0]),
                    _ => self.topics.configure(words.plain[0], &words.keyed),
                };
                let image = self.topics.image();
                self.handle(Input::Metadata { image, changes: Some(Arc::new(changes)) });
            }
            "resolve" => {
                while let Some(job) = self.resolving.pop_front() {
                    self.handle(Input::RegexesResolved(job.run(|_| true)));
                }
            }
            "states" => {
                let name = words.plain.first().copied().unwrap_or("NONE");
                let error = ErrorCode::all().find(|code| code.name() == name).unwrap_or(ErrorCode::NONE);
                while let Some(job) = self.states.pop_front() {
                    // `states ERROR 1` fails only partition 1.
                    let has_failed =
                        |index: i32| words.plain.get(1).is_none_or(|only| only.parse() == Ok(index));
                    let outcome = |index| if has_failed(index) { error } else { ErrorCode::NONE };
                    let outcomes = partitions_of_job(&job).map(|id| (id, outcome(id.1))).collect();
                    self.handle(Input::ShareStateDone { job: job.token, outcomes });
                }
            }
            "topic-deleted" => {
                let topics = vec![(words.plain[0].to_owned(), TopicId(words.topic_id()))];
                self.handle(Input::TopicsDeleted { topics });
            }
            // Several requests of one round: `round join a / join b`.
            "round" => {
                for request in command["round ".len()..].split(" / ") {
                    self.request(request);
                }
            }
            _ => self.request(command),
        }
        self.drain();
        std::mem::take(&mut self.out)
    }

    fn request(&mut self, command: &str) {
        let words = Words::of(command);
        let verb = command.split(' ').next().unwrap_or_default();
        let (newest, request) = self.build(verb, &words);
        let token = RequestToken(self.requests);
        self.requests += 1;
        let offset =
            words.offsets().first().map(|(topic, partition, offset)| format!("{topic}-{partition}={offset}"));
        let subject = offset.or_else(|| words.plain.first().map(|word| (*word).to_owned()));
        let subject = subject.map_or_else(String::new, |subject| format!(" {subject}"));
        self.labels.insert(token, format!("{verb}{subject}:"));
        let client = words.plain.first().copied().unwrap_or("admin");
        let context = RequestContext {
            client_id: client.trim_end_matches(char::is_numeric).to_owned(),
            client_host: "/127.0.0.1".to_owned(),
            api_version: words.version(newest),
            requester: None,
            may_add_topics: true,
        };
        self.handle(Input::Request { token, context, request });
    }

    fn build(&self, verb: &str, words: &Words<'_>) -> (i16, GroupRequest) {
        match verb {
            "beat" => (1, GroupRequest::ConsumerGroupHeartbeat(Box::new(self.beat(words)))),
            "show" => (1, GroupRequest::ConsumerGroupDescribe { groups: owned(&words.plain, 'v') }),
            "stream" => {
                let heartbeat = streams_text::heartbeat(&words.group(), &words.plain, &words.keyed);
                (1, GroupRequest::StreamsGroupHeartbeat(Box::new(heartbeat)))
            }
            "streams" => (
                1,
                GroupRequest::StreamsGroupDescribe {
                    groups: owned(&words.plain, 'v'),
                    include_description: false,
                },
            ),
            "share-beat" => (1, GroupRequest::ShareGroupHeartbeat(Box::new(share_beat(words)))),
            "share-show" => (1, GroupRequest::ShareGroupDescribe { groups: owned(&words.plain, 'v') }),
            "share-partitions" => (0, GroupRequest::SharePartitions { group: words.group() }),
            "share-alter" => (0, GroupRequest::AlterShareGroupOffsets(share_alter(words))),
            "share-delete" => (0, GroupRequest::DeleteShareGroupOffsets(share_delete(words))),
            "join" => (9, GroupRequest::JoinGroup(self.join(words))),
            "sync" => (5, GroupRequest::SyncGroup(self.sync(words))),
            "heartbeat" => (4, GroupRequest::Heartbeat(self.heartbeat(words))),
            "leave" => (5, GroupRequest::LeaveGroup(self.leave(words))),
            "commit" => (10, GroupRequest::OffsetCommit(self.commit(words))),
            "txn" => (5, GroupRequest::TxnOffsetCommit(self.txn_commit(words))),
            "marker" => {
                let result = if words.has("commit") { TxnResult::Commit } else { TxnResult::Abort };
                let marker = TxnMarker {
                    producer_id: ProducerId(words.number("pid", 0)),
                    producer_epoch: ProducerEpoch(0),
                    coordinator_epoch: LeaderEpoch(3),
                    result,
                    transaction_version: 2,
                };
                (2, GroupRequest::WriteTxnMarker(marker))
            }
            "fetch" => (10, GroupRequest::OffsetFetch(fetch(words))),
            "describe" => (6, GroupRequest::DescribeGroups { groups: owned(&words.plain, 'v') }),
            "delete" => (2, GroupRequest::DeleteGroups { groups: owned(&words.plain, 'v') }),
            "list" => {
                let filter = |key| words.get(key).map(str::to_owned).into_iter().collect();
                let states_filter = filter("state");
                let types_filter = filter("type");
                (5, GroupRequest::ListGroups(ListGroupsRequest { states_filter, types_filter }))
            }
            "offset-delete" => {
                let topics =
                    words.partitions().into_iter().map(|(name, partition_index)| OffsetDeleteRequestTopic {
                        name,
                        partitions: vec![OffsetDeleteRequestPartition { partition_index }],
                    });
                let request = OffsetDeleteRequest { group_id: words.group(), topics: topics.collect() };
                (0, GroupRequest::OffsetDelete(request))
            }
            _ => panic!("command: {verb}"),
        }
    }

    fn beat(&self, words: &Words<'_>) -> ConsumerGroupHeartbeatRequest {
        let epoch = words.number("epoch", 0);
        let is_full = epoch == 0 || words.has("full");
        let topics = words.get("topics").or((is_full && words.get("regex").is_none()).then_some("t"));
        let topics =
            topics.map(|topics| topics.split('+').filter(|t| *t != "none").map(str::to_owned).collect());
        let timeout = words.get("timeout").or(is_full.then_some("60s"));
        let owned = words.get("owned").or(is_full.then_some("none"));
        ConsumerGroupHeartbeatRequest {
            group_id: words.group(),
            member_id: if words.has("anonymous") { String::new() } else { words.plain[0].to_owned() },
            member_epoch: epoch,
            instance_id: words.get("instance").map(|text| text.replace("''", "")),
            rack_id: words.get("rack").map(|text| text.replace("''", "")),
            rebalance_timeout_ms: timeout.map_or(-1, |timeout| i32::try_from(millis(timeout)).unwrap()),
            subscribed_topic_names: topics,
            subscribed_topic_regex: words.get("regex").map(|text| text.replace("''", "")),
            server_assignor: words.get("assignor").map(str::to_owned),
            topic_partitions: owned.map(|owned| self.topics.partitions(owned)),
        }
    }

    fn join(&self, words: &Words<'_>) -> JoinGroupRequest {
        let protocols = match words.get("protocols") {
            Some("none") => Vec::new(),
            protocols => {
                let protocols = protocols.unwrap_or("range:t").split(',');
                protocols.map(|text| protocol(text, words.get("owned"))).collect()
            }
        };
        JoinGroupRequest {
            group_id: words.group(),
            session_timeout_ms: i32::try_from(millis(words.get("session").unwrap_or("10s"))).unwrap(),
            rebalance_timeout_ms: i32::try_from(millis(words.get("rebalance").unwrap_or("60s"))).unwrap(),
            member_id: words.get("id").map_or_else(String::new, |name| self.names.id(name)),
            group_instance_id: words.get("instance").map(str::to_owned),
            protocol_type: words.get("type").unwrap_or("consumer").replace("''", ""),
            protocols,
            reason: words.reason(),
        }
    }

    fn sync(&self, words: &Words<'_>) -> SyncGroupRequest {
        const OPTIONS: [&str; 5] = ["gen", "instance", "type", "protocol", "group"];
        let optional = |key, default: &str| match words.get(key) {
            Some("none") => None,
            text => Some(text.unwrap_or(default).to_owned()),
        };
        let assignments = words.keyed.iter().filter(|(key, _)| !OPTIONS.contains(key));
        SyncGroupRequest {
            group_id: words.group(),
            generation_id: words.number("gen", 0),
            member_id: self.names.id(words.plain[0]),
            group_instance_id: words.get("instance").map(str::to_owned),
            protocol_type: optional("type", "consumer"),
            protocol_name: optional("protocol", "range"),
            assignments: assignments
                .map(|(name, assignment)| SyncGroupRequestAssignment {
                    member_id: self.names.id(name),
                    assignment: assignment_of(assignment),
                })
                .collect(),
        }
    }

    fn heartbeat(&self, words: &Words<'_>) -> HeartbeatRequest {
        HeartbeatRequest {
            group_id: words.group(),
            generation_id: words.number("gen", 0),
            member_id: self.names.id(words.plain[0]),
            group_instance_id: words.get("instance").map(str::to_owned),
        }
    }

    fn leave(&self, words: &Words<'_>) -> LeaveGroupRequest {
        let is_version = |word: &str| word.strip_prefix('v').is_some_and(|v| v.parse::<i16>().is_ok());
        let members = words.plain.iter().filter(|word| !is_version(word)).map(|word| {
            let (name, instance) = word.split_once('/').map_or((*word, None), |(n, i)| (n, Some(i)));
            MemberIdentity {
                member_id: self.names.id(name),
                group_instance_id: instance.map(str::to_owned),
                reason: words.reason(),
            }
        });
        let members: Vec<_> = members.collect();
        let member_id = members.first().map_or_else(String::new, |member| member.member_id.clone());
        LeaveGroupRequest { group_id: words.group(), member_id, members }
    }

    fn commit(&self, words: &Words<'_>) -> OffsetCommitRequest {
        let topics = words.offsets().into_iter().map(|(name, partition_index, committed_offset)| {
            let partition = OffsetCommitRequestPartition {
                partition_index,
                committed_offset,
                committed_leader_epoch: words.number("epoch", -1),
                committed_metadata: words.get("meta").map(str::to_owned),
            };
            OffsetCommitRequestTopic { name, topic_id: words.topic_id(), partitions: vec![partition] }
        });
        OffsetCommitRequest {
            group_id: words.group(),
            generation_id_or_member_epoch: words.number("gen", -1),
            member_id: words.get("member").map_or_else(String::new, |name| self.names.id(name)),
            group_instance_id: words.get("instance").map(str::to_owned),
            retention_time_ms: words.get("retention").map_or(-1, millis),
            topics: topics.collect(),
        }
    }

    fn txn_commit(&self, words: &Words<'_>) -> TxnOffsetCommitRequest {
        let topics = words.offsets().into_iter().map(|(name, partition_index, committed_offset)| {
            let partition = TxnOffsetCommitRequestPartition {
                partition_index,
                committed_offset,
                committed_metadata: words.get("meta").map(str::to_owned),
                ..TxnOffsetCommitRequestPartition::default()
            };
            TxnOffsetCommitRequestTopic { name, partitions: vec![partition], ..Default::default() }
        });
        TxnOffsetCommitRequest {
            transactional_id: "txn".to_owned(),
            group_id: words.group(),
            producer_id: words.number("pid", 0),
            generation_id_or_member_epoch: words.number("gen", -1),
            member_id: words.get("member").map_or_else(String::new, |name| self.names.id(name)),
            topics: topics.collect(),
            ..TxnOffsetCommitRequest::default()
        }
    }

    fn configure(&mut self, words: &Words<'_>) {
        assert!(!self.is_started, "config comes first");
        for (key, value) in &words.keyed {
            match *key {
                "consumer_max" => self.config.consumer_groups.size_max = value.parse().unwrap(),
                "assignors" => {
                    self.config.consumer_groups.assignors = value.split(',').map(str::to_owned).collect()
                }
                "refresh" => self.config.consumer_groups.regex_refresh_interval_ms = millis(value),
                "interval" => {
                    self.config.consumer_groups.assignment_interval_ms.default =
                        i32::try_from(millis(value)).unwrap();
                }
                "policy" => {
                    self.config.consumer_groups.migration_policy = MigrationPolicy::from_name(value).unwrap();
                }
                "streams_delay" => {
                    self.config.streams_groups.initial_rebalance_delay_ms =
                        i32::try_from(millis(value)).unwrap();
                }
                "size_max" => self.config.groups.size_max = value.parse().unwrap(),
                "delay" => {
                    self.config.groups.initial_rebalance_delay_ms = i32::try_from(millis(value)).unwrap()
                }
                "retention" => self.config.groups.offsets_retention_ms = millis(value),
                "check" => self.config.groups.offsets_retention_check_interval_ms = millis(value),
                "meta_max" => self.config.groups.offset_metadata_size_max = value.parse().unwrap(),
                "batch_max" => self.config.batch_size_max = value.parse().unwrap(),
                _ => panic!("config: {key}"),
            }
        }
    }

    /// Starts a new coordinator and loads the log.
    fn start(&mut self) {
        self.resolving.clear();
        self.states.clear();
        self.host.coordinator = GroupCoordinator::new(self.config.clone(), self.requests);
        self.host.load(self.topics.image());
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

    /// Performs the effects.
    fn drain(&mut self) {
        while let Some(output) = self.host.poll() {
            let effect = match output {
                Output::Other(effect) => effect,
                Output::Append(contents) => {
                    let shown = show_contents(&mut self.names, &self.topics, &contents);
                    self.out.extend(shown.iter().map(|shown| words(shown)));
                    continue;
                }
            };
            match effect {
                Effect::Respond { token, response } => {
                    let label = self.labels.remove(&token).expect("one response for each request");
                    let shown = show_response(&mut self.names, &self.topics, &response);
                    self.out.push(words(&format!("{label} {shown}")));
                }
                Effect::ResolveRegexes(job) => {
                    self.out.push("resolves".to_owned());
                    self.resolving.push_back(job);
                }
                Effect::ShareState(job) => {
                    self.out.push(show_job(&self.topics, &job));
                    self.states.push_back(job);
                }
                Effect::Append { .. } => unreachable!("the host performs appends"),
            }
        }
    }

    fn log_command(&mut self, words: &Words<'_>) {
        match words.plain[0] {
            "shows" => {
                for (_, contents) in &self.host.log {
                    self.out.extend(show_contents(&mut self.names, &self.topics, contents));
                }
            }
            "drops" => {
                let dropped = format!("writes {}", words.plain[1..].join(" "));
                let mut count = 0;
                for (_, contents) in &mut self.host.log {
                    let mut shown = show_contents(&mut self.names, &self.topics, contents).into_iter();
                    let BatchContents::Records(records) = contents else { continue };
                    count += shown.as_slice().iter().filter(|line| **line == dropped).count();
                    records.retain(|_| shown.next().is_some_and(|line| line != dropped));
                }
                assert!(count > 0, "the log has no such record: {dropped}");
            }
            "versions" => {
                let values = self.host.records().filter_map(|record| record.value.as_deref());
                self.out.extend(values.map(|value| format!("v{}", i16::from_be_bytes([value[0], value[1]]))));
            }
            word => {
                if word == "commits" {
                    self.ensure_started();
                }
                log_command(&mut self.host, words);
            }
        }
    }

    fn advance(&mut self, ms: i64) {
        let end_ms = self.host.now_ms + ms;
        while self.host.advance_toward(end_ms) {
            self.drain();
        }
    }
}

fn owned(plain: &[&str], version_letter: char) -> Vec<String> {
    let is_version = |word: &str| word.strip_prefix(version_letter).is_some_and(|v| v.parse::<i16>().is_ok());
    plain.iter().filter(|word| !is_version(word)).map(|word| (*word).to_owned()).collect()
}

/// Encodes an assignment: opaque text, or the consumer protocol's format for `consumer:t:0,1+u:2`.
fn assignment_of(text: &str) -> Bytes {
    let Some(topics) = text.strip_prefix("consumer:") else { return Bytes::copy_from_slice(text.as_bytes()) };
    let assigned_partitions = topics.split('+').map(|topic| {
        let (topic, partitions) = partitions_of(topic);
        AssignedPartition { topic, partitions }
    });
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: assigned_partitions.collect(),
        ..Default::default()
    };
    [vec![0, 1], assignment.to_vec(1)].concat().into()
}

/// Parses `t:0,1`.
fn partitions_of(text: &str) -> (String, Vec<i32>) {
    let (topic, partitions) = text.split_once(':').unwrap();
    (topic.to_owned(), partitions.split(',').map(|index| index.parse().unwrap()).collect())
}

fn protocol(text: &str, owned: Option<&str>) -> JoinGroupRequestProtocol {
    let (name, topics) = text.split_once(':').unwrap_or((text, ""));
    let metadata = match topics {
        "" => Vec::new(),
        topics => {
            let topics = topics.split('+').map(str::to_owned).collect();
            let owned = owned.into_iter().flat_map(|owned| owned.split('+')).map(|owned| {
                let (topic, partitions) = partitions_of(owned);
                OwnedPartition { topic, partitions }
            });
            let owned_partitions = owned.collect();
            let subscription =
                ConsumerProtocolSubscription { topics, owned_partitions, ..Default::default() };
            [vec![0, 1], subscription.to_vec(1)].concat()
        }
    };
    JoinGroupRequestProtocol { name: name.to_owned(), metadata: metadata.into() }
}

fn share_beat(words: &Words<'_>) -> ShareGroupHeartbeatRequest {
    let epoch = words.number("epoch", 0);
    let topics = words.get("topics").or((epoch == 0).then_some("t"));
    ShareGroupHeartbeatRequest {
        group_id: words.group(),
        member_id: words.plain[0].to_owned(),
        member_epoch: epoch,
        rack_id: None,
        subscribed_topic_names: topics.map(|topics| topics.split('+').map(str::to_owned).collect()),
    }
}

fn share_alter(words: &Words<'_>) -> AlterShareGroupOffsetsRequest {
    let topics = words.offsets().into_iter().map(|(topic_name, partition_index, start_offset)| {
        let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index, start_offset }];
        AlterShareGroupOffsetsRequestTopic { topic_name, partitions }
    });
    AlterShareGroupOffsetsRequest { group_id: words.group(), topics: topics.collect() }
}

fn share_delete(words: &Words<'_>) -> DeleteShareGroupOffsetsRequest {
    let topics = words.plain.iter().map(|name| (*name).to_owned());
    let topics = topics.map(|topic_name| DeleteShareGroupOffsetsRequestTopic { topic_name });
    DeleteShareGroupOffsetsRequest { group_id: words.group(), topics: topics.collect() }
}

fn fetch(words: &Words<'_>) -> OffsetFetch {
    let topics = words.partitions().into_iter().map(|(name, partition)| OffsetFetchRequestTopics {
        name,
        topic_id: words.topic_id(),
        partition_indexes: vec![partition],
    });
    let group = OffsetFetchRequestGroup {
        group_id: words.group(),
        topics: (!words.has("all")).then(|| topics.collect()),
        member_id: words.get("member").map(str::to_owned),
        member_epoch: words.number("epoch", -1),
    };
    OffsetFetch { group, require_stable: words.has("stable") }
}
