//! The request and the form that add ACLs: the rights of a producer or a consumer, or one operation.
//!
//! Source for the presets: Kafka `AclCommand`.

use std::net::IpAddr;
use std::str::FromStr;

use maud::{Markup, html};
use ottla_client::{Acl, AclOperation as Op, AclPermission, PatternType, ResourceType};
use serde::Deserialize;

use crate::HttpError;
use crate::view::{FormDialog, field};

/// The operations that brokers check on each type of resource. An ACL with another one has no effect.
const OPERATIONS: [(ResourceType, &[Op]); 6] = [
    (
        ResourceType::TOPIC,
        &[
            Op::READ,
            Op::WRITE,
            Op::CREATE,
            Op::DELETE,
            Op::ALTER,
            Op::DESCRIBE,
            Op::DESCRIBE_CONFIGS,
            Op::ALTER_CONFIGS,
        ],
    ),
    (ResourceType::GROUP, &[Op::READ, Op::DELETE, Op::DESCRIBE, Op::DESCRIBE_CONFIGS, Op::ALTER_CONFIGS]),
    (
        ResourceType::CLUSTER,
        &[
            Op::CREATE,
            Op::ALTER,
            Op::DESCRIBE,
            Op::CLUSTER_ACTION,
            Op::DESCRIBE_CONFIGS,
            Op::ALTER_CONFIGS,
            Op::IDEMPOTENT_WRITE,
        ],
    ),
    (ResourceType::TRANSACTIONAL_ID, &[Op::WRITE, Op::DESCRIBE, Op::TWO_PHASE_COMMIT]),
    (ResourceType::DELEGATION_TOKEN, &[Op::DESCRIBE]),
    (ResourceType::USER, &[Op::CREATE_TOKENS, Op::DESCRIBE_TOKENS]),
];

const PRESET_HINT: &str = "A producer may write, describe and create. A consumer may read and describe.";

/// The ACLs to add for one principal.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Grant {
    principal: String,
    host: Option<String>,
    permission: Option<String>,
    pattern_type: Option<String>,
    preset: Option<Preset>,
    // The resources of a preset.
    topic: Option<String>,
    group: Option<String>,
    transactional_id: Option<String>,
    // The ACL without a preset.
    resource_type: Option<String>,
    resource_name: Option<String>,
    operation: Option<String>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Preset {
    Producer,
    Consumer,
}

/// A resource, and the operations that a grant covers on it. Each operation becomes one ACL.
struct GrantedResource<'a> {
    resource_type: ResourceType,
    name: &'a str,
    operations: Vec<Op>,
}

impl Grant {
    /// Returns one ACL for each resource and operation of the grant.
    ///
    /// Errors: status 400 if a field is missing or invalid, or if an ACL could never match.
    pub(super) fn to_acls(&self) -> Result<Vec<Acl>, HttpError> {
        let permission = self.permission.as_deref().map_or(Ok(AclPermission::ALLOW), parse)?;
        let pattern_type = self.pattern_type.as_deref().map_or(Ok(PatternType::LITERAL), parse)?;
        let principal = to_principal(&self.principal)?;
        let host = to_host(self.host.as_deref().unwrap_or("*"))?;

        let mut acls = Vec::new();
        for GrantedResource { resource_type, name, operations } in self.resources()? {
            // The cluster has one fixed name, so the pattern type of the form does not apply to it.
            let pattern_type =
                if resource_type == ResourceType::CLUSTER { PatternType::LITERAL } else { pattern_type };
            if pattern_type == PatternType::PREFIXED && name.ends_with('*') {
                return Err(HttpError::bad_request("`*` is no wildcard in a prefix; omit it"));
            }

            acls.extend(operations.into_iter().map(|operation| Acl {
                resource_type,
                resource_name: name.to_owned(),
                pattern_type,
                principal: principal.clone(),
                host: host.clone(),
                operation,
                permission,
            }));
        }

        Ok(acls)
    }

    fn resources(&self) -> Result<Vec<GrantedResource<'_>>, HttpError> {
        let mut resources = Vec::new();
        let mut add = |resource_type, name, operations| {
            resources.push(GrantedResource { resource_type, name, operations });
        };

        match self.preset {
            Some(Preset::Producer) => {
                let topic = required(&self.topic, "topic")?;
                add(ResourceType::TOPIC, topic, vec![Op::WRITE, Op::DESCRIBE, Op::CREATE]);
                if let Some(id) = self.transactional_id.as_deref() {
                    add(ResourceType::TRANSACTIONAL_ID, id, vec![Op::WRITE, Op::DESCRIBE]);
                }
            }
            Some(Preset::Consumer) => {
                let topic = required(&self.topic, "topic")?;
                add(ResourceType::TOPIC, topic, vec![Op::READ, Op::DESCRIBE]);
                if let Some(id) = self.group.as_deref() {
                    add(ResourceType::GROUP, id, vec![Op::READ]);
                }
            }
            None => {
                let resource_type = parse(required(&self.resource_type, "resource_type")?)?;
                let operation = parse(required(&self.operation, "operation")?)?;
                check_operation(resource_type, operation)?;

                let name = match resource_type {
                    ResourceType::CLUSTER => Acl::CLUSTER_NAME,
                    _ => required(&self.resource_name, "resource_name")?,
                };
                add(resource_type, name, vec![operation]);
            }
        }

