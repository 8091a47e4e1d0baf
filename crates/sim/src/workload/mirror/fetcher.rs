//! The host of one node's [`Fetcher`]. It outlives the node's crashes and learns of metadata late, so former
//! leaders keep calling. It also restarts at random, while its calls continue.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ottla_metadata::config::{TopicConfig, mirrors};
use ottla_mirror::{
    Assignment, Audit, AuditRequest, Call, CallError, Fetcher, Operation, Reply, Settings, ShardError,
    StreamId, state,
};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::offset_commit_response::OffsetCommitResponse;
use ottla_protocol::mirror::{MirrorAction, MirrorPosition};
use ottla_protocol::record::reader::RecordReader;

use super::tasks::{CALL_TASK, Inbox};
use super::{EXPIRING, Mirror, NAME};
use crate::client::{Client, CoordinatorType};
use crate::event::Event;
use crate::kernel::{MS, SECOND};
use crate::machine::broker_id;
use crate::network::RequestError;
use crate::process::MirrorCall;

/// Maximum time to wait for a shard.
const SHARD_TIMEOUT: u64 = 2 * SECOND;

/// The clients of the streams that have no fetch in flight.
type Streams = Rc<RefCell<BTreeMap<StreamId, Client>>>;

/// Runs the fetcher of a node until the promotion is complete.
pub async fn run(mirror: Rc<Mirror>, node: usize) {
    let sim = mirror.target.sim.clone();
    let defaults = TopicConfig::default();
    let now = || mirror.now();
    while !mirror.is_promoted.get() {
        let mut fetcher = Fetcher::new(NAME);
        let inbox = Inbox::new(&sim);
        let streams = Streams::default();
        let bytes_per_second = sim.chance(200).then_some(100_000);
        fetcher.configure(Settings {
            bytes_per_second,
            follows_log_start: sim.chance(300),
            refresh_interval: Duration::from_secs(5),
        });

        let restart_at = sim.now() + sim.range(SECOND, 100 * SECOND);
        let mut update_at = 0;
        while sim.now() < restart_at && !mirror.is_promoted.get() {
            // The host usually sees new metadata within half a second, and sometimes only after ten.
            if update_at <= sim.now() {
                update_at = sim.now() + if sim.chance(30) { 10 * SECOND } else { 500 * MS };
                let assignments =
                    Assignment::all(&mirror.image(), broker_id(node), &defaults).into_values().flatten();
                fetcher.assign(assignments.collect());
                for status in fetcher.statuses(now()) {
                    mirror.observe(status);
                }
            }

            while let Some((ticket, call)) = fetcher.poll_call(now()) {
                let mirror = Rc::clone(&mirror);
                let inbox = Rc::clone(&inbox);
                let streams = Rc::clone(&streams);
                // The task of a call of the source runs in the source's kernel.
                let is_local = match &call {
                    Call::Audit(audit) => audit.request().stream.is_none(),
                    call => matches!(call, Call::Load(_) | Call::Save(_) | Call::Shard(_)),
                };
                let kernel = if is_local { &mirror.target.sim } else { &mirror.source.sim }.clone();
                kernel.spawn(CALL_TASK, async move {
                    inbox.push((ticket, perform(&mirror, node, &streams, call).await))
                });
            }

            let deadline = fetcher.poll_deadline(now().mono).0.min(update_at);
            if let Some((ticket, result)) = inbox.pop(deadline.saturating_sub(sim.now()).max(1)).await {
                sim.log(|| format!("fetcher {}: {}", node + 1, describe(&result)));
                fetcher.on_result(ticket, result, now());
            }
        }

        streams.borrow_mut().values_mut().for_each(Client::disconnect_all);
    }
}

fn describe(result: &Result<Reply, CallError>) -> String {
    let Ok(Reply::Fetch(response)) = result else { return format!("{result:?}") };
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions).map(|data| {
        (
            data.partition_index,
            data.error_code,
            data.high_watermark,
            data.records.as_ref().map(bytes::Bytes::len),
        )
    });
    format!("fetched {:?}, error {}", partitions.collect::<Vec<_>>(), response.error_code)
}

