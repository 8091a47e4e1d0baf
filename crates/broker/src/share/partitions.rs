//! This shard's partitions as share groups work through them: from the first fetch of a member to the end of the last
//! member's session.
//!
//! ```text
//!   first fetch ──► loading ──► starting: the start is written ──► active ──► no sessions, nothing to write: gone
//!                      └── failed: told once, then loaded anew
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_coordinator::share_partition::{SharePartition, Write, WriteOutcome, WriteToken};
use ottla_coordinator::share_state::{PartitionState, SharePartitionKey, ShareStateResponse};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::messages::list_offsets_response::ListOffsetsResponse;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId};

use super::settings::OffsetReset;
use super::{Acknowledge, Member, Refused, ShareMessage, persister, refused};
use crate::purgatory::ParkedId;
use crate::request::ShardId;
use crate::shard::{OwnRequest, Shard};

/// One partition as one group works through it, in one life here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PlaceKey {
    pub id: PartitionId,
    pub group: Arc<str>,
    /// No later life has the same.
    life: u64,
}

impl PlaceKey {
    pub fn state_key(&self) -> SharePartitionKey {
        SharePartitionKey {
            group: Arc::clone(&self.group),
            topic_id: self.id.topic_id,
            partition: self.id.partition,
        }
    }
}

pub(super) enum PlaceState {
    /// Its state is being read.
    Loading,
    /// It is known, and where to begin is being looked up.
    Finding(PartitionState),
    /// Where it begins is being written.
    Starting(Box<SharePartition>),
    Active(Box<SharePartition>),
    /// It cannot be served. Whoever asks next is told; who asks after that has it loaded anew.
    Failed(Refused),
}

pub(super) struct Place {
    life: u64,
    pub state: PlaceState,
    /// The members that fetch here.
    pub members: BTreeSet<Arc<str>>,
    /// The last fetch of each that got nothing.
    watchers: BTreeMap<Arc<str>, (ShardId, ParkedId)>,
    /// The high watermark when somebody got nothing.
    seen: Offset,
    /// Writes that are under way, and who waits for them.
    writes: BTreeMap<WriteToken, Option<(ShardId, ParkedId)>>,
}

/// By partition and group.
pub(super) type Places = BTreeMap<(PartitionId, Arc<str>), Place>;

/// What of this shard's partitions share groups read.
pub(crate) struct SharePartitions {
    pub(super) places: Places,
    lives: u64,
    /// No lock expires before.
    pub deadline: Monotonic,
}

impl Default for SharePartitions {
    fn default() -> Self {
        Self { places: BTreeMap::new(), lives: 0, deadline: Monotonic::NEVER }
    }
}

impl SharePartitions {
    fn place(&mut self, key: &PlaceKey) -> Option<&mut Place> {
        let place = self.places.get_mut(&(key.id, Arc::clone(&key.group)))?;
        (place.life == key.life).then_some(place)
    }

    /// The names of a partition's places.
    fn keys_of(&self, id: PartitionId) -> Vec<PlaceKey> {
        let from = (id, Arc::from(""));
        let places = self.places.range(from..).take_while(|((at, _), _)| *at == id);
        places
            .map(|((id, group), place)| PlaceKey { id: *id, group: Arc::clone(group), life: place.life })
            .collect()
    }

    fn keys(&self) -> Vec<PlaceKey> {
        let places = self.places.iter();
        places
            .map(|((id, group), place)| PlaceKey { id: *id, group: Arc::clone(group), life: place.life })
            .collect()
    }
}

impl Place {
    /// `watcher` got nothing: it is told when there may be something.
    pub fn watch(&mut self, member: &Arc<str>, watcher: (ShardId, ParkedId), high_watermark: Offset) {
        self.watchers.insert(Arc::clone(member), watcher);
        self.seen = high_watermark;
    }
}