        Ok(resources)
    }
}

/// Parses the name of a resource type, pattern type, operation or permission.
pub(super) fn parse<T: FromStr<Err = String>>(text: &str) -> Result<T, HttpError> {
    text.parse().map_err(HttpError::bad_request)
}

/// Returns a name such as `TRANSACTIONAL_ID` as `Transactional id`.
pub(super) fn label(name: &str) -> String {
    let lower =
        name.chars().skip(1).map(|letter| if letter == '_' { ' ' } else { letter.to_ascii_lowercase() });
    name.chars().take(1).chain(lower).collect()
}

/// Returns the dialog `add`, whose principal is initially `principal`.
pub(super) fn dialog(principal: &str) -> Markup {
    let mut operations: Vec<_> = OPERATIONS.iter().flat_map(|row| row.1).chain([&Op::ALL]).collect();
    operations.sort();
    operations.dedup();

    let option = |name: String| html! { option value=(name) selected[name == "READ"] { (label(&name)) } };
    FormDialog::new("add", "Add ACLs", "POST", "/api/v1/acls").done("Added the ACLs.").render(html! {
        (field("Principal", "", html! {
            input name="principal" value=(principal) placeholder="User:alice" required;
        }))
        (field("Access", PRESET_HINT, html! {
            select name="preset" {
                option value="producer" { "Producer of a topic" }
                option value="consumer" { "Consumer of a topic" }
                option value="" { "One operation on any resource" }
            }
        }))
        div data-when="preset=producer,consumer" {
            (field("Topic", "`*` matches every name.", html! { input name="topic" required; }))
        }
        div data-when="preset=producer" {
            (field("Transactional id", "Only for a producer with transactions.", html! {
                input name="transactional_id";
            }))
        }
        div data-when="preset=consumer" {
            (field("Group", "Needed to join a group or commit offsets.", html! { input name="group"; }))
        }
        div.stack data-when="preset=" {
            div.columns {
                (field("Operation", "", html! {
                    select name="operation" {
                        @for operation in operations { (option(operation.to_string())) }
                    }
                }))
                (field("Resource type", "", html! {
                    select name="resource_type" {
                        @for (resource_type, _) in OPERATIONS { (option(resource_type.to_string())) }
                    }
                }))
            }
            (field("Resource name", "`*` matches every name. The cluster needs none.", html! {
                input name="resource_name";
            }))
        }
        div.columns {
            (field("Names are", "", html! {
                select name="pattern_type" {
                    option value="LITERAL" { "Exact" }
                    option value="PREFIXED" { "Prefixes" }
                }
            }))
            (field("Permission", "", html! {
                select name="permission" { option value="ALLOW" { "Allow" } option value="DENY" { "Deny" } }
            }))
        }
        (field("Client's IP address", "", html! { input name="host" placeholder="Any"; }))
    })
}

fn required<'a>(value: &'a Option<String>, field: &str) -> Result<&'a str, HttpError> {
    value.as_deref().ok_or_else(|| HttpError::bad_request(format!("`{field}` is missing")))
}

fn check_operation(resource_type: ResourceType, operation: Op) -> Result<(), HttpError> {
    let valid = OPERATIONS.iter().find(|row| row.0 == resource_type).map_or(&[][..], |row| row.1);
    if operation == Op::ALL || valid.contains(&operation) {
        return Ok(());
    }

    let names = valid.iter().map(Op::to_string).collect::<Vec<_>>().join(", ");
    Err(HttpError::bad_request(format!("{resource_type} has no {operation}, only {names}")))
}

/// Returns `text` as a principal. A name without a type, such as `alice`, becomes `User:alice`.
fn to_principal(text: &str) -> Result<String, HttpError> {
    match text {
        "" => Err(HttpError::bad_request("`principal` must not be empty")),
        _ if text.contains(':') => Ok(text.to_owned()),
        _ => Ok(format!("User:{text}")),
    }
}

/// Returns `host` as Java writes it, because Apache Kafka compares hosts as text. For example, `::1` becomes
/// `0:0:0:0:0:0:0:1`.
fn to_host(host: &str) -> Result<String, HttpError> {
    match host.parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(IpAddr::V4(address)) => Ok(address.to_string()),
        Ok(IpAddr::V6(address)) => Ok(address.segments().map(|segment| format!("{segment:x}")).join(":")),
        // The broker validates a CIDR range.
        Err(_) if host == "*" || host.contains('/') => Ok(host.to_owned()),
        Err(_) => Err(HttpError::bad_request("`host` must be an IP address, because a name never matches")),
    }
}
