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
use ottla_coordinator::share_state::{PartitionState, ShareStateResponse};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::messages::list_offsets_response::ListOffsetsResponse;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId};

use super::settings::OffsetReset;
use super::{SharePartitionManager, persister};
use crate::request::{RequestId, ShardId};
use crate::shard::context::ShardContext;
use crate::shard::purgatory::ParkedId;
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::InterShardMessage;
use crate::shard::rpc::fan_out::SubResponse;
use crate::shard::rpc::outbound::OutboundRequestKind;
use crate::shard::rpc::share::{Acknowledge, Member, PlaceKey, Refused, refused};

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
    writes: BTreeMap<WriteToken, Option<RequestId>>,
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
pub(super) fn open(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    id: PartitionId,
    member: &Member,
) {
    let Member { group, id: member } = member;
    let Some(partition) = replicas.partition(id).filter(|partition| partition.is_leader) else { return };
    let leader_epoch = partition.leader_epoch;
    let partitions = &mut share.share_partitions;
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
    persister::load(share, cx, &PlaceKey { id, group: Arc::clone(group), life }, leader_epoch);
}

/// The share coordinator has told what it knows. Source: Kafka `SharePartition.maybeInitialize`.
pub(super) fn loaded(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    key: &PlaceKey,
    answer: ShareStateResponse,
    now: Now,
) {
    let state = match answer {
        ShareStateResponse::State(state) => state,
        ShareStateResponse::Refused(error, text) => return fail(share, cx, key, &to_client(error, text)),
        _ => return fail(share, cx, key, &refused(ErrorCode::UNKNOWN_SERVER_ERROR)),
    };
    if state.start_offset != Offset::UNKNOWN {
        let start_offset = state.start_offset;
        return start(share, cx, replicas, key, &state, start_offset);
    }
    let Some(partition) = replicas.partition_mut(key.id) else {
        return fail(share, cx, key, &refused(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    };
    let (high_watermark, topic) = (partition.high_watermark, partition.topic.to_string());
    let log_start = partition.open_log().map_or(Offset::ZERO, |log| log.log_start_offset());
    let duration = match cx.share_offset_reset(&key.group) {
        OffsetReset::Latest => return start(share, cx, replicas, key, &state, high_watermark),
        OffsetReset::Earliest => return start(share, cx, replicas, key, &state, log_start),
        OffsetReset::ByDuration(duration) => duration,
    };
    if let Some(place) = share.share_partitions.place(key) {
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
    cx.rpc.send_internal(&request, OutboundRequestKind::ShareStart(key.clone()));
}

/// It is known where a group begins that begins by time: with the latest record if there is none so young.
pub(crate) fn start_found(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    key: &PlaceKey,
    answer: Option<&ListOffsetsResponse>,
) {
    let found = answer.and_then(|answer| answer.topics.first()?.partitions.first());
    let Some(found) = found.filter(|found| found.error_code == 0) else {
        return fail(share, cx, key, &refused(ErrorCode::UNKNOWN_SERVER_ERROR));
    };
    let latest = replicas.partition(key.id).map_or(Offset::ZERO, |partition| partition.high_watermark);
    let start_offset = if found.offset < 0 { latest } else { Offset(found.offset) };
    let place = share.share_partitions.place(key);
    if let Some(PlaceState::Finding(state)) = place.map(|place| &place.state) {
        let state = state.clone();
        start(share, cx, replicas, key, &state, start_offset);
    }
}

fn start(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    key: &PlaceKey,
    state: &PartitionState,
    start_offset: Offset,
) {
    let limits = cx.share_limits(&key.group);
    let Some(partition) = replicas.partition(key.id).filter(|partition| partition.is_leader) else {
        return fail(share, cx, key, &refused(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    };
    let leader_epoch = partition.leader_epoch;
    let mut active = match SharePartition::new(state, start_offset, leader_epoch, limits) {
        Ok(active) => Box::new(active),
        Err(error) => {
            tracing::error!(partition = %key.id, group = &*key.group, %error, "share partition cannot be loaded");
            return fail(share, cx, key, &refused(ErrorCode::UNKNOWN_SERVER_ERROR));
        }
    };
    let is_new = state.start_offset == Offset::UNKNOWN;
    let write = is_new.then(|| active.write_start());
    let Some(place) = share.share_partitions.place(key) else { return };
    place.state = if is_new { PlaceState::Starting(active) } else { PlaceState::Active(active) };
    match write {
        Some(write) => persist(share, cx, key, write, None),
        None => notify(share, cx, key),
    }
}

/// Has a change written. `waiter` is answered when it is.
fn persist(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    key: &PlaceKey,
    write: Write,
    waiter: Option<RequestId>,
) {
    if let Some(place) = share.share_partitions.place(key) {
        place.writes.insert(write.token, waiter);
        persister::write(share, cx, key, write);
    }
}

/// The share coordinator has written a change, or not.
pub(super) fn written(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    key: &PlaceKey,
    token: WriteToken,
    answer: ShareStateResponse,
    now: Now,
) {
    let error = match answer {
        ShareStateResponse::Refused(error, text) => Some((error, to_client(error, text))),
        _ => None,
    };
    let Some(place) = share.share_partitions.place(key) else { return };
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
    share.share_partitions.deadline = share.share_partitions.deadline.min(deadline);
    if let Some(reply_to) = waiter {
        let error = error.as_ref().map(|(_, refused)| refused.clone());
        cx.rpc.reply(reply_to, SubResponse::ShareAcknowledge { partition: key.id, error });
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
        )) => fail(share, cx, key, &refused),
        _ if has_news => notify(share, cx, key),
        _ => {}
    }
    forget_idle(share, key);
}

/// Takes what a member says of records of this shard's partitions.
pub(super) fn acknowledge(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    reply_to: RequestId,
    request: Acknowledge,
    now: Now,
) {
    let Acknowledge { member: Member { group, id: member }, partition: id, acknowledgements } = request;
    let place = share.share_partitions.places.get_mut(&(id, Arc::clone(&group)));
    let (life, result) = match place {
        Some(Place { life, state: PlaceState::Active(active), .. }) => {
            let result = active.acknowledge(&member, &acknowledgements, now.mono);
            let deadline = active.poll_deadline();
            share.share_partitions.deadline = share.share_partitions.deadline.min(deadline);
            (*life, result.map_err(|refusal| (refusal.code(), refusal.text().to_owned())))
        }
        // The broker has started since, or the last session has ended: nobody holds anything.
        _ => (0, Err(refused(SharePartitionManager::acknowledge_nowhere(cx, replicas, id)))),
    };
    let key = PlaceKey { id, group: Arc::clone(&group), life };
    match result {
        Ok(Some(write)) => persist(share, cx, &key, write, Some(reply_to)),
        result => {
            cx.rpc.reply(reply_to, SubResponse::ShareAcknowledge { partition: id, error: result.err() })
        }
    }
}

/// A member's session has ended: what it holds is for others.
pub(super) fn end_session(share: &mut SharePartitionManager, cx: &mut ShardContext, member: &Member) {
    for key in share.share_partitions.keys() {
        let Some(place) = share.share_partitions.place(&key).filter(|_| key.group == member.group) else {
            continue;
        };
        if !place.members.remove(&member.id) {
            continue;
        }
        place.watchers.remove(&member.id);
        if let PlaceState::Active(active) = &mut place.state
            && let Some(write) = active.release(&member.id)
        {
            persist(share, cx, &key, write, None);
        }
        forget_idle(share, &key);
    }
}

/// Lets go of a place that nobody fetches from, when everything is written.
fn forget_idle(share: &mut SharePartitionManager, key: &PlaceKey) {
    let place = share.share_partitions.place(key);
    if place.is_some_and(|place| place.members.is_empty() && place.writes.is_empty()) {
        share.share_partitions.places.remove(&(key.id, Arc::clone(&key.group)));
    }
}

/// A place cannot be served: whoever waits for it asks again, and is told.
fn fail(share: &mut SharePartitionManager, cx: &mut ShardContext, key: &PlaceKey, refused: &Refused) {
    let Some(place) = share.share_partitions.place(key) else { return };
    place.state = PlaceState::Failed(refused.clone());
    let waiting = std::mem::take(&mut place.writes);
    for reply_to in waiting.into_values().flatten() {
        let error = Some(refused.clone());
        cx.rpc.reply(reply_to, SubResponse::ShareAcknowledge { partition: key.id, error });
    }
    notify(share, cx, key);
}

/// Whoever got nothing may get something now.
fn notify(share: &mut SharePartitionManager, cx: &mut ShardContext, key: &PlaceKey) {
    let Some(place) = share.share_partitions.place(key) else { return };
    for (watcher, waiter) in std::mem::take(&mut place.watchers).into_values() {
        cx.rpc.send_to_shard(watcher, InterShardMessage::ShareRecordsAvailable { waiter });
    }
}

impl SharePartitionManager {
    /// Why nothing of a partition can be acknowledged that no share group reads here.
    fn acknowledge_nowhere(cx: &ShardContext, replicas: &ReplicaManager, id: PartitionId) -> ErrorCode {
        match replicas.partition(id) {
            Some(partition) if !partition.is_leader => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            Some(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            None => cx.missing_partition_error(id),
        }
    }

    /// Locks may have expired.
    pub(super) fn tick_share_partitions(&mut self, cx: &mut ShardContext, now: Now) {
        if self.share_partitions.deadline > now.mono {
            return;
        }
        let mut deadline = Monotonic::NEVER;
        for key in self.share_partitions.keys() {
            let Some(place) = self.share_partitions.place(&key) else { continue };
            let PlaceState::Active(active) = &mut place.state else { continue };
            let write = active.expire(now.mono);
            deadline = deadline.min(active.poll_deadline());
            if let Some(write) = write {
                persist(self, cx, &key, write, None);
                notify(self, cx, &key);
            }
        }
        self.share_partitions.deadline = deadline;
    }

    /// The high watermark of a partition may be another.
    pub(crate) fn wake_share_fetches(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
    ) {
        if self.share_partitions.places.is_empty() {
            return;
        }
        let Some(high_watermark) = replicas.partition(id).map(|partition| partition.high_watermark) else {
            return;
        };
        for key in self.share_partitions.keys_of(id) {
            let has_moved = |place: &mut Place| place.seen != high_watermark;
            if self.share_partitions.place(&key).is_some_and(has_moved) {
                notify(self, cx, &key);
            }
        }
    }

    /// The partition is led here no longer, or is gone.
    pub(crate) fn drop_share_partition(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
    ) {
        let is_here = replicas.partition(id).is_some();
        let error = if is_here { ErrorCode::NOT_LEADER_OR_FOLLOWER } else { cx.missing_partition_error(id) };
        let error = refused(error);
        for key in self.share_partitions.keys_of(id) {
            fail(self, cx, &key, &error);
            self.share_partitions.places.remove(&(key.id, key.group));
        }
    }

    /// The configs of groups may be others.
    pub(crate) fn configure_share_partitions(&mut self, cx: &mut ShardContext) {
        for key in self.share_partitions.keys() {
            let limits = cx.share_limits(&key.group);
            if let Some(Place { state: PlaceState::Active(active) | PlaceState::Starting(active), .. }) =
                self.share_partitions.place(&key)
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
