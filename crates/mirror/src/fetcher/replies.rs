//! The results of a fetcher's calls, which it distributes to its partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_response::FetchResponse;
use ottla_protocol::messages::metadata_response::MetadataResponse;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicId};

use super::call::{CallError, Endpoint, Reply, ShardError, StreamId, Ticket};
use super::{BROKERS_MAX, Fetcher, InFlight, Kind, Member};
use crate::partition::{Leader, Lookup, Partition};
use crate::state;

/// Number of streams to each broker of a small source. One connection cannot fill a long link.
const STREAMS_PER_BROKER: usize = 4;
/// Maximum total number of streams at [`STREAMS_PER_BROKER`]. Each broker of a larger source gets one stream.
const SHARED_STREAMS_MAX: usize = 64;
/// Maximum length of a host name.
const HOST_SIZE_MAX: usize = 255;

type Members = Vec<Member>;

impl Fetcher {
    /// Handles the result of a call. Panics if the reply is that of another kind of call.
    pub fn on_result(&mut self, ticket: Ticket, result: Result<Reply, CallError>, now: Now) {
        let Some(InFlight { kind, members, sent_at }) = self.in_flight.remove(&ticket) else { return };
        let elapsed = now.mono.since(sent_at);
        if matches!(kind, Kind::Check(_) | Kind::Fetch(_)) && result.is_ok() {
            self.round_trip = self.round_trip.min(elapsed);
        }

        let reason = |error| match error {
            CallError::TooLarge => "the response is too large".to_owned(),
            CallError::Failed(reason) => reason,
        };
        match (kind, result) {
            (Kind::Fetch(id), Ok(Reply::Fetch(response))) => self.on_fetched(&id, &response, elapsed, now),
            (Kind::Fetch(id), Err(error)) => {
                let is_too_large = error == CallError::TooLarge;
                self.on_fetch_failed(&id, is_too_large, &reason(error), now);
            }
            (Kind::Store, Ok(Reply::Load(response))) => {
                let mut states = state::loaded(&response);
                self.each_instance(members, |id, partition| {
                    match states.as_mut().map(|states| states.remove(&id)) {
                        Ok(Some((state, version))) => partition.on_loaded(state, version),
                        Ok(None) => partition.on_store_failed(ErrorCode::UNKNOWN_TOPIC_ID.name(), now),
                        Err(code) => partition.on_store_failed(code.name(), now),
                    }
                });
            }
            (Kind::Store, Ok(Reply::Save(response))) => {
                let topics = response.topics.iter().flat_map(|topic| {
                    topic
                        .partitions
                        .iter()
                        .map(|entry| ((TopicId(topic.topic_id), entry.partition_index), entry.error_code))
                });
                let codes = topics.collect_map();
                self.each_instance(members, |id, partition| {
                    let code = codes.get(&(id.topic_id, id.partition)).copied().map(ErrorCode);
                    partition.on_saved(code.unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR), now);
                });
            }
            (Kind::Store, Err(error)) => {
                let reason = reason(error);
                self.each_instance(members, |_, partition| partition.on_store_failed(&reason, now));
            }
            (Kind::Shard, Ok(Reply::Shard(results))) => {
                assert_eq!(results.len(), members.len(), "one result for each operation");
                for (member, result) in members.into_iter().zip(results) {
                    self.each_instance([member], |_, partition| partition.on_operation(result.clone(), now));
                }
            }
            (Kind::Shard, Err(_)) => self.each_instance(members, |_, partition| {
                partition.on_operation(Err(ShardError::Rejected(ErrorCode::REQUEST_TIMED_OUT)), now);
            }),
            (Kind::Metadata, Ok(Reply::Metadata(response))) => self.on_metadata(members, &response, now),
            (Kind::Metadata, Err(error)) => self.retry(members, &reason(error), now),
            (Kind::Check(_), Ok(Reply::EpochEnds(response))) => {
                let topics = response.topics.iter();
                let ends = topics.flat_map(|topic| {
                    topic.partitions.iter().map(|end| ((&*topic.topic, end.partition), end))
                });
                self.on_checked(
                    members,
                    &ends.collect_map(),
                    |end| end.error_code,
                    now,
                    |partition, end| {
                        partition.on_epoch_end(LeaderEpoch(end.leader_epoch), Offset(end.end_offset));
                    },
                );
            }
            (Kind::Check(_), Ok(Reply::Offsets(response))) => {
                let offsets = response.topics.iter().flat_map(|topic| {
                    topic.partitions.iter().map(|found| ((&*topic.name, found.partition_index), found))
                });
                self.on_checked(
                    members,
                    &offsets.collect_map(),
                    |found| found.error_code,
                    now,
                    |partition, found| partition.on_offset(Offset(found.offset), now),
                );
            }
            (Kind::Check(endpoint), Err(error)) => {
                self.retry(members, &format!("{endpoint}: {}", reason(error)), now)
            }
            (Kind::Configs(ids), Ok(Reply::Configs(response))) => {
                self.on_configs(&ids, Ok(&response), elapsed, now)
            }
            (Kind::Configs(ids), Err(error)) => self.on_configs(&ids, Err(&reason(error)), elapsed, now),
            // The next reading renews a lease that has failed.
            (Kind::Leases, _) => {}
            (Kind::Audit, Ok(Reply::Audit(audit))) => {
                self.on_audit_step(members[0].generation, audit, elapsed, now)
            }
            (Kind::Audit, Err(error)) => {
                let reason = reason(error);
                self.each_pass(members, |partition| partition.on_audit_failed(&reason, now));
            }
            (kind, Ok(_)) => panic!("a call of the kind {kind:?} got the reply of another kind"),
        }
    }

    /// Visits the members of a local call, unless they were replaced since.
    fn each_instance(
        &mut self,
        members: impl IntoIterator<Item = Member>,
        mut visit: impl FnMut(PartitionId, &mut Partition),
    ) {
        for Member { id, generation: instance } in members {
            if let Some(partition) =
                self.partitions.get_mut(&id).filter(|partition| partition.instance() == instance)
            {
                visit(id, partition);
                self.changed.insert(id);
            }
        }
    }

    /// Visits the members of a call of the source, unless they have started over since.
    pub(super) fn each_pass(&mut self, members: Members, mut visit: impl FnMut(&mut Partition)) {
        for Member { id, generation: pass } in members {
            if let Some(partition) = self.partitions.get_mut(&id).filter(|partition| partition.pass() == pass)
            {
                visit(partition);
                self.changed.insert(id);
            }
        }
    }

    fn retry(&mut self, members: Members, reason: &str, now: Now) {
        self.each_pass(members, |partition| partition.on_source_failed(reason, now));
    }

    /// Passes each member's entry of `results` to `visit`, unless it is missing or `code` returns an error.
    fn on_checked<T>(
        &mut self,
        members: Members,
        results: &BTreeMap<(&str, i32), &T>,
        code: fn(&T) -> i16,
        now: Now,
        visit: impl Fn(&mut Partition, &T),
    ) {
        self.each_pass(members, |partition| {
            let topic = partition.assignment().topic.clone();
            let index = partition.assignment().id.partition;
            match results.get(&(&*topic, index)) {
                Some(result) if code(result) == 0 => visit(partition, result),
                Some(result) => partition.on_source_error(ErrorCode(code(result)), now),
                None => partition.on_source_failed("the response lacks the partition", now),
            }
        });
    }

    /// Passes each member its leader at the source, and assigns it to one of that broker's streams.
    fn on_metadata(&mut self, members: Members, response: &MetadataResponse, now: Now) {
        let brokers = response.brokers.iter().filter(|broker| broker.host.len() <= HOST_SIZE_MAX);
        let brokers = brokers.filter_map(|broker| {
            let port = broker.port.try_into().ok()?;
            Some((broker.node_id, Endpoint { id: broker.node_id, host: broker.host.as_str().into(), port }))
        });
        let brokers = brokers.collect_map();

        let topics =
            response.topics.iter().filter_map(|topic| Some((topic.name.as_deref()?, topic))).collect_map();
        let partitions = topics.iter().flat_map(|(name, topic)| {
            topic.partitions.iter().map(move |partition| ((*name, partition.partition_index), partition))
        });
        let partitions = partitions.collect_map();

        let stream_count =
            if brokers.len() * STREAMS_PER_BROKER > SHARED_STREAMS_MAX { 1 } else { STREAMS_PER_BROKER };

        // The streams of earlier lookups remain while they have members, so their number needs the limit too.
        if brokers.len().max(self.streams.len()) > BROKERS_MAX {
            return self.retry(members, &format!("the source has more than {BROKERS_MAX} brokers"), now);
        }

        // A broker's partitions are assigned to its streams in turn, by their number so far.
        let mut loads = BTreeMap::<i32, usize>::new();
        for (id, stream) in &self.streams {
            *loads.entry(id.endpoint.id).or_default() += stream.members.len();
        }

        self.each_pass(members, |partition| {
            let name = partition.assignment().topic.clone();
            let index = partition.assignment().id.partition;
            let topic = topics.get(&*name);
            let found = partitions.get(&(&*name, index));

            let leader = found.and_then(|found| {
                let endpoint = brokers.get(&found.leader_id)?.clone();
                let load = loads.entry(found.leader_id).or_default();
                *load += 1;
                let stream = StreamId { endpoint, index: (*load % stream_count) as u8 };
                Some(Leader { stream, epoch: LeaderEpoch(found.leader_epoch) })
            });

            // A topic that the response omits gets the code -1, UNKNOWN_SERVER_ERROR, and the lookup is
            // repeated. UNKNOWN_TOPIC_OR_PARTITION would count as a deletion at the source, and fail the
            // partition if it lasts.
            let lookup = Lookup {
                cluster_id: response.cluster_id.as_deref().unwrap_or_default(),
                topic_id: topic.map_or(TopicId::ZERO, |topic| TopicId(topic.topic_id)),
                leader: match (ErrorCode(topic.map_or(-1, |topic| topic.error_code)), found) {
                    (ErrorCode::NONE, None) => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
                    (ErrorCode::NONE, Some(_)) => leader.ok_or(ErrorCode::LEADER_NOT_AVAILABLE),
                    (code, _) => Err(code),
                },
            };
            partition.on_lookup(lookup, now);
        });
    }

    fn on_fetch_failed(&mut self, id: &StreamId, is_too_large: bool, reason: &str, now: Now) {
        let Some(stream) = self.streams.get_mut(id) else { return };
        stream.is_busy = false;
        stream.reset();

        // A response that was too large is fetched again with the higher limit. Only if that fails too do the
        // partitions get an error.
        stream.is_oversized = is_too_large && !stream.is_oversized;
        if !stream.is_oversized {
            let members = stream
                .targets()
                .iter()
                .map(|(id, (pass, _))| Member { id: *id, generation: *pass })
                .collect();
            self.retry(members, &format!("{}: {reason}", id.endpoint), now);
        }
    }

    fn on_fetched(&mut self, id: &StreamId, response: &FetchResponse, elapsed: Duration, now: Now) {
        if response.error_code != 0 {
            return self.on_fetch_failed(id, false, ErrorCode(response.error_code).name(), now);
        }
        let Some(stream) = self.streams.get_mut(id) else { return };

        // A response has either the names of its topics or their ids.
        let fetched = response.responses.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|data| ((&*topic.topic, TopicId(topic.topic_id), data.partition_index), data))
        });
        let fetched = fetched.collect_map();
        let size: usize = fetched.values().filter_map(|data| Some(data.records.as_ref()?.len())).sum();

        stream.is_busy = false;
        stream.on_response(response.session_id);
        stream.adapt(size, elapsed, self.round_trip);

        for (member, (pass, target)) in stream.targets() {
            let Some(partition) =
                self.partitions.get_mut(member).filter(|partition| partition.pass() == *pass)
            else {
                continue;
            };
            let by_id = || fetched.get(&("", target.topic_id, member.partition));
            let data = fetched.get(&(&*target.topic, TopicId::ZERO, member.partition)).or_else(by_id);
            if partition.on_fetched(data.copied(), now) {
                self.changed.insert(*member);
            }
        }

        self.count_fetched(size, elapsed, now);
    }

    /// Charges `size` bytes, which have taken `elapsed` to arrive, to the throttle.
    pub(super) fn count_fetched(&mut self, size: usize, elapsed: Duration, now: Now) {
        self.fetched_size += size as u64;
        if let Some(rate) = self.settings.bytes_per_second {
            // The transfer itself counts toward the time that these bytes may take.
            let sent_at = Monotonic(now.mono.0.saturating_sub(elapsed.as_nanos() as u64));
            self.throttled_until =
                self.throttled_until.max(sent_at) + Duration::from_secs_f64(size as f64 / rate as f64);
        }
    }
}
