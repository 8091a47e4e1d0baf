//! A queue that moves from the source to the target: a delay topic, a share group on its target topic, and
//! that group's dead letters.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use ottla_metadata::config::queues::{DELAY_SOURCE, DELAY_TARGET, SHARE_ORDERING};
use ottla_metadata::image::{ConfigResource, MetadataImage};
use ottla_protocol::collect::CollectTree;

use super::super::create_topic;
use super::super::fetch::{Fetched, Isolation, fetch};
use super::super::queues::delays::{self, Sent};
use super::super::queues::scheduler::{self, SOURCE, TARGET, TARGET_PARTITIONS};
use super::checks::{self, Promise, read_range};
use super::worker::{Assigned, Progress, Worker, is_poison};
use super::{Mirror, changes, set_configs};
use crate::client::Client;
use crate::history::{TransactionOutcome, Value};
use crate::kernel::{MS, Phase, SECOND};
use crate::parts::Clients;

/// The share group.
pub const GROUP: &str = "workers";
/// The group with the progress of a redrive.
pub const REDRIVE_GROUP: &str = "workers.redrive";
/// The dead-letter topic.
pub const DEAD_LETTERS: &str = "dlq.reminders";
/// Name and partition count of the queue's topics.
pub const TOPICS: [(&str, i32); 3] = [(SOURCE, 1), (TARGET, TARGET_PARTITIONS), (DEAD_LETTERS, 1)];

/// Time without an error after which a worker has received the jobs of its lost responses again. It is longer
/// than the group's lock duration.
const SETTLING_TIME: u64 = 6 * SECOND;
/// Maximum time that a healed target may need to deliver the remaining jobs, or to write their dead letters.
const DRAIN_TIMEOUT: u64 = 60 * SECOND;

/// The observations of the queue's clients.
#[derive(Default)]
pub struct Queue {
    sent: Sent,
    assigned: Assigned,
    progress: RefCell<Progress>,
    /// The jobs that were seen in the copy of the delay topic.
    copied: RefCell<BTreeSet<Value>>,
}

/// Returns `true` if `topic` is one of the [`TOPICS`].
pub fn has_topic(topic: &str) -> bool {
    TOPICS.iter().any(|(name, _)| *name == topic)
}

/// Returns `true` if `image` has the configs that link the queue's topics and its group.
pub fn is_configured(image: &MetadataImage) -> bool {
    let links = [
        (ConfigResource::topic(SOURCE), DELAY_TARGET),
        (ConfigResource::topic(TARGET), DELAY_SOURCE),
        (ConfigResource::topic(DEAD_LETTERS), "errors.deadletterqueue.group.enable"),
        (ConfigResource::group(GROUP), "errors.deadletterqueue.topic.name"),
    ];
    links.iter().all(|(resource, key)| image.configs.get_or_empty(resource).get(*key).is_some())
}

