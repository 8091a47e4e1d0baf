//! The streaming mode of version 3, in which each record succeeds or fails on its own.
//!
//! Records that arrive together are produced like one request, so that they share batches. There, an invalid
//! record makes others fail too. Parsing and encoding report all invalid records at once, and the rest is
//! produced again. A leader rejects whole batches, so those records are produced again in halves, until each
//! is written or is rejected alone. That keeps their order, because no record of a partition is sent after a
//! failed one.

use std::sync::Arc;

use axum::http::header::TRANSFER_ENCODING;
use axum::http::request::Parts;
use ottla_client::BoxFuture;
use ottla_protocol::budget::Reservation;
use ottla_registry::api::{ApiError, Response};
use tokio::time::timeout;

use super::delivery::MESSAGE_SIZE_MAX;
use super::produce::Origin;
use super::refusal::Refusal;
use super::{Call, REQUEST_TIMEOUT, Service, path_segments, timed_out};
use crate::http::{ApiRequest, Requester, StreamHandler};

/// An open request that produces to one topic.
pub(super) struct ProduceStream {
    service: Arc<Service>,
    head: Parts,
    requester: Requester,
    cluster_id: String,
    topic: String,
}

/// The result of producing a group of objects like one request.
enum Outcome {
    /// A receipt for each object. Another object may be the cause of a rejection.
    Receipts(Vec<Response>),
    /// The position in the group and the error of some invalid objects. Nothing has been written.
    Invalid(Vec<(usize, ApiError)>),
}

impl ProduceStream {
    /// Returns `None` unless the request produces with version 3, and has a chunked body.
    pub fn open(service: Arc<Service>, head: &Parts, requester: &Requester) -> Option<Self> {
        if head.method != "POST" || !head.headers.contains_key(TRANSFER_ENCODING) {
            return None;
        }

        let segments = path_segments(head);
        let ["v3", "clusters", cluster_id, "topics", topic, "records"] = segments[..] else { return None };
        Some(Self {
            service,
            head: head.clone(),
            requester: requester.clone(),
            cluster_id: cluster_id.to_owned(),
            topic: topic.to_owned(),
        })
    }

    /// Sets the receipt of each object as soon as it is final.
    async fn produce_each(&self, objects: &[Vec<u8>], receipts: &mut [Response], reserved: &mut Reservation) {
        // A stack of groups, each with the indexes of its objects.
        let mut groups = vec![Vec::from_iter(0..objects.len())];

        while let Some(group) = groups.pop() {
            if group.is_empty() {
                continue;
            }

            let texts: Vec<&[u8]> = group.iter().map(|index| objects[*index].as_slice()).collect();
            match self.produce_together(&texts, reserved).await {
                Ok(Outcome::Receipts(results)) => {
                    let rejected = settle_receipts(&group, results, receipts);
                    let (first, second) = rejected.split_at(rejected.len() / 2);
                    groups.extend([second.to_vec(), first.to_vec()]);
                }
                Ok(Outcome::Invalid(errors)) => groups.push(settle_invalid(&group, errors, receipts)),
                Err(receipt) => {
                    for index in group {
                        receipts[index].clone_from(&receipt);
                    }
                }
            }

            // Some errors need no wait, and other connections share this thread.
            tokio::task::yield_now().await;
        }
    }

    /// Produces `texts` like one request.
    ///
    /// Errors: the one receipt of all, if its cause is not in the records, so that halves would fail too.
    async fn produce_together(
        &self,
        texts: &[&[u8]],
        reserved: &mut Reservation,
    ) -> Result<Outcome, Response> {
        self.service.check_cluster_id(&self.cluster_id).map_err(error_receipt)?;
        let client = self.service.client(&self.requester).await.map_err(error_receipt)?;

        let body = texts.concat().into();
        let request = ApiRequest { head: self.head.clone(), body, requester: self.requester.clone() };
        let mut call = Call { service: &self.service, request: &request, reserved, client };
        let found = call.topic_v3(&self.topic).await;
        let topic =
            found.inspect_err(|error| call.count_rejection(&self.topic, error)).map_err(error_receipt)?;

        let sizes = texts.iter().map(|text| text.len()).collect();
        match call.produce_objects(&topic, Origin::Stream(sizes)).await {
            // The leaders have denied the user.
            Ok(receipts) if receipts.iter().all(|receipt| receipt.status == 403) => Err(receipts[0].clone()),
            Ok(receipts) => Ok(Outcome::Receipts(receipts)),
            Err(Refusal::Records(errors)) => {
                for (_, error) in &errors {
                    call.count_rejection(&self.topic, error);
                }
                Ok(Outcome::Invalid(errors))
            }
            Err(Refusal::Request(error)) => {
                // A larger group is produced again in halves, so its rejection is not counted yet.
                if texts.len() == 1 {
                    call.count_rejection(&self.topic, &error);
                }
                Ok(Outcome::Receipts(vec![error_receipt(error); texts.len()]))
            }
        }
    }
}

impl StreamHandler for ProduceStream {
    fn handle<'a>(
        &'a mut self,
        objects: &'a [Vec<u8>],
        reserved: &'a mut Reservation,
    ) -> BoxFuture<'a, Vec<Response>> {
        Box::pin(async move {
            let mut receipts = vec![Response::from(timed_out()); objects.len()];
            let _ = timeout(REQUEST_TIMEOUT, self.produce_each(objects, &mut receipts, reserved)).await;
            receipts
        })
    }
}

/// Sets the receipts of `group` that are final, and returns the indexes of the other objects.
fn settle_receipts(group: &[usize], results: Vec<Response>, receipts: &mut [Response]) -> Vec<usize> {
    let mut rejected = Vec::new();
    for (index, receipt) in group.iter().zip(results) {
        // With a status from 500 on, the record may have been written.
        if (400..500).contains(&receipt.status) && group.len() > 1 {
            rejected.push(*index);
        } else {
            receipts[*index] = receipt;
        }
    }
    rejected
}

/// Sets the receipts of the invalid objects of `group`, and returns the indexes of the others.
fn settle_invalid(group: &[usize], errors: Vec<(usize, ApiError)>, receipts: &mut [Response]) -> Vec<usize> {
    let mut remaining: Vec<_> = group.iter().copied().map(Some).collect();
    for (position, error) in errors {
        receipts[group[position]] = error.into();
        remaining[position] = None;
    }
    remaining.into_iter().flatten().collect()
}

/// Shortens the message, which may quote the request, because each record of a group gets a copy.
fn error_receipt(mut error: ApiError) -> Response {
    error.message.truncate(error.message.floor_char_boundary(MESSAGE_SIZE_MAX));
    error.into()
}
