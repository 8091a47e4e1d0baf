//! The admin clients of the topic `archive`, whose records expire, and the mover of replicas between log
//! directories.

use ottla_metadata::image::ConfigResourceType;
use ottla_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

use super::{ARCHIVE, ARCHIVE_PARTITIONS, admin, audited_topics, producer, transactions};
use crate::client::Client;
use crate::event::Event;
use crate::history::{ClientContext, Guarantee};
use crate::kernel::{MS, Phase, SECOND};
use crate::machine::LOG_DIRS;
use crate::tiering::{TieringConfig, TieringEvent};

/// Starts the producers and the admin clients.
pub fn start(context: &ClientContext, config: TieringConfig) {
    let sim = &context.sim;
    for partition in 0..ARCHIVE_PARTITIONS {
        let run = producer::run(context.clone(), Guarantee::ExactlyOnce, ARCHIVE, partition);
        sim.spawn(format!("archive producer {partition}"), run);
    }
    sim.spawn("archive transactions", transactions::run(context.clone(), ARCHIVE.to_owned(), ARCHIVE));

    if config.deletes_records {
        sim.spawn("record deleter", delete_records(context.clone()));
    }
    if config.disables {
        sim.spawn("tiering switch", switch_tiering(context.clone(), config));
    }
    if config.has_second_log_dir {
        sim.spawn("replica mover", move_replicas(context.clone()));
    }
    if sim.nodes() > 1 {
        sim.spawn("replica replacer", replace_replicas(context.clone()));
    }
}

async fn delete_records(context: ClientContext) {
    let sim = context.sim.clone();
    let mut client = Client::new(&context, "record-deleter");
    while sim.is_working() {
        sim.sleep(sim.range(SECOND, 15 * SECOND)).await;
        let partition_index = sim.index(ARCHIVE_PARTITIONS as usize) as i32;
        let topic_partition = (ARCHIVE.to_owned(), partition_index);
        let offset = sim.range(0, context.history().durable_end(&topic_partition) as u64 + 1) as i64;

        context.history().delete_records(&topic_partition, offset);
        let partitions = vec![DeleteRecordsPartition { partition_index, offset }];
        let topics = vec![DeleteRecordsTopic { name: ARCHIVE.to_owned(), partitions }];

        let (_, node) = client.leader(ARCHIVE, partition_index).await;
        let response = client.call(node, &DeleteRecordsRequest { topics, timeout_ms: 3_000 }).await;
        match response.ok().and_then(|response| Some(response.topics.first()?.partitions.first()?.error_code))
        {
            Some(0) => context.history().count("record deletions", 1),
            _ => client.refresh(),
        }
    }

    client.disconnect_all();
}

/// Disables tiered storage, which deletes the remote segments, and enables it again (KIP-950).
async fn switch_tiering(context: ClientContext, config: TieringConfig) {
    let sim = context.sim.clone();
    let mut client = Client::new(&context, "tiering-switch");
    let switch = |is_enabled: bool| {
        [
            ("remote.storage.enable", is_enabled.to_string()),
            ("remote.log.delete.on.disable", (!is_enabled).to_string()),
        ]
    };
    let local_retention = |bytes: i64, ms: i64| {
        [("local.retention.bytes", bytes.to_string()), ("local.retention.ms", ms.to_string())]
    };

    while sim.is_working() {
        // Mostly lift the local retention first (-2 means the total retention), so that records are in both
        // tiers. These must survive the disabling.
        if sim.chance(700) {
            set_configs(&mut client, &local_retention(-2, -2)).await;
        }

        sim.sleep(sim.range(3 * SECOND, 20 * SECOND)).await;
        // The controller requires that replicas no longer skip tiered records. They may have skipped some by
        // now.
        stop_skipping(&mut client).await;

        context.history().set_tiering_disabled(true);

        let mut disabled_time = [0, 20 * MS, SECOND, 10 * SECOND][sim.index(4)];
        // Among the other faults, a leader rarely gets as far as announcing a deletion. So the records of the
        // deletions are delayed only after those faults have ended.
        if sim.phase() > Phase::Faults && sim.chance(900) {
            sim.after(0, Event::Tiering(TieringEvent::DelayDeletions));
            disabled_time = SECOND;
        } else if sim.chance(600) {
            sim.after(0, Event::Tiering(TieringEvent::PauseNode));
            disabled_time = SECOND;
        }

        set_configs(&mut client, &switch(false)).await;
        context.history().count("tiering disabled", 1);
        sim.sleep(disabled_time).await;
        set_configs(&mut client, &switch(true)).await;
        context.history().set_tiering_disabled(false);

        sim.sleep(2 * SECOND).await;
        set_configs(
            &mut client,
            &local_retention(config.local_retention_bytes as i64, config.local_retention_ms),
        )
        .await;
        sim.sleep(sim.range(SECOND, 10 * SECOND)).await;
    }

    // The audit must see the effect of the delayed requests.
    let arrival = sim.network.borrow().deletions_arrive_at;
    sim.sleep(arrival.saturating_sub(sim.now())).await;
    client.disconnect_all();
}

