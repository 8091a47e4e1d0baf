//! The share group's dead-letter topic (KIP-1191): its late creation, and its audit.

use std::collections::BTreeMap;

use super::create_topic;
use super::fetch::{Isolation, fetch};
use crate::client::Client;
use crate::history::ClientContext;
use crate::kernel::SECOND;

/// Name of the dead-letter topic.
pub const TOPIC: &str = "dlq.share";

/// Creates the topic at a random time. Until then, dead letters accumulate through the faults.
pub async fn create_late(context: ClientContext) {
    let at = context.sim.now() + context.sim.range(0, 120 * SECOND);
    while context.sim.is_working() && context.sim.now() < at {
        context.sim.sleep(SECOND).await;
    }

    let mut client = Client::new(&context, "dead-letter-admin");
    create_topic(&mut client, TOPIC, 2, &[("errors.deadletterqueue.group.enable", "true")]).await;
    client.disconnect_all();
}

/// A reader that passes the dead letters to the history.
pub struct DeadLetterReader {
    context: ClientContext,
    client: Client,
    /// The next offset of each partition.
    positions: BTreeMap<i32, i64>,
}

impl DeadLetterReader {
    /// Creates a reader at the start of the topic.
    pub fn new(context: &ClientContext) -> Self {
        Self {
            context: context.clone(),
            client: Client::new(context, "dead-letter-reader"),
            positions: BTreeMap::new(),
        }
    }

    /// Reads the new dead letters, if the group has a dead-letter topic and that exists.
    pub async fn read(&mut self) {
        if self.context.history().dead_letter_queue().is_none() {
            return;
        }

        let partition_count = self.client.fetch_metadata(TOPIC).await.map_or(0, |topic| topic.leaders.len());
        for index in 0..partition_count as i32 {
            let partition = (TOPIC.to_owned(), index);
            let next = self.positions.entry(index).or_default();
            while let Ok(Some(fetched)) =
                fetch(&mut self.client, &partition, *next, Isolation::Uncommitted).await
            {
                for letter in &fetched.dead_letters {
                    self.context.history().find_dead_letter(letter);
                }
                *next = fetched.next_offset;
                if *next >= fetched.end {
                    break;
                }
            }
        }
        self.client.disconnect_all();
    }

    /// Checks that every confirmed rejection becomes a dead letter within `timeout`, although the group has
    /// no members any more.
    pub async fn await_rejected(&mut self, timeout: u64) {
        let deadline = self.context.sim.now() + timeout;
        while self.context.history().dead_letter_queue().is_some() {
            self.read().await;
            let Some(missing) = self.context.history().missing_dead_letter() else { return };
            if self.context.sim.now() > deadline {
                return self.context.history().fail("rejected records become dead letters", missing);
            }
            self.context.sim.sleep(SECOND).await;
        }
    }
}
