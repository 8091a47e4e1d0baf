//! Authorization under faults: the ACLs of the workload, and guests whose rights are granted and revoked.
//!
//! In each round an administrator lets a new guest read and write [`VAULT`], revokes that, and then lets the
//! guest describe [`MARKER`]. A broker may lag behind the metadata log, but it applies the log in order: a
//! connection on which the guest can describe the marker must deny it the vault. No guest ever has a right on
//! [`HIDDEN`], or on the topics, groups and transactions of the other clients.

use std::cell::Cell;
use std::rc::Rc;

use ottla_metadata::authorizer::{AclOperation, CLUSTER_NAME, ResourceType};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Request;
use ottla_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use ottla_protocol::messages::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use ottla_protocol::messages::describe_acls_request::DescribeAclsRequest;

use super::create_topic;
use crate::client::Client;
use crate::history::ClientContext;
use crate::kernel::SECOND;
use crate::network::{ADMIN_USER, WORKLOAD_USER};

mod guest;

/// The topic that each guest may use for a while.
const VAULT: &str = "vault";
/// A topic that no client writes and no guest may see.
const HIDDEN: &str = "hidden-ledger";
/// The name, never of a real topic, whose ACL follows a revocation in the metadata log.
const MARKER: &str = "revoked";

/// `PatternType.LITERAL`, and the codes of `AclPermissionType`. `ANY` matches every value of a filter.
const LITERAL: i8 = 3;
pub const DENY: i8 = 2;
pub const ALLOW: i8 = 3;
pub const ANY: i8 = 1;

/// Grants the workload the rights that its clients need, and waits until every broker has them.
pub async fn grant_workload(context: &ClientContext) {
    use AclOperation::{Alter, AlterConfigs, Create, Delete, Read, Write};
    let rights: [(_, _, &[_]); 4] = [
        (ResourceType::Topic, "*", &[Read, Write, Create, Delete, Alter, AlterConfigs]),
        (ResourceType::Group, "*", &[Read, Delete, AlterConfigs]),
        (ResourceType::TransactionalId, "*", &[Write]),
        (ResourceType::Cluster, CLUSTER_NAME, &[Alter, AlterConfigs]),
    ];
    let creations = rights.into_iter().flat_map(|(resource_type, name, operations)| {
        operations.iter().map(move |operation| acl(WORKLOAD_USER, ALLOW, *operation, resource_type, name))
    });
    let creations: Vec<_> = creations.collect();
    let count = creations.len();

    let mut client = Client::with_user(context, "acl-admin", ADMIN_USER);
    create_acls(&mut client, creations).await;

    // Poll each broker until it reports all of these ACLs.
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: Some(format!("User:{WORKLOAD_USER}")),
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let mut pending = context.sim.members();
    while let Some(node) = pending.last() {
        let resources = client.call(*node, &request).await.map(|response| response.resources);
        if resources.is_ok_and(|all| all.iter().map(|resource| resource.acls.len()).sum::<usize>() == count) {
            pending.pop();
        } else {
            client.backoff().await;
            // An operator may have removed the node meanwhile.
            pending.retain(|node| context.sim.members().contains(node));
        }
    }

    client.disconnect_all();
}

/// Grants and revokes the rights of one guest after another, until the workload ends.
pub async fn run(context: ClientContext) {
    let sim = context.sim.clone();
    let mut client = Client::with_user(&context, "acl-admin", ADMIN_USER);
    for name in [VAULT, HIDDEN] {
        create_topic(&mut client, name, 1, &[]).await;
    }

    let round = Rc::new(Cell::new(0));
    sim.spawn("guest", guest::run(context.clone(), Rc::clone(&round)));
    while sim.is_working() {
        let user = guest::user(round.get());
        let on_vault = |permission| {
            let operations = [AclOperation::Read, AclOperation::Write];
            operations.map(|operation| acl(&user, permission, operation, ResourceType::Topic, VAULT)).to_vec()
        };

        let attempts = create_acls(&mut client, on_vault(ALLOW)).await;
        sim.sleep(sim.range(SECOND, 8 * SECOND)).await;

        // A failed attempt to grant may still take effect after a deletion, but cannot override a DENY.
        if attempts > 1 || sim.chance(300) {
            create_acls(&mut client, on_vault(DENY)).await;
        } else {
            delete_acls(&mut client, &user).await;
        }

        // The marker follows the revocation in the metadata log, so a broker that has it has both.
        let marker = acl(&user, ALLOW, AclOperation::Describe, ResourceType::Topic, MARKER);
        create_acls(&mut client, vec![marker]).await;
        context.history().count("rights revoked", 1);

        sim.sleep(sim.range(SECOND, 8 * SECOND)).await;
        round.set(round.get() + 1);
    }

    client.disconnect_all();
}

/// Builds a literal ACL for any host.
pub fn acl(user: &str, permission: i8, operation: AclOperation, on: ResourceType, name: &str) -> AclCreation {
    AclCreation {
        resource_type: on as i8,
        resource_name: name.to_owned(),
        resource_pattern_type: LITERAL,
        principal: format!("User:{user}"),
        host: "*".to_owned(),
        operation: operation as i8,
        permission_type: permission,
    }
}

/// Creates ACLs. Returns the number of attempts.
async fn create_acls(client: &mut Client, creations: Vec<AclCreation>) -> u32 {
    let request = CreateAclsRequest { creations };
    retry(client, &request, |response| {
        response.results.iter().all(|result| result.error_code == ErrorCode::NONE.0)
    })
    .await
}

/// Deletes a user's ACLs on the vault.
async fn delete_acls(client: &mut Client, user: &str) {
    let request = acl_deletion(user, VAULT);
    retry(client, &request, |response| response.filter_results.iter().all(|result| result.error_code == 0))
        .await;
}

/// Builds the request that deletes a user's literal ACLs on a topic.
pub fn acl_deletion(user: &str, topic: &str) -> DeleteAclsRequest {
    let filter = DeleteAclsFilter {
        resource_type_filter: ResourceType::Topic as i8,
        resource_name_filter: Some(topic.to_owned()),
        pattern_type_filter: LITERAL,
        principal_filter: Some(format!("User:{user}")),
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    DeleteAclsRequest { filters: vec![filter] }
}

/// Repeats a request until it succeeds. Returns the number of attempts.
async fn retry<R: Request>(client: &mut Client, request: &R, is_done: impl Fn(&R::Response) -> bool) -> u32 {
    let mut attempts = 1;
    while !client.call(client.any_node(), request).await.is_ok_and(|response| is_done(&response)) {
        attempts += 1;
        client.backoff().await;
    }
    attempts
}
