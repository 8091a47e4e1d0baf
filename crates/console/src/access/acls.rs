//! The ACLs of the cluster.

use axum::Json;
use axum::extract::Query;
use maud::{Markup, html};
use ottla_client::{Acl, AclFilter, PatternType};
use ottla_protocol::error::ErrorCode;
use ottla_reports::json::Acl as Entry;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::grant::{self, Grant, label, parse};
use crate::view::{
    Action, Confirmation, Icon, ListParams, Page, Paged, Section, Table, Tone, badge, card, command,
    empty_state, encode, filter_box_with, format, link, live, name, open_button, pager,
};
use crate::{HttpError, Session};

#[derive(Deserialize)]
pub(super) struct Options {
    /// The exact principal. Unlike `filter`, it is applied by the broker.
    #[serde(default)]
    principal: String,
}

#[derive(Serialize)]
pub(super) struct Acls {
    #[serde(flatten)]
    list: Paged<Entry>,
    has_authorizer: bool,
}

pub(super) async fn json(
    session: Session,
    params: ListParams,
    Query(options): Query<Options>,
) -> Result<Json<Acls>, HttpError> {
    load(&session, &params, &options).await.map(Json)
}

pub(super) async fn page(
    session: Session,
    params: ListParams,
    Query(options): Query<Options>,
) -> Result<Markup, HttpError> {
    let Acls { list, has_authorizer } = load(&session, &params, &options).await?;
    let page = Page::new(&session, Section::Acls, "ACLs");

    if !has_authorizer {
        let help = html! {
            "Every client may do everything. To restrict clients, authenticate them, list the nodes and an "
            "administrator in " code { "super.users" } ", and restart each node with:"
            (command("authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"))
        };
        return Ok(page.render(card("", empty_state(Icon::Shield, "This cluster has no authorizer", help))));
    }

    let principal = html! {
        @if !options.principal.is_empty() {
            input type="hidden" name="principal" value=(options.principal);
            (badge(Tone::Info, name(&options.principal)))
            a.small href="/acls" { "Show all principals" }
        }
    };

    let page = page
        .subtitle(html! { (format::plural(list.total, "ACL")) ". A denial overrides every permission." })
        .actions(open_button("add", "Add ACLs"));
    Ok(page.render(html! {
        (filter_box_with(&params, "Filter by principal, resource or host", principal))
        (live("acls", card("", html! {
            @if list.total > 0 {
                (rows(&params, &list.items))
                (pager(&params, list.total))
            } @else if params.filter.is_empty() && options.principal.is_empty() {
                (empty_state(Icon::Shield, "No ACLs yet", html! {
                    "Only super users have access, unless "
                    code { "allow.everyone.if.no.acl.found" } " is set."
                }))
            } @else {
                (empty_state(Icon::Search, "No ACL matches the filter", ""))
            }
        })))
        (grant::dialog(&options.principal))
    }))
}

pub(super) async fn create(session: Session, Json(grant): Json<Grant>) -> Result<Json<Value>, HttpError> {
    let acls = grant.to_acls()?;
    session.cluster.admin().create_acls(&acls).await?;
    Ok(Json(json!({ "items": acls.iter().map(Entry::from).collect::<Vec<_>>() })))
}

pub(super) async fn delete(
    session: Session,
    confirmation: Confirmation,
    Json(entry): Json<Entry>,
) -> Result<Json<Entry>, HttpError> {
    confirmation.require(&entry.resource_name)?;

    let acl = Acl {
        resource_type: parse(&entry.resource_type)?,
        resource_name: entry.resource_name,
        pattern_type: parse(&entry.pattern_type)?,
        principal: entry.principal,
        host: entry.host,
        operation: parse(&entry.operation)?,
        permission: parse(&entry.permission)?,
    };

    // `MATCH` is valid only in a filter, where it would select and delete several ACLs.
    if acl.pattern_type == PatternType::MATCH {
        return Err(HttpError::bad_request("`pattern_type` must be LITERAL or PREFIXED"));
    }

    let deleted = session.cluster.admin().delete_acls(&[acl.into()]).await?.pop();
    Ok(Json(Entry::from(&deleted.ok_or_else(|| HttpError::not_found("this ACL does not exist"))?)))
}

async fn load(session: &Session, params: &ListParams, options: &Options) -> Result<Acls, HttpError> {
    let principal = if options.principal.is_empty() { None } else { Some(options.principal.clone()) };
    let filter = AclFilter { principal, ..AclFilter::default() };
    let mut acls = match session.cluster.admin().describe_acls(&filter).await {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => {
            return Ok(Acls { list: params.select([], 0), has_authorizer: false });
        }
        result => result?,
    };

    let params = params.clone();
    let selecting = crate::blocking::run(move || {
        acls.retain(|acl| {
            [&acl.principal, &acl.resource_name, &acl.host].iter().any(|text| params.matches(text))
        });
        columns().select(&params, acls.iter().map(Entry::from).collect())
    });
    Ok(Acls { list: selecting.await??, has_authorizer: true })
}

fn columns() -> Table<'static, Entry> {
    Table::<Entry>::new("")
        .text("Principal", "principal", |acl| &acl.principal)
        .text("Permission", "permission", |acl| &acl.permission)
        .text("Operation", "operation", |acl| &acl.operation)
        .text("Resource", "resource_name", |acl| &acl.resource_name)
        .text("Host", "host", |acl| &acl.host)
        .actions()
}

fn rows(params: &ListParams, acls: &[Entry]) -> Markup {
    let rows = html! {
        @for acl in acls {
            @let Entry { principal, permission, operation, resource_type, resource_name, host, .. } = acl;
            @let consequence = format!(
                "This removes the ACL \"{permission} {operation} on {resource_type} {resource_name}\" of \
                 {principal}. It takes effect at once, also for open connections."
            );
            @let tone = if permission == "ALLOW" { Tone::Good } else { Tone::Critical };
            tr {
                td { (link(&format!("/acls?principal={}", encode(principal)), principal)) }
                td { (badge(tone, label(permission))) }
                td { (label(operation)) }
                td {
                    span.muted { (label(resource_type)) } " "
                    @if resource_type != "CLUSTER" { (name(resource_name)) }
                    @if acl.pattern_type == "PREFIXED" { " " (badge(Tone::Neutral, "Prefix")) }
                }
                td { @if host == "*" { span.muted { "Any" } } @else { (name(host)) } }
                td.end.write {
                    (Action::new("Remove", "DELETE", "/api/v1/acls")
                        .class("small danger")
                        .body(&json!(acl))
                        .confirm(&consequence, resource_name)
                        .done("Removed the ACL."))
                }
            }
        }
    };
    columns().render(params, rows)
}
