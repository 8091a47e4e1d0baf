//! The changes at the source that a mirror must follow: groups commit, rewind and are deleted, and configs
//! and ACLs come and go. No response is needed, because the checks compare the clusters with each other.

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::image::ConfigResource;
use ottla_protocol::messages::alter_client_quotas_request::{
    AlterClientQuotasRequest, EntityData, EntryData, OpData,
};
use ottla_protocol::messages::create_acls_request::CreateAclsRequest;
use ottla_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};

use super::super::access::{ALLOW, DENY, acl, acl_deletion};
use super::super::{EVENTS, EVENTS_PARTITIONS};
use super::{alter_request, queue, set_configs};
use crate::client::{Client, CoordinatorType};
use crate::history::ClientContext;
use crate::kernel::SECOND;
use crate::network::ADMIN_USER;

/// The groups that commit offsets of [`EVENTS`].
pub const GROUPS: [&str; 3] = ["billing", "search", "shipping"];
/// The users whose ACLs on [`EVENTS`] change.
pub const USERS: [&str; 2] = ["alice", "bob"];
/// The config of [`EVENTS`] that changes.
pub const TOPIC_CONFIG: &str = "max.message.bytes";
/// A config of the source's brokers, which stays behind.
pub const CLUSTER_CONFIG: &str = "log.cleaner.backoff.ms";
/// The config of the queue's group that changes.
const GROUP_CONFIG: &str = "share.partition.max.record.locks";

/// Makes changes until the workload ends.
pub async fn run(source: ClientContext) {
    let sim = source.sim.clone();
    let mut client = Client::with_user(&source, "source-admin", ADMIN_USER);
    add_local_state(&mut client).await;
    while sim.is_working() {
        let group = GROUPS[sim.index(GROUPS.len())];
        match sim.index(10) {
            0 => delete_group(&mut client, group).await,
            1 => change_config(&mut client, &ConfigResource::topic(EVENTS), TOPIC_CONFIG, 2_000_000).await,
            2 => change_config(&mut client, &ConfigResource::group(queue::GROUP), GROUP_CONFIG, 1_000).await,
            3 | 4 if sim.has_authorizer => change_acls(&mut client).await,
            _ => consume(&mut client, group).await,
        }
        client.refresh();
        sim.sleep(sim.range(0, 2 * SECOND)).await;
    }
    client.disconnect_all();
}

/// Adds state that no mirror copies.
async fn add_local_state(client: &mut Client) {
    set_configs(client, &ConfigResource::cluster_default(), &[(CLUSTER_CONFIG, "3000")]).await;

    let entity =
        vec![EntityData { entity_type: "client-id".to_owned(), entity_name: Some("batch".to_owned()) }];
    let ops = vec![OpData { key: "producer_byte_rate".to_owned(), value: 1e6, remove: false }];
    let request = AlterClientQuotasRequest { entries: vec![EntryData { entity, ops }], validate_only: false };
    let _ = client.call(client.any_node(), &request).await;
}

/// Commits the end of a partition, or rewinds to an earlier offset.
async fn consume(client: &mut Client, group: &str) {
    let sim = client.sim.clone();
    let partition_index = sim.index(EVENTS_PARTITIONS as usize) as i32;
    let end = client.context.history().durable_end(&(EVENTS.to_owned(), partition_index));
    let committed_offset = if sim.chance(300) { sim.range(0, end as u64) as i64 } else { end };
    commit(client, group, (EVENTS, partition_index), committed_offset).await;
}

/// Tries once to commit an offset for a group without members.
pub async fn commit(
    client: &mut Client,
    group: &str,
    (name, partition_index): (&str, i32),
    committed_offset: i64,
) {
    let topic_id = client.topic(name).await.id;
    let partition = OffsetCommitRequestPartition {
        partition_index,
        committed_offset,
        committed_leader_epoch: client.leader_epoch(topic_id, partition_index),
        ..Default::default()
    };
    let topic = OffsetCommitRequestTopic { name: name.to_owned(), topic_id, partitions: vec![partition] };
    let request =
        OffsetCommitRequest { group_id: group.to_owned(), topics: vec![topic], ..Default::default() };

    client.sim.log(|| format!("{group} commits {committed_offset} of {name}-{partition_index}"));
    let node = client.coordinator(CoordinatorType::Group, group).await;
    let _ = client.call(node, &request).await;
}

async fn delete_group(client: &mut Client, group: &str) {
    client.sim.log(|| format!("{group} is deleted"));
    let node = client.coordinator(CoordinatorType::Group, group).await;
    let _ = client.call(node, &DeleteGroupsRequest { groups_names: vec![group.to_owned()] }).await;
}

/// Sets a config to a number between `low` and its double, or deletes the config.
async fn change_config(client: &mut Client, resource: &ConfigResource, key: &str, low: u64) {
    let value = client.sim.chance(700).then(|| client.sim.range(low, 2 * low).to_string());
    client.sim.log(|| format!("{key} of {} becomes {value:?}", resource.name));
    let _ = client.call(client.any_node(), &alter_request(resource, &[(key, value.as_deref())])).await;
}

async fn change_acls(client: &mut Client) {
    let sim = client.sim.clone();
    let user = USERS[sim.index(USERS.len())];
    if sim.chance(400) {
        let _ = client.call(client.any_node(), &acl_deletion(user, EVENTS)).await;
        return;
    }

    let permission = [ALLOW, DENY][sim.index(2)];
    let operation = [AclOperation::Read, AclOperation::Write][sim.index(2)];
    let creations = vec![acl(user, permission, operation, ResourceType::Topic, EVENTS)];
    let _ = client.call(client.any_node(), &CreateAclsRequest { creations }).await;
}
