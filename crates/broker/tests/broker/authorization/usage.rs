//! The operations that are counted for a client whom no ACL restricts.

use ottla_broker::is_served;
use ottla_broker::usage::Direction;
use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_protocol::api::{ApiKey, Listener};
use ottla_protocol::messages::list_groups_request::ListGroupsRequest;
use ottla_protocol::messages::metadata_request::MetadataRequest;

use super::Check;
use super::cases::cases;
use super::secrets::{TOPIC, create_topics};
use super::secured::{ADMIN, Right, Secured};

/// Returns the rights that `user` has used since the previous call.
fn take_rights(cluster: &mut Secured, user: &str) -> Vec<Right> {
    let mut rights = Vec::new();
    cluster.broker().options.budgets.usage.collect(&mut |sender, counts| {
        if sender.principal != format!("User:{user}") {
            return;
        }
        for (topic, transfer) in counts.traffic() {
            let operation = match transfer.direction {
                Direction::In => AclOperation::Write,
                Direction::Out => AclOperation::Read,
            };
            rights.push(Right(operation, ResourceType::Topic, topic.to_string().leak()));
        }
        for (&(resource_type, operation), names) in &counts.operations {
            rights.extend(names.iter().map(|name| Right(operation, resource_type, name.to_string().leak())));
        }
    });
    rights
}

/// Sends a case of `api` as `user`, and replaces the cluster if that has changed it. Returns the counted
/// rights, or the response if it has a denial.
fn send(cluster: &mut Secured, api: ApiKey, index: usize, user: &str) -> Result<Vec<Right>, String> {
    let version = api.max_version();
    let listener = Listener::Broker;
    let case = cases(cluster, api, version, listener).remove(index);
    let before = cluster.state();
    take_rights(cluster, user);

    let exchange = Check { cluster, case, version, listener, problems: Vec::new() }.send(user);
    let rights = take_rights(cluster, user);

    if cluster.state() != before {
        *cluster = Secured::with_secrets(2);
    }
    if exchange.denials.is_empty() { Ok(rights) } else { Err(exchange.text) }
}

#[test]
fn rights_counted_for_super_user_suffice_for_every_api() {
    let mut cluster = Secured::with_secrets(2);
    let mut failures = Vec::new();
    for api in ApiKey::ALL.iter().copied().filter(|api| is_served(*api, Listener::Broker)) {
        for index in 0..cases(&cluster, api, api.max_version(), Listener::Broker).len() {
            let rights = send(&mut cluster, api, index, ADMIN).unwrap();

            let user = cluster.user_with(&rights);
            if let Err(response) = send(&mut cluster, api, index, &user) {
                failures.push(format!("{api}, case {index}, with {rights:?}: {response}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn lists_and_denials_count_nothing_and_creation_counts_for_its_topic() {
    let mut cluster = Secured::with_secrets(1);
    cluster.call_as("mallory", &cluster.produce(&[TOPIC]));
    cluster.call(&cluster.fetch(&[TOPIC]));
    cluster.call(&create_topics(&["new"]));
    assert_eq!(take_rights(&mut cluster, "mallory"), []);

    cluster.call_as(ADMIN, &MetadataRequest { topics: None, ..Default::default() });
    cluster.call(&ListGroupsRequest::default());
    cluster.call(&create_topics(&["new"]));
    assert_eq!(take_rights(&mut cluster, ADMIN), [Right(AclOperation::Create, ResourceType::Topic, "new")]);
}
