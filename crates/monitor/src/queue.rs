//! The bounded queue of queries, from the shards to the monitor.
//!
//! A query stays queued after its connection has closed, so the limits of connections do not bound it. Small
//! and large queries have separate lanes, so that a flood of large ones leaves room and turns for the others.

use std::sync::Arc;

use ottla_broker::message::{NodeRequest, NodeResponse};
use ottla_broker::request::response::encode_frame;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::ottla_query_response::OttlaQueryResponse;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// Maximum size in bytes of the queries in one lane.
const LANE_SIZE_MAX: usize = 8 << 20;
/// Bytes that each query counts in addition to its own, which limits a lane to 1,024 queries.
const OVERHEAD: usize = 8 << 10;
/// Maximum size in bytes of a small query.
const SMALL_SIZE_MAX: usize = 16 << 10;

/// A query, and its share of its lane.
type Queued<T> = (T, OwnedSemaphorePermit);

/// The shards' end of the queue.
#[derive(Clone)]
pub struct QuerySender<T = NodeRequest> {
    /// The lane of small queries and that of large ones, each with its free bytes.
    lanes: [(mpsc::UnboundedSender<Queued<T>>, Arc<Semaphore>); 2],
}

/// The monitor's end of the queue.
pub struct QueryReceiver<T = NodeRequest> {
    small: mpsc::UnboundedReceiver<Queued<T>>,
    large: mpsc::UnboundedReceiver<Queued<T>>,
}

/// Creates an empty queue.
pub fn channel<T>() -> (QuerySender<T>, QueryReceiver<T>) {
    let (to_small, small) = mpsc::unbounded_channel();
    let (to_large, large) = mpsc::unbounded_channel();
    let lanes = [to_small, to_large].map(|sender| (sender, Arc::new(Semaphore::new(LANE_SIZE_MAX))));
    (QuerySender { lanes }, QueryReceiver { small, large })
}

impl QuerySender {
    /// Queues a query. Returns a response with a retriable error instead if its lane is full.
    pub fn send(&self, query: NodeRequest) -> Option<NodeResponse> {
        let size = query.body.len() + query.context.client_id.as_deref().map_or(0, str::len);
        let NodeRequest { shard, request, context, .. } = self.try_send(query, size)?;
        let response = OttlaQueryResponse::from_error(ErrorCode::THROTTLING_QUOTA_EXCEEDED);
        Some(NodeResponse { shard, request, frame: encode_frame(&context, &response) })
    }
}

impl<T> QuerySender<T> {
    /// Queues a query of `size` bytes, or returns it if its lane is full.
    fn try_send(&self, query: T, size: usize) -> Option<T> {
        let (sender, free) = &self.lanes[usize::from(size > SMALL_SIZE_MAX)];
        let size = u32::try_from(size + OVERHEAD).unwrap_or(u32::MAX);
        let Ok(permit) = Arc::clone(free).try_acquire_many_owned(size) else { return Some(query) };
        // The send fails only while the node stops, which closes all connections.
        let _ = sender.send((query, permit));
        None
    }
}

impl<T> QueryReceiver<T> {
    /// Returns the next query of a random lane that has one, or `None` once all senders are dropped.
    pub async fn recv(&mut self) -> Option<T> {
        tokio::select! {
            Some((query, _)) = self.small.recv() => Some(query),
            Some((query, _)) = self.large.recv() => Some(query),
            else => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn flood_of_large_queries_is_bounded_and_leaves_room_for_small_ones() {
        let (sender, mut receiver) = channel();
        let flood = |size| (0..5_000).filter(|_| sender.try_send(size, size).is_none()).count();
        assert_eq!([flood(1 << 20), flood(0)], [7, 1024]);
        for _ in 0..7 + 1024 {
            receiver.recv().await.unwrap();
        }
        assert_eq!([flood(1 << 20), flood(0)], [7, 1024]);
        assert!(ErrorCode::THROTTLING_QUOTA_EXCEEDED.is_retriable());
    }
}
