//! A member of a share group (KIP-932). Heartbeat responses assign it partitions, which other members may
//! fetch too.

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;

use super::dead_letters::{self, DeadLetterReader};
use super::share_session::{GROUP, Partitions, Session};
use super::{EVENTS, TOPICS, TRANSFERS, member_id};
use crate::client::{Client, CoordinatorType};
use crate::history::{ClientContext, DeadLetterQueue, ShareGroupOverrides};
use crate::kernel::{Kernel, MS, SECOND};

const SUBSCRIBED: [&str; 2] = [EVENTS, TRANSFERS];
/// `ConfigResource.Type.GROUP`
const GROUP_CONFIG: i8 = 32;
/// `ConfigResource.Type.BROKER`
const BROKER_CONFIG: i8 = 4;
/// Maximum time that the last member waits for a record. It exceeds the session timeout, the lock duration
/// and the retries of share state writes.
const DELIVERY_TIMEOUT: u64 = 70 * SECOND;

/// Draws the share group's configs for a seed.
pub fn choose_config(sim: &Kernel) -> ShareGroupOverrides {
    ShareGroupOverrides {
        is_committed: sim.chance(700),
        delivery_count_max: [3, 10, 25, 25][sim.index(4)],
        dead_letter_queue: sim
            .chance(600)
            .then(|| DeadLetterQueue { copies_records: sim.chance(600), is_auto_created: sim.chance(500) }),
    }
}

/// Sets the group's config. This precedes topic creation, so every broker that knows the topics knows the
/// config.
pub async fn configure(context: &ClientContext, group_config: ShareGroupOverrides) {
    let mut client = Client::new(context, "share-admin");
    let topics = TOPICS.into_iter().filter(|(name, _)| SUBSCRIBED.contains(name));
    let topic_partitions =
        topics.flat_map(|(name, count)| (0..count).map(move |index| (name.to_owned(), index)));
    context.history().share(group_config, topic_partitions);

    let limit = group_config.delivery_count_max.to_string();
    let queue = group_config.dead_letter_queue;
    let copies_records = queue.is_some_and(|queue| queue.copies_records).to_string();
    let is_auto_created = queue.is_some_and(|queue| queue.is_auto_created).to_string();
    let configs = [
        ("share.auto.offset.reset", "earliest"),
        (
            "share.isolation.level",
            if group_config.is_committed { "read_committed" } else { "read_uncommitted" },
        ),
        ("share.delivery.count.limit", &limit),
        ("share.record.lock.duration.ms", ["3000", "12000"][context.sim.index(2)]),
        ("share.partition.max.record.locks", ["100", "2000"][context.sim.index(2)]),
        ("errors.deadletterqueue.topic.name", queue.map_or("", |_| dead_letters::TOPIC)),
        ("errors.deadletterqueue.copy.record.enable", &copies_records),
    ];

    let resource = |resource_type, name: &str, configs: &[(&str, &str)]| {
        let configs = configs.iter().map(|(name, value)| AlterableConfig {
            name: (*name).to_owned(),
            value: Some((*value).to_owned()),
            ..Default::default()
        });
        AlterConfigsResource { resource_type, resource_name: name.to_owned(), configs: configs.collect() }
    };
    let resources = vec![
        resource(GROUP_CONFIG, GROUP, &configs),
        resource(
            BROKER_CONFIG,
            "",
            &[("errors.deadletterqueue.auto.create.topics.enable", &is_auto_created)],
        ),
    ];
    let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };

    loop {
        let node = client.any_node();
        let response = client.call(node, &request).await;
        if response.is_ok_and(|response| {
            response.responses.iter().filter(|result| result.error_code == 0).count() == 2
        }) {
            return client.disconnect_all();
        }
        // All other clients wait for this, so the think time factor does not apply.
        context.sim.sleep(200 * MS).await;
    }
}

/// Joins the group repeatedly until the workload ends.
pub async fn run(context: ClientContext, index: usize) {
    let sim = context.sim.clone();
    sim.think(0, 5 * SECOND).await;
    while sim.is_working() {
        let mut member = Member::join(&context, format!("share-{index}")).await;
        while sim.is_working() && !sim.chance(10) {
            member.poll().await;
            // Occasionally sleep long enough for its locks or its session to expire.
            let longest = if sim.chance(15) {
                15 * SECOND
            } else {
                (600 * MS).saturating_mul(sim.think_time_factor()).min(3 * SECOND)
            };
            sim.sleep(sim.range(0, longest)).await;
        }

        if !sim.is_working() || sim.chance(500) {
            member.leave().await;
        }
        member.client.disconnect_all();
        if sim.is_working() {
            sim.think(0, 10 * SECOND).await;
        }
    }
}

