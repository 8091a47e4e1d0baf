//! The check that the rows of the inventory hold after a planned promotion: state that follows is equal in
//! both clusters, and the target has none of the state that stays behind.

use std::collections::BTreeSet;
use std::rc::Rc;

use ottla_metadata::authorizer::ResourceType;
use ottla_metadata::image::ConfigResource;
use ottla_metadata::inventory::{Fate, Operation, StateKind};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::describe_acls_request::DescribeAclsRequest;
use ottla_protocol::messages::describe_client_quotas_request::DescribeClientQuotasRequest;
use ottla_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::messages::list_transactions_request::ListTransactionsRequest;

use super::super::access::ANY;
use super::super::auditor::committed_offset;
use super::super::{EVENTS, EVENTS_PARTITIONS};
use super::changes::{CLUSTER_CONFIG, GROUPS, TOPIC_CONFIG, USERS};
use super::{Mirror, queue};
use crate::client::Client;
use crate::kernel::SECOND;

/// Maximum time by which a broker of a healed cluster may lag behind the metadata log.
const LAG_MAX: u64 = 20 * SECOND;
/// The prefixes of the configs that must follow. The operator overrides others.
const TOPIC_KEYS: [&str; 6] = [
    TOPIC_CONFIG,
    "cleanup.policy",
    "delete.retention.ms",
    "errors.",
    "ottla.delay.target",
    "ottla.delay.source",
];
const GROUP_KEYS: [&str; 3] = ["share.", "errors.", "ottla.share."];

/// The state of one kind in one cluster, as lines of text.
type Facts = BTreeSet<String>;

/// Checks every row.
pub async fn check(mirror: Rc<Mirror>) {
    let sim = &mirror.target.sim;
    for &kind in StateKind::ALL {
        let mut deadline = sim.now() + LAG_MAX;
        while let Err(detail) = check_row(&mirror, kind).await {
            // The deadline counts only from the end of the workload.
            if sim.is_working() {
                deadline = sim.now() + LAG_MAX;
            }
            if sim.now() > deadline {
                let rule = match kind {
                    StateKind::GroupOffsets => "a group continues as it would have at the source",
                    _ => "the inventory's rows hold",
                };
                return mirror.target.history().fail(rule, format!("{}: {detail}", kind.name()));
            }
            sim.sleep(2 * SECOND).await;
        }
    }
}

/// Errors: the facts that contradict the row, or the cluster that has not responded.
async fn check_row(mirror: &Rc<Mirror>, kind: StateKind) -> Result<(), String> {
    let reader = || {
        let mirror = Rc::clone(mirror);
        async move |client: &mut Client| read(&mirror, client, kind).await
    };
    let source = mirror.on_source(reader()).await.ok_or("the source does not respond")?;
    let target = mirror.run_in(&mirror.target, reader()).await.ok_or("the target does not respond")?;

    match kind.fate(Operation::Promotion) {
        Fate::Follows(_) if source != target => {
            let missing: Vec<_> = source.difference(&target).collect();
            let extra: Vec<_> = target.difference(&source).collect();
            Err(format!("only the source has {missing:?}, and only the target {extra:?}"))
        }
        Fate::StaysBehind(_) if !target.is_empty() => Err(format!("the target has {target:?}")),
        _ => {
            mirror.target.history().count("facts of the inventory compared", source.len() as u64);
            Ok(())
        }
    }
}