/// A member fetches a partition of this shard, which is loaded if need be.
pub(super) fn open(shard: &mut Shard, id: PartitionId, member: &Member, now: Now) {
    let Member { group, id: member } = member;
    let Some(partition) = shard.partitions.get(&id).filter(|partition| partition.is_leader) else { return };
    let leader_epoch = partition.leader_epoch;
    let partitions = &mut shard.share.partitions;
    if let Some(place) = partitions.places.get_mut(&(id, Arc::clone(group))) {
        place.members.insert(Arc::clone(member));
        return;
    }
    partitions.lives += 1;
    let life = partitions.lives;
    let place = Place {
        life,
        state: PlaceState::Loading,
        members: BTreeSet::from([Arc::clone(member)]),
        watchers: BTreeMap::new(),
        seen: Offset::UNKNOWN,
        writes: BTreeMap::new(),
    };
    partitions.places.insert((id, Arc::clone(group)), place);
    persister::load(shard, &PlaceKey { id, group: Arc::clone(group), life }, leader_epoch, now);
}

/// The share coordinator has told what it knows. Source: Kafka `SharePartition.maybeInitialize`.
pub(super) fn loaded(shard: &mut Shard, key: &PlaceKey, answer: ShareStateResponse, now: Now) {
    let state = match answer {
        ShareStateResponse::State(state) => state,
        ShareStateResponse::Refused(error, text) => return fail(shard, key, &to_client(error, text)),
        _ => return fail(shard, key, &refused(ErrorCode::UNKNOWN_SERVER_ERROR)),
    };
    if state.start_offset != Offset::UNKNOWN {
        let start_offset = state.start_offset;
        return start(shard, key, &state, start_offset, now);
    }
    let Some(partition) = shard.partitions.get_mut(&key.id) else {
        return fail(shard, key, &refused(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    };
    let (high_watermark, topic) = (partition.high_watermark, partition.topic.to_string());
    let log_start = partition.open_log().map_or(Offset::ZERO, |log| log.log_start_offset());
    let duration = match shard.share_offset_reset(&key.group) {
        OffsetReset::Latest => return start(shard, key, &state, high_watermark, now),
        OffsetReset::Earliest => return start(shard, key, &state, log_start, now),
        OffsetReset::ByDuration(duration) => duration,
    };
    if let Some(place) = shard.share.partitions.place(key) {
        place.state = PlaceState::Finding(state);
    }
    let age_ms = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    let partition = ListOffsetsPartition {
        partition_index: key.id.partition,
        current_leader_epoch: LeaderEpoch::UNKNOWN.0,
        timestamp: now.wall.0.saturating_sub(age_ms).max(0),
    };
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic { name: topic, partitions: vec![partition] }],
        ..ListOffsetsRequest::default()
    };
    shard.ask_own(&request, OwnRequest::ShareStart(key.clone()), now);
}

/// It is known where a group begins that begins by time: with the latest record if there is none so young.
pub(crate) fn start_found(shard: &mut Shard, key: &PlaceKey, answer: Option<&ListOffsetsResponse>, now: Now) {
    let found = answer.and_then(|answer| answer.topics.first()?.partitions.first());
    let Some(found) = found.filter(|found| found.error_code == 0) else {
        return fail(shard, key, &refused(ErrorCode::UNKNOWN_SERVER_ERROR));
    };
    let latest = shard.partitions.get(&key.id).map_or(Offset::ZERO, |partition| partition.high_watermark);
    let start_offset = if found.offset < 0 { latest } else { Offset(found.offset) };
    let place = shard.share.partitions.place(key);
    if let Some(PlaceState::Finding(state)) = place.map(|place| &place.state) {
        let state = state.clone();
        start(shard, key, &state, start_offset, now);
    }
}

