//! A `read_committed` consumer. It must see every record once, and none that is aborted later.

use super::fetch::{Isolation, fetch};
use crate::client::Client;
use crate::history::ClientContext;
use crate::kernel::MS;

/// The group name under which the history tracks its progress.
const GROUP: &str = "watcher";

/// Follows a partition until the workload ends.
pub async fn run(context: ClientContext, topic: &'static str, partition: i32) {
    let sim = context.sim.clone();
    let topic_partition = (topic.to_owned(), partition);
    let mut client = Client::new(&context, format!("watcher-{topic}-{partition}"));
    let mut next = 0;
    while sim.is_working() {
        match fetch(&mut client, &topic_partition, next, Isolation::Committed).await {
            Ok(Some(fetched)) => {
                let mut history = context.history();

                // A crash may replace the records above the last acknowledged one, so they are ignored.
                let end = history.durable_end(&topic_partition);
                for read in fetched.records.iter().take_while(|read| read.offset < end) {
                    history.read(&topic_partition, read.offset, read.value);
                    history.process(GROUP, &topic_partition, read.offset);
                    next = read.offset + 1;
                }
                history.commit(GROUP, &topic_partition, next, (sim.now(), sim.now()));
            }
            Ok(None) => {}
            Err(error) => {
                let detail = format!("{topic_partition:?} at {next}: {}", error.name());
                return context.history().fail("offsets that were read stay readable", detail);
            }
        }
        sim.think(10 * MS, 400 * MS).await;
    }
    client.disconnect_all();
}