/// Consumes the audited records that the other members have left undelivered.
pub async fn drain(context: &ClientContext) {
    let mut reader = DeadLetterReader::new(context);
    reader.await_rejected(DELIVERY_TIMEOUT).await;

    // The timeout starts again whenever the oldest undelivered record changes, or another one is delivered.
    // Records near their delivery limit come first, and one at a time.
    let mut delivery_count = context.history().delivery_count();
    let Some(mut awaited) = context.history().undelivered_record() else { return };
    let mut member = Member::join(context, "share-last".to_owned()).await;
    let mut since = context.sim.now();
    loop {
        member.poll().await;
        reader.read().await;
        let Some(undelivered) = context.history().undelivered_record() else {
            return member.client.disconnect_all();
        };

        let count = context.history().delivery_count();
        if undelivered != awaited || count > delivery_count {
            awaited = undelivered;
            delivery_count = count;
            since = context.sim.now();
            context.history().drained_at = since;
        } else if context.sim.now() > since + DELIVERY_TIMEOUT {
            return context.history().fail("every record is delivered until it is accepted", undelivered);
        }
    }
}

struct Member {
    context: ClientContext,
    client: Client,
    id: String,
    epoch: i32,
    /// Whether the next heartbeat is a full one, which also returns the full assignment.
    is_full: bool,
    next_heartbeat: u64,
    subscribed: Partitions,
    assigned: Partitions,
    /// Share sessions, by node.
    sessions: BTreeMap<usize, Session>,
}

impl Member {
    async fn join(context: &ClientContext, name: String) -> Self {
        let mut client = Client::new(context, name);
        let mut subscribed = Partitions::new();
        for name in SUBSCRIBED {
            let topic = client.topic(name).await;
            let indexes = 0..topic.leaders.len() as i32;
            subscribed.extend(indexes.map(|index| ((topic.id, index), (name.to_owned(), index))));
        }
        Self {
            context: context.clone(),
            client,
            id: member_id(&context.sim),
            epoch: 0,
            is_full: true,
            next_heartbeat: 0,
            subscribed,
            assigned: Partitions::new(),
            sessions: BTreeMap::new(),
        }
    }

    /// Fetches from one of the nodes that lead its partitions.
    async fn poll(&mut self) {
        let sim = self.context.sim.clone();
        if sim.now() >= self.next_heartbeat {
            self.heartbeat().await;
        }

        let mut led: BTreeMap<usize, Partitions> = BTreeMap::new();
        for (id, topic_partition) in &self.assigned {
            let (_, node) = self.client.leader(&topic_partition.0, topic_partition.1).await;
            led.entry(node).or_default().insert(*id, topic_partition.clone());
        }

        // Close the sessions with the nodes that lead none of its partitions any more.
        for (_, session) in self.sessions.extract_if(.., |node, _| !led.contains_key(node)) {
            session.close(&mut self.client).await;
        }

        let Some((node, wanted)) = led.iter().nth(sim.index(led.len().max(1))) else {
            return sim.sleep(500 * MS).await;
        };
        let session =
            self.sessions.entry(*node).or_insert_with(|| Session::new(&self.context, &self.id, *node));
        if session.poll(&mut self.client, wanted).await.is_none() {
            self.client.refresh();
            sim.sleep(300 * MS).await;
        }
    }

    async fn heartbeat(&mut self) {
        let request = ShareGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            subscribed_topic_names: self.is_full.then(|| SUBSCRIBED.map(str::to_owned).into()),
            ..Default::default()
        };
        let response = self
            .client
            .call_coordinator(CoordinatorType::Group, GROUP, &request, |response| response.error_code)
            .await;

        self.next_heartbeat = self.context.sim.now() + 1500 * MS;

        // A failed heartbeat may have hidden an assignment.
        self.is_full = !matches!(response, Ok((_, ErrorCode::NONE)));
        match response {
            Ok((response, ErrorCode::NONE)) => {
                self.epoch = response.member_epoch;
                let Some(assignment) = response.assignment else { return };
                let topics = assignment.topic_partitions.iter();
                let ids =
                    topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)));
                self.assigned = ids.map(|id| (id, self.subscribed[&id].clone())).collect_map();
                self.context
                    .sim
                    .log(|| format!("{} is assigned {:?}", self.client.name, self.assigned.values()));
            }
            Ok((_, error)) if !error.is_retriable() => {
                self.context.sim.log(|| format!("{} rejoins: {}", self.client.name, error.name()));
                self.epoch = 0;
                self.assigned.clear();
            }
            _ => {}
        }
    }

    async fn leave(&mut self) {
        for session in std::mem::take(&mut self.sessions).into_values() {
            session.close(&mut self.client).await;
        }
        self.epoch = -1;
        self.heartbeat().await;
    }
}