/// Makes new replicas copy all local records of their leaders from now on.
async fn stop_skipping(client: &mut Client) {
    let configs = [("follower.fetch.last.tiered.offset.enable", "false".to_owned())];
    alter(client, ConfigResourceType::Broker, "", &configs).await;
}

async fn set_configs(client: &mut Client, configs: &[(&str, String)]) {
    alter(client, ConfigResourceType::Topic, ARCHIVE, configs).await;
}

async fn alter(client: &mut Client, kind: ConfigResourceType, name: &str, configs: &[(&str, String)]) {
    let config = |(name, value): &(&str, String)| AlterableConfig {
        name: (*name).to_owned(),
        value: Some(value.clone()),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: kind.id(),
        resource_name: name.to_owned(),
        configs: configs.iter().map(config).collect(),
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };

    loop {
        let node = client.any_node();
        let response = client.call(node, &request).await;
        if response
            .is_ok_and(|response| response.responses.first().is_some_and(|resource| resource.error_code == 0))
        {
            return;
        }
        client.backoff().await;
    }
}

async fn move_replicas(context: ClientContext) {
    let sim = context.sim.clone();
    let mut client = Client::new(&context, "replica-mover");
    let topics = audited_topics(&sim);
    while sim.is_working() {
        sim.sleep(sim.range(SECOND, 6 * SECOND)).await;
        let (name, count) = topics[sim.index(topics.len())];
        let partitions = vec![sim.index(count as usize) as i32];
        let topics = vec![AlterReplicaLogDirTopic { name: name.to_owned(), partitions }];
        let dirs = vec![AlterReplicaLogDir { path: LOG_DIRS[sim.index(LOG_DIRS.len())].to_owned(), topics }];

        let node = client.any_node();
        let response = client.call(node, &AlterReplicaLogDirsRequest { dirs }).await;
        if response.ok().and_then(|response| Some(response.results.first()?.partitions.first()?.error_code))
            == Some(0)
        {
            context.history().count("log directory moves", 1);
        }
    }
    client.disconnect_all();
}

/// Removes a replica and adds one again, which starts with an empty log even in a cluster of three nodes.
async fn replace_replicas(context: ClientContext) {
    let sim = context.sim.clone();
    let mut client = Client::new(&context, "replica-replacer");
    while sim.is_working() {
        sim.sleep(sim.range(3 * SECOND, 15 * SECOND)).await;
        let partition = sim.index(ARCHIVE_PARTITIONS as usize) as i32;
        for count in [admin::REPLICAS - 1, admin::REPLICAS] {
            let node = client.any_node();
            admin::reassign(&context, &mut client, node, (ARCHIVE, partition), count).await;
            sim.sleep(sim.range(0, 3 * SECOND)).await;
        }
    }
    client.disconnect_all();
}