/// Performs a call of the fetcher of `node`, on the source or on the target.
async fn perform(mirror: &Mirror, node: usize, streams: &Streams, call: Call) -> Result<Reply, CallError> {
    let mut local = mirror.client(&mirror.target);
    let mut source = mirror.client(&mirror.source);
    let group = mirrors::group_id(NAME);
    let machine = |id: i32| id as usize - 1;
    let result = match call {
        Call::Load(request) => {
            let code = |response: &_| state::loaded(response).err().map_or(0, |code| code.0);
            local
                .call_coordinator(CoordinatorType::Group, &group, &request, code)
                .await
                .map(|(response, _)| Reply::Load(response))
        }
        Call::Save(request) => {
            let code = |_: &OffsetCommitResponse| 0;
            local
                .call_coordinator(CoordinatorType::Group, &group, &request, code)
                .await
                .map(|(response, _)| Reply::Save(response))
        }
        Call::Shard(operations) => Ok(Reply::Shard(call_shards(mirror, node, operations).await)),
        Call::Metadata(request) => source.call(source.any_node(), &request).await.map(Reply::Metadata),
        Call::Configs(request) => source.call(source.any_node(), &request).await.map(Reply::Configs),
        Call::Audit(audit) => return audit_step(mirror, node, audit).await,
        Call::EpochEnds(broker, request) => {
            source.call(machine(broker.id), &request).await.map(Reply::EpochEnds)
        }
        Call::Offsets(broker, request) => source.call(machine(broker.id), &request).await.map(Reply::Offsets),
        Call::Fetch { stream, mut request, .. } => {
            let mut client =
                streams.borrow_mut().remove(&stream).unwrap_or_else(|| mirror.client(&mirror.source));

            // Small responses leave a backlog, and long polls save events.
            request.max_bytes = request.max_bytes.min([300, 3_000, 1 << 20][client.sim.index(3)]);
            request.max_wait_ms *= 4;

            let mut result = if client.was_disconnected(machine(stream.endpoint.id)) {
                Err(RequestError::Disconnected)
            } else {
                client.call(machine(stream.endpoint.id), &request).await.map(Reply::Fetch)
            };

            // The records of a starved topic are dropped, so that its copy falls behind.
            if let (Some(starved), Ok(Reply::Fetch(response))) = (mirror.starved_topic.get(), &mut result) {
                let topics = response.responses.iter_mut().filter(|topic| topic.topic_id == starved.0);
                for data in topics.flat_map(|topic| &mut topic.partitions) {
                    data.records = None;
                }
                client.sim.sleep(100 * MS).await;
            }

            // The fetcher may notice a failure so late that a source which has lost records has written past
            // the end of the copy again.
            if result.is_ok() {
                streams.borrow_mut().insert(stream, client);
            } else if client.sim.nodes() == 1 && client.sim.chance(500) {
                client.sim.sleep(client.sim.range(0, 20 * SECOND)).await;
            }
            result
        }
    };

    local.disconnect_all();
    source.disconnect_all();
    result.map_err(|error| CallError::Failed(error.to_string()))
}

async fn audit_step(mirror: &Mirror, node: usize, mut audit: Box<Audit>) -> Result<Reply, CallError> {
    let AuditRequest { stream, request, .. } = audit.request();
    let mut client = mirror.client(if stream.is_some() { &mirror.source } else { &mirror.target });
    let machine = stream.map_or(node, |stream| stream.endpoint.id as usize - 1);
    let result = client.call(machine, &request).await;
    client.disconnect_all();

    let response = result.map_err(|error| CallError::Failed(error.to_string()))?;
    audit.on_response(&response, &RecordReader::standalone(Audit::SIZE_MAX)).map_err(CallError::Failed)?;
    Ok(Reply::Audit(audit))
}

/// Sends `operations` to the shards of a node at once, and returns their results in the same order.
async fn call_shards(
    mirror: &Mirror,
    machine: usize,
    operations: Vec<Operation>,
) -> Vec<Result<MirrorPosition, ShardError>> {
    let sim = &mirror.target.sim;
    let send = |operation: Operation| {
        let request = operation.prepare()?;
        let inbox = Inbox::new(sim);

        // The tiering checker must know that the deletion of these records was requested.
        if let MirrorAction::DeleteBefore(start) = request.action
            && let Some(topic) = mirror.image().topics.by_id(request.partition.topic_id)
            && EXPIRING.contains(&&*topic.name)
        {
            let partition = (topic.name.to_string(), request.partition.partition);
            mirror.target.history().delete_records(&partition, start.0);
        }

        let results = Rc::clone(&inbox);
        let call = MirrorCall { request, reply: Box::new(move |result| results.push(result)) };
        sim.after(sim.range(1, MS), Event::Mirror { machine, call: Box::new(call) });
        Ok(inbox)
    };

    let sent: Vec<_> = operations.into_iter().map(send).collect();
    let deadline = sim.now() + SHARD_TIMEOUT;
    let mut results = Vec::new();
    for inbox in sent {
        results.push(match inbox {
            Ok(inbox) => {
                let result = inbox.pop(deadline.saturating_sub(sim.now())).await;
                result.unwrap_or(Err(ErrorCode::REQUEST_TIMED_OUT)).map_err(ShardError::Rejected)
            }
            Err(error) => Err(error),
        });
    }
    results
}
