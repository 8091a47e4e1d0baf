//! A member of a share group (KIP-932): its heartbeats tell it which partitions to fetch, which others may fetch, too.

use std::collections::BTreeMap;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;

use super::share_session::{GROUP, Partitions, Session};
use super::{EVENTS, TOPICS, TRANSFERS, member_id};
use crate::client::{Client, Coordinated};
use crate::history::{Scene, ShareTerms};
use crate::kernel::{Kernel, MS, SECOND};

const SUBSCRIBED: [&str; 2] = [EVENTS, TRANSFERS];
/// `ConfigResource.Type.GROUP`
const GROUP_CONFIG: i8 = 32;
/// How long the last member waits for a record: longer than sessions, locks, and the retries of share states.
const PATIENCE: u64 = 70 * SECOND;

/// What the group of a seed is promised.
pub fn choose_terms(sim: &Kernel) -> ShareTerms {
    ShareTerms { is_committed: sim.chance(700), delivery_count_max: [3, 10, 25, 25][sim.index(4)] }
}

/// Sets the group's config. It comes before the topics, so that every broker that knows of them knows of it.
pub async fn configure(scene: &Scene, terms: ShareTerms) {
    let mut client = Client::new(scene, "share-admin");
    let topics = TOPICS.into_iter().filter(|(name, _)| SUBSCRIBED.contains(name));
    let places = topics.flat_map(|(name, count)| (0..count).map(move |index| (name.to_owned(), index)));
    scene.history().share(terms, places);
    let limit = terms.delivery_count_max.to_string();
    let configs = [
        ("share.auto.offset.reset", "earliest"),
        ("share.isolation.level", if terms.is_committed { "read_committed" } else { "read_uncommitted" }),
        ("share.delivery.count.limit", &limit),
        ("share.record.lock.duration.ms", ["3000", "12000"][scene.sim.index(2)]),
        ("share.partition.max.record.locks", ["100", "2000"][scene.sim.index(2)]),
    ];
    let configs = configs.map(|(name, value)| AlterableConfig {
        name: name.to_owned(),
        value: Some(value.to_owned()),
        ..Default::default()
    });
    let resource = AlterConfigsResource {
        resource_type: GROUP_CONFIG,
        resource_name: GROUP.to_owned(),
        configs: configs.into(),
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    loop {
        let node = client.any_node();
        let answer = client.ask(node, &request).await;
        if answer
            .is_ok_and(|answer| answer.responses.first().is_some_and(|resource| resource.error_code == 0))
        {
            return client.disconnect_all();
        }
        // Everybody waits for this, so it knows no leisure.
        scene.sim.sleep(200 * MS).await;
    }
}

/// Is a member, again and again, until the work is over.
pub async fn run(scene: Scene, index: usize) {
    let sim = scene.sim.clone();
    sim.doze(0, 5 * SECOND).await;
    while sim.is_working() {
        let mut member = Member::join(&scene, format!("share-{index}")).await;
        while sim.is_working() && !sim.chance(10) {
            member.poll().await;
            // Now and then its locks expire, or its session.
            let longest = if sim.chance(15) {
                15 * SECOND
            } else {
                (600 * MS).saturating_mul(sim.leisure()).min(3 * SECOND)
            };
            sim.sleep(sim.range(0, longest)).await;
        }
        if !sim.is_working() || sim.chance(500) {
            member.leave().await;
        }
        member.client.disconnect_all();
        if sim.is_working() {
            sim.doze(0, 10 * SECOND).await;
        }
    }
}

/// Takes what the others have left of the records that the auditor has found.
pub async fn drain(scene: &Scene) {
    let Some(mut awaited) = scene.history().owed_delivery() else { return };
    let mut member = Member::join(scene, "share-last".to_owned()).await;
    let mut since = scene.sim.now();
    loop {
        member.poll().await;
        let Some(owed) = scene.history().owed_delivery() else { return member.client.disconnect_all() };
        if owed != awaited {
            (awaited, since) = (owed, scene.sim.now());
        } else if scene.sim.now() > since + PATIENCE {
            return scene.history().fail("every record is delivered until it is accepted", owed);
        }
    }
}

struct Member {
    scene: Scene,
    client: Client,
    id: String,
    epoch: i32,
    /// Whether the next heartbeat says everything, and is told everything.
    says_all: bool,
    next_heartbeat: u64,
    subscribed: Partitions,
    assigned: Partitions,
    /// By node.
    sessions: BTreeMap<usize, Session>,
}

impl Member {
    async fn join(scene: &Scene, name: String) -> Self {
        let mut client = Client::new(scene, name);
        let mut subscribed = Partitions::new();
        for name in SUBSCRIBED {
            let topic = client.topic(name).await;
            let indexes = 0..topic.leaders.len() as i32;
            subscribed.extend(indexes.map(|index| ((topic.id, index), (name.to_owned(), index))));
        }
        Self {
            scene: scene.clone(),
            client,
            id: member_id(&scene.sim),
            epoch: 0,
            says_all: true,
            next_heartbeat: 0,
            subscribed,
            assigned: Partitions::new(),
            sessions: BTreeMap::new(),
        }
    }

    /// Fetches from one of the nodes that lead its partitions.
    async fn poll(&mut self) {
        let sim = self.scene.sim.clone();
        if sim.now() >= self.next_heartbeat {
            self.beat().await;
        }
        let mut led: BTreeMap<usize, Partitions> = BTreeMap::new();
        for (id, place) in &self.assigned {
            let (_, node) = self.client.leader(&place.0, place.1).await;
            led.entry(node).or_default().insert(*id, place.clone());
        }
        for (_, session) in self.sessions.extract_if(.., |node, _| !led.contains_key(node)) {
            session.close(&mut self.client).await;
        }
        let Some((node, wanted)) = led.iter().nth(sim.index(led.len().max(1))) else {
            return sim.sleep(500 * MS).await;
        };
        let session =
            self.sessions.entry(*node).or_insert_with(|| Session::new(&self.scene, &self.id, *node));
        if session.poll(&mut self.client, wanted).await.is_none() {
            self.client.refresh();
            sim.sleep(300 * MS).await;
        }
    }

    async fn beat(&mut self) {
        let request = ShareGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            subscribed_topic_names: self.says_all.then(|| SUBSCRIBED.map(str::to_owned).into()),
            ..Default::default()
        };
        let answer = self
            .client
            .ask_coordinator(Coordinated::Group, GROUP, &request, |answer| answer.error_code)
            .await;
        self.next_heartbeat = self.scene.sim.now() + 1500 * MS;
        self.says_all = !matches!(answer, Ok((_, ErrorCode::NONE)));
        match answer {
            Ok((answer, ErrorCode::NONE)) => {
                self.epoch = answer.member_epoch;
                let Some(assignment) = answer.assignment else { return };
                let topics = assignment.topic_partitions.iter();
                let ids =
                    topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)));
                self.assigned = ids.map(|id| (id, self.subscribed[&id].clone())).collect();
                self.scene
                    .sim
                    .say(|| format!("{} shall fetch {:?}", self.client.name, self.assigned.values()));
            }
            Ok((_, error)) if !error.is_retriable() => {
                self.scene.sim.say(|| format!("{} joins anew: {}", self.client.name, error.name()));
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
        self.beat().await;
    }
}