/// Returns the state of `kind` in the client's cluster, or `None` after an error.
async fn read(mirror: &Mirror, client: &mut Client, kind: StateKind) -> Option<Facts> {
    let mut facts = Facts::new();
    match kind {
        StateKind::Topics => {
            for (name, _) in mirror.topics() {
                facts.insert(format!("{name}: {} partitions", client.fetch_metadata(name).await?.leaders.len()));
            }
        }
        StateKind::TopicConfigs => {
            for (name, _) in mirror.topics() {
                facts.extend(configs(client, &ConfigResource::topic(name), &TOPIC_KEYS).await?);
            }
        }
        StateKind::GroupOffsets => {
            for group in GROUPS {
                facts.extend(offsets(client, group, EVENTS, EVENTS_PARTITIONS).await);
            }
        }
        StateKind::GroupConfigs if mirror.has_queue() => {
            facts = configs(client, &ConfigResource::group(queue::GROUP), &GROUP_KEYS).await?;
        }
        StateKind::RedriveProgress if mirror.has_queue() => {
            facts = offsets(client, queue::REDRIVE_GROUP, queue::DEAD_LETTERS, 1).await;
        }
        StateKind::Acls if client.sim.has_authorizer => facts = acls(client).await?,
        StateKind::ClusterConfigs => {
            facts = configs(client, &ConfigResource::cluster_default(), &[CLUSTER_CONFIG]).await?;
        }
        StateKind::Quotas => {
            let response = client.call(client.any_node(), &DescribeClientQuotasRequest::default()).await.ok()?;
            facts.extend(response.entries?.iter().map(|entry| format!("{entry:?}")));
        }
        StateKind::Transactions => {
            for node in client.sim.members() {
                let response = client.call(node, &ListTransactionsRequest::default()).await.ok()?;
                let ids = response.transaction_states.into_iter().map(|state| state.transactional_id);
                facts.extend(ids.filter(|id| id.starts_with("transfer-")));
            }
        }

        // This seed has none.
        StateKind::GroupConfigs | StateKind::RedriveProgress | StateKind::Acls
        // `checks` compares the logs, and writes with the source's producer ids.
        | StateKind::Records | StateKind::LogStartOffsets | StateKind::ProducerIds
        // `queue` checks these by their effect on the jobs.
        | StateKind::ShareState | StateKind::DelayCheckpoints | StateKind::GroupMembers
        // The target has its own, which the checkers of its replicas and its store cover.
        | StateKind::Placement | StateKind::RemoteSegments
        // They are in the warehouse, and no run with a mirror has one.
        | StateKind::Tables
        // Each cluster keeps the topics that were deleted in it.
        | StateKind::Trash
        // Each cluster gets its own when its nodes are formatted.
        | StateKind::FeatureLevels | StateKind::NodeFiles | StateKind::UsageHistory
        | StateKind::AuditLog
        // The simulated source has no registry, no logins and no mirror of its own.
        | StateKind::Schemas | StateKind::SchemaSettings | StateKind::Users | StateKind::Mirrors => {}
    }
    Some(facts)
}

/// Returns the effective configs whose keys start with one of `prefixes`.
async fn configs(client: &mut Client, resource: &ConfigResource, prefixes: &[&str]) -> Option<Facts> {
    let resources = vec![DescribeConfigsResource {
        resource_type: resource.kind.id(),
        resource_name: resource.name.to_string(),
        configuration_keys: None,
    }];
    let request = DescribeConfigsRequest { resources, ottla_include_state: true, ..Default::default() };
    let response = client.call(client.any_node(), &request).await.ok()?;

    let mut entries = response.results.into_iter().find(|result| result.error_code == 0)?.configs;
    entries.retain(|entry| prefixes.iter().any(|prefix| entry.name.starts_with(prefix)));
    Some(
        entries
            .iter()
            .map(|entry| format!("{}: {}={:?}", resource.name, entry.name, entry.value))
            .collect_set(),
    )
}

async fn offsets(client: &mut Client, group: &str, topic: &str, partition_count: i32) -> Facts {
    let mut facts = Facts::new();
    for index in 0..partition_count {
        let offset = committed_offset(client, group, &(topic.to_owned(), index)).await;
        if offset >= 0 {
            facts.insert(format!("{group}: {topic}-{index} at {offset}"));
        }
    }
    facts
}

async fn acls(client: &mut Client) -> Option<Facts> {
    let mut facts = Facts::new();
    for user in USERS {
        let request = DescribeAclsRequest {
            resource_type_filter: ResourceType::Topic as i8,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: Some(format!("User:{user}")),
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
        };
        let response = client.call(client.any_node(), &request).await.ok();
        for resource in response.filter(|response| response.error_code == 0)?.resources {
            facts.extend(resource.acls.iter().map(|acl| format!("{}: {acl:?}", resource.resource_name)));
        }
    }
    Some(facts)
}