/// Creates the queue at the source, and starts its clients.
pub async fn start(mirror: Rc<Mirror>) {
    let source = &mirror.source;
    let sim = &source.sim;
    let mut client = Client::new(source, "queue-admin");
    let mut configs = vec![
        ("share.auto.offset.reset", "earliest"),
        ("share.isolation.level", "read_committed"),
        ("share.delivery.count.limit", "25"),
        ("share.record.lock.duration.ms", "3000"),
        ("errors.deadletterqueue.topic.name", DEAD_LETTERS),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    if mirror.has(Clients::Ordered) && sim.chance(500) {
        configs.push((SHARE_ORDERING, "key"));
    }
    create_topic(&mut client, DEAD_LETTERS, 1, &[("errors.deadletterqueue.group.enable", "true")]).await;
    set_configs(&mut client, &ConfigResource::group(GROUP), &configs).await;
    delays::create_topics(&mut client).await;
    client.disconnect_all();

    let is_sending = Rc::new(Cell::new(false));
    let sent = Rc::clone(&mirror.queue.sent);
    sim.spawn("job producer", delays::produce(source.clone(), sent, Rc::clone(&is_sending)));
    // This instance ends with the workload, and so leaves pending jobs for the target.
    sim.spawn("job scheduler", scheduler::run(source.clone(), 1, Rc::default(), is_sending));
    for index in 0..TARGET_PARTITIONS {
        sim.spawn(format!("job worker {index}"), work_at_source(Rc::clone(&mirror), index));
    }
}

/// Works until the source's faults or its workload have ended. The former leaves a backlog. Then it commits
/// the progress of a redrive, which must follow to the target too.
async fn work_at_source(mirror: Rc<Mirror>, index: i32) {
    let sim = &mirror.source.sim;
    let last_phase = if sim.chance(500) { Phase::Faults } else { Phase::Healed };
    let mut worker = Worker::new(&mirror.source, index, Rc::clone(&mirror.queue.assigned));
    while sim.phase() <= last_phase || sim.now() < worker.failed_at + SETTLING_TIME || worker.has_jobs() {
        let progress = worker.poll().await;
        mirror.queue.progress.borrow_mut().add(progress);
    }
    worker.leave().await;

    let mut client = Client::new(&mirror.source, "redrive");
    let letters = read_range(&mut client, &(DEAD_LETTERS.to_owned(), 0)).await;
    changes::commit(&mut client, REDRIVE_GROUP, (DEAD_LETTERS, 0), letters.end).await;
    client.disconnect_all();
}

/// Records the jobs that the copy of the delay topic has now. The copy deletes a job that its checkpoint
/// counts as released, so a later read would miss the jobs that a wrong checkpoint has lost.
pub async fn witness_copied_jobs(mirror: &Mirror, client: &mut Client) {
    let copied = read_committed(client, SOURCE, 1).await.records;
    mirror.queue.copied.borrow_mut().extend(copied.iter().map(|read| read.value));
}

/// Continues the queue in the promoted cluster, and checks that no job is lost or, after a planned promotion,
/// repeated.
pub async fn check(mirror: Rc<Mirror>, promise: Promise) {
    let target = &mirror.target;
    let sim = &target.sim;
    let mut client = Client::new(target, "queue-auditor");
    // After a forced promotion the source continues, but the target cannot rely on that work.
    let at_source = mirror.queue.progress.borrow().clone();

    for partition in mirror.partitions().iter().filter(|(topic, _)| has_topic(topic)) {
        checks::compare_with_source(&mirror, &mut client, partition, promise).await;
    }

    // Every job that reached the copy of the delay topic must be released. After a planned promotion,
    // so must every job that was committed at the source.
    witness_copied_jobs(&mirror, &mut client).await;
    let mut scheduled = mirror.queue.copied.take();
    if promise == Promise::Everything {
        let sent = mirror.queue.sent.borrow();
        let committed =
            sent.iter().filter(|(_, scheduled)| scheduled.outcome == TransactionOutcome::Committed);
        scheduled.extend(committed.map(|(job, _)| *job));
    }

    let is_drained = Rc::new(Cell::new(true));
    scheduler::run(target.clone(), 0, is_drained, Rc::default()).await;
    let released = read_committed(&mut client, TARGET, TARGET_PARTITIONS).await.records;
    let mut jobs = BTreeSet::new();
    for read in released {
        if !jobs.insert(read.value) && promise == Promise::Everything {
            return target.history().fail("a planned promotion releases no job again", format!("{read:?}"));
        }
    }

    if let Some(job) = scheduled.difference(&jobs).next() {
        return target.history().fail("a promotion loses no job", format!("{job} is never released"));
    }

    // The target must deliver every job that the source has not.
    let owed = jobs.difference(&at_source.delivered).copied().collect_set();
    let at_target = drain(&mirror, &owed).await;
    sim.log(|| format!("the target has continued the queue: {at_target:?}"));
    target.history().count("jobs delivered after a promotion", at_target.delivered.len() as u64);
    if let Some(job) = owed.difference(&at_target.delivered).next() {
        return target.history().fail("a promotion loses no job", format!("{job} is never delivered"));
    }

    if promise == Promise::Everything {
        if let Some(job) = at_source.finished.intersection(&at_target.delivered).next() {
            return target.history().fail("a planned promotion repeats no job", job.to_string());
        }
        let finished = at_source.finished.union(&at_target.finished).copied();
        check_dead_letters(&mut client, finished.filter(|job| is_poison(*job)).collect_set()).await;
    }
    client.disconnect_all();
}

/// Works in the target until the `owed` jobs are delivered and no others arrive, or until a timeout.
async fn drain(mirror: &Mirror, owed: &BTreeSet<Value>) -> Progress {
    let sim = &mirror.target.sim;
    let assigned = Assigned::default();
    let progress = Rc::new(RefCell::new(Progress::default()));
    for index in 0..TARGET_PARTITIONS {
        let mut worker = Worker::new(&mirror.target, index, Rc::clone(&assigned));

        // A worker stops once this function has returned and dropped `progress`.
        let shared = Rc::downgrade(&progress);
        sim.spawn(format!("job worker {index}"), async move {
            loop {
                let polled = worker.poll().await;
                let Some(progress) = shared.upgrade() else { break };
                progress.borrow_mut().add(polled);
            }
            worker.leave().await;
        });
    }

    let mut deadline = sim.now() + DRAIN_TIMEOUT;
    while !owed.is_subset(&progress.borrow().delivered) && sim.now() < deadline {
        if sim.is_working() {
            deadline = sim.now() + DRAIN_TIMEOUT;
        }
        sim.sleep(SECOND).await;
    }
    sim.sleep(SETTLING_TIME).await;
    progress.take()
}

/// Checks that each of the `rejected` jobs gets a dead letter in the client's cluster.
async fn check_dead_letters(client: &mut Client, mut rejected: BTreeSet<Value>) {
    let sim = client.sim.clone();
    while sim.is_working() {
        sim.sleep(SECOND).await;
    }

    let deadline = sim.now() + DRAIN_TIMEOUT;
    while sim.now() < deadline {
        let letters = read_committed(client, DEAD_LETTERS, 1).await.dead_letters;
        rejected.retain(|job| letters.iter().all(|letter| letter.value != Some(*job)));
        if rejected.is_empty() {
            return;
        }
        sim.sleep(SECOND).await;
    }
    client.context.history().fail("a planned promotion loses no dead letter", format!("{rejected:?}"));
}

/// Returns the committed records and dead letters of a topic, up to its current high watermarks.
async fn read_committed(client: &mut Client, topic: &str, partition_count: i32) -> Fetched {
    let mut all = Fetched::default();
    for index in 0..partition_count {
        let partition = (topic.to_owned(), index);
        let mut rest = read_range(client, &partition).await;
        while !rest.is_empty() {
            if let Ok(Some(fetched)) = fetch(client, &partition, rest.start, Isolation::Committed).await {
                all.records.extend(fetched.records);
                all.dead_letters.extend(fetched.dead_letters);
                rest.start = fetched.next_offset;
            } else {
                // The records may have expired meanwhile.
                client.sim.sleep(200 * MS).await;
                rest.start = rest.start.max(read_range(client, &partition).await.start);
            }
        }
    }
    all
}
