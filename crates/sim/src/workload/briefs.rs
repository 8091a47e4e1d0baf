//! A producer whose records expire within seconds. It writes in bursts, so its log is often empty.
//!
//! No client reads them. The invariants check that each leader's log reaches the last committed offset.

use ottla_protocol::error::ErrorCode;

use super::create_topic;
use super::producer::{Sender, batch, produce, produced};
use crate::client::Client;
use crate::history::{ClientContext, Value};
use crate::kernel::{MS, SECOND};

/// The topic's name.
pub const NAME: &str = "briefs";
const CONFIGS: [(&str, &str); 2] = [("retention.ms", "800"), ("segment.ms", "300")];
const SENDER: Sender =
    Sender { producer_id: -1, producer_epoch: -1, base_sequence: -1, is_transactional: false };

/// Creates the topic, and writes to it until the workload ends.
pub async fn run(context: ClientContext) {
    let sim = context.sim.clone();
    let mut client = Client::new(&context, "briefs");
    create_topic(&mut client, NAME, 1, &CONFIGS).await;

    let topic_partition = (NAME.to_owned(), 0);
    while sim.is_working() {
        let (topic_id, node) = client.leader(NAME, 0).await;
        let records = batch(&sim, SENDER, &[(None, Value { producer: u32::MAX, number: 0 })]);
        let response = client.call(node, &produce(&topic_partition, topic_id, -1, records)).await;
        if !matches!(response.as_ref().map(produced), Ok((ErrorCode::NONE, _))) {
            client.refresh();
        }

        let pause_max = if sim.chance(200) { 4 * SECOND } else { 200 * MS };
        sim.sleep(sim.range(MS, pause_max)).await;
    }
    client.disconnect_all();
}