fn start(shard: &mut Shard, key: &PlaceKey, state: &PartitionState, start_offset: Offset, now: Now) {
    let limits = shard.share_limits(&key.group);
    let Some(partition) = shard.partitions.get(&key.id).filter(|partition| partition.is_leader) else {
        return fail(shard, key, &refused(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    };
    let leader_epoch = partition.leader_epoch;
    let mut active = match SharePartition::new(state, start_offset, leader_epoch, limits) {
        Ok(active) => Box::new(active),
        Err(error) => {
            tracing::error!(partition = %key.id, group = &*key.group, %error, "share partition cannot be loaded");
            return fail(shard, key, &refused(ErrorCode::UNKNOWN_SERVER_ERROR));
        }
    };
    let is_new = state.start_offset == Offset::UNKNOWN;
    let write = is_new.then(|| active.write_start());
    let Some(place) = shard.share.partitions.place(key) else { return };
    place.state = if is_new { PlaceState::Starting(active) } else { PlaceState::Active(active) };
    match write {
        Some(write) => persist(shard, key, write, None, now),
        None => notify(shard, key),
    }
}

/// Has a change written. `waiter` is answered when it is.
fn persist(shard: &mut Shard, key: &PlaceKey, write: Write, waiter: Option<(ShardId, ParkedId)>, now: Now) {
    if let Some(place) = shard.share.partitions.place(key) {
        place.writes.insert(write.token, waiter);
        persister::write(shard, key, write, now);
    }
}

/// The share coordinator has written a change, or not.
pub(super) fn written(
    shard: &mut Shard,
    key: &PlaceKey,
    token: WriteToken,
    answer: ShareStateResponse,
    now: Now,
) {
    let error = match answer {
        ShareStateResponse::Refused(error, text) => Some((error, to_client(error, text))),
        _ => None,
    };
    let Some(place) = shard.share.partitions.place(key) else { return };
    let waiter = place.writes.remove(&token).flatten();
    let (mut has_news, mut deadline) = (false, Monotonic::NEVER);
    place.state = match std::mem::replace(&mut place.state, PlaceState::Loading) {
        PlaceState::Starting(active) => {
            has_news = true;
            match &error {
                None => PlaceState::Active(active),
                Some((_, refused)) => PlaceState::Failed(refused.clone()),
            }
        }
        PlaceState::Active(mut active) => {
            let outcome = if error.is_none() { WriteOutcome::Written } else { WriteOutcome::Failed };
            has_news = active.written(token, outcome, now.mono);
            deadline = active.poll_deadline();
            PlaceState::Active(active)
        }
        state => state,
    };
    shard.share.partitions.deadline = shard.share.partitions.deadline.min(deadline);
    if let Some((shard_id, waiter)) = waiter {
        let error = error.as_ref().map(|(_, refused)| refused.clone());
        let message = ShareMessage::Acknowledged { waiter, partition: key.id, error };
        shard.tell_share(shard_id, message);
    }
    match error {
        // Somebody else leads the partition, or the group begins elsewhere: what is known here is not true any more.
        Some((
            ErrorCode::FENCED_LEADER_EPOCH
            | ErrorCode::FENCED_STATE_EPOCH
            | ErrorCode::GROUP_ID_NOT_FOUND
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::INVALID_REQUEST,
            refused,
        )) => fail(shard, key, &refused),
        _ if has_news => notify(shard, key),
        _ => {}
    }
    forget_idle(shard, key);
}

/// Takes what a member says of records of this shard's partitions.
pub(super) fn acknowledge(shard: &mut Shard, said: Acknowledge, now: Now) {
    let Acknowledge { from, waiter, member: Member { group, id: member }, partitions } = said;
    for (id, acknowledgements) in partitions {
        let place = shard.share.partitions.places.get_mut(&(id, Arc::clone(&group)));
        let (life, result) = match place {
            Some(Place { life, state: PlaceState::Active(active), .. }) => {
                let result = active.acknowledge(&member, &acknowledgements, now.mono);
                let deadline = active.poll_deadline();
                shard.share.partitions.deadline = shard.share.partitions.deadline.min(deadline);
                (*life, result.map_err(|refusal| (refusal.code(), refusal.text().to_owned())))
            }
            // The broker has started since, or the last session has ended: nobody holds anything.
            _ => (0, Err(refused(shard.acknowledge_nowhere(id)))),
        };
        let key = PlaceKey { id, group: Arc::clone(&group), life };
        match result {
            Ok(Some(write)) => persist(shard, &key, write, Some((from, waiter)), now),
            Ok(None) => {
                shard.tell_share(from, ShareMessage::Acknowledged { waiter, partition: id, error: None });
            }
            Err(error) => {
                let error = Some(error);
                shard.tell_share(from, ShareMessage::Acknowledged { waiter, partition: id, error });
            }
        }
    }
}

/// A member's session has ended: what it holds is for others.
pub(super) fn end_session(shard: &mut Shard, member: &Member, now: Now) {
    for key in shard.share.partitions.keys() {
        let Some(place) = shard.share.partitions.place(&key).filter(|_| key.group == member.group) else {
            continue;
        };
        if !place.members.remove(&member.id) {
            continue;
        }
        place.watchers.remove(&member.id);
        if let PlaceState::Active(active) = &mut place.state
            && let Some(write) = active.release(&member.id)
        {
            persist(shard, &key, write, None, now);
        }
        forget_idle(shard, &key);
    }
}

/// Lets go of a place that nobody fetches from, when everything is written.
fn forget_idle(shard: &mut Shard, key: &PlaceKey) {
    let place = shard.share.partitions.place(key);
    if place.is_some_and(|place| place.members.is_empty() && place.writes.is_empty()) {
        shard.share.partitions.places.remove(&(key.id, Arc::clone(&key.group)));
    }
}

/// A place cannot be served: whoever waits for it asks again, and is told.
fn fail(shard: &mut Shard, key: &PlaceKey, refused: &Refused) {
    let Some(place) = shard.share.partitions.place(key) else { return };
    place.state = PlaceState::Failed(refused.clone());
    let waiting = std::mem::take(&mut place.writes);
    for (from, waiter) in waiting.into_values().flatten() {
        let message = ShareMessage::Acknowledged { waiter, partition: key.id, error: Some(refused.clone()) };
        shard.tell_share(from, message);
    }
    notify(shard, key);
}

/// Whoever got nothing may get something now.
fn notify(shard: &mut Shard, key: &PlaceKey) {
    let Some(place) = shard.share.partitions.place(key) else { return };
    for (watcher, waiter) in std::mem::take(&mut place.watchers).into_values() {
        shard.tell_share(watcher, ShareMessage::News { waiter });
    }
}

impl Shard {
    /// Why nothing of a partition can be acknowledged that no share group reads here.
    fn acknowledge_nowhere(&self, id: PartitionId) -> ErrorCode {
        match self.partitions.get(&id) {
            Some(partition) if !partition.is_leader => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            Some(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            None => self.missing_partition_error(id),
        }
    }

    /// Locks may have expired.
    pub(crate) fn tick_share_partitions(&mut self, now: Now) {
        if self.share.partitions.deadline > now.mono {
            return;
        }
        let mut deadline = Monotonic::NEVER;
        for key in self.share.partitions.keys() {
            let Some(place) = self.share.partitions.place(&key) else { continue };
            let PlaceState::Active(active) = &mut place.state else { continue };
            let write = active.expire(now.mono);
            deadline = deadline.min(active.poll_deadline());
            if let Some(write) = write {
                persist(self, &key, write, None, now);
                notify(self, &key);
            }
        }
        self.share.partitions.deadline = deadline;
    }

    /// The high watermark of a partition may be another.
    pub(crate) fn wake_share_fetches(&mut self, id: PartitionId) {
        if self.share.partitions.places.is_empty() {
            return;
        }
        let Some(high_watermark) = self.partitions.get(&id).map(|partition| partition.high_watermark) else {
            return;
        };
        for key in self.share.partitions.keys_of(id) {
            let has_moved = |place: &mut Place| place.seen != high_watermark;
            if self.share.partitions.place(&key).is_some_and(has_moved) {
                notify(self, &key);
            }
        }
    }

    /// The partition is led here no longer, or is gone.
    pub(crate) fn drop_share_partition(&mut self, id: PartitionId) {
        let is_here = self.partitions.contains_key(&id);
        let error =
            if is_here { ErrorCode::NOT_LEADER_OR_FOLLOWER } else { self.missing_partition_error(id) };
        let error = refused(error);
        for key in self.share.partitions.keys_of(id) {
            fail(self, &key, &error);
            self.share.partitions.places.remove(&(key.id, key.group));
        }
    }

    /// The configs of groups may be others.
    pub(crate) fn configure_share_partitions(&mut self) {
        for key in self.share.partitions.keys() {
            let limits = self.share_limits(&key.group);
            if let Some(Place { state: PlaceState::Active(active) | PlaceState::Starting(active), .. }) =
                self.share.partitions.place(&key)
            {
                active.set_limits(limits);
            }
        }
    }
}

/// What a client is told of an error of a share coordinator. Source: Kafka `SharePartition.fetchPersisterError`.
fn to_client(error: ErrorCode, text: String) -> Refused {
    let code = match error {
        ErrorCode::NOT_COORDINATOR
        | ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => error,
        ErrorCode::FENCED_LEADER_EPOCH | ErrorCode::FENCED_STATE_EPOCH => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        _ => ErrorCode::UNKNOWN_SERVER_ERROR,
    };
    (code, text)
}
