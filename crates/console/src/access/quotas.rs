//! The quotas of users, client ids and IP addresses.

use axum::Json;
use maud::{Markup, html};
use ottla_client::QuotaEntity;
use ottla_reports::json::Quotas;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::view::{
    Action, Confirmation, FormDialog, Icon, ListParams, Page, Paged, Section, Table, card, empty_state,
    field, filter_box, format, live, name, open_button, pager,
};
use crate::{HttpError, Session};

/// The key and the description of each quota.
const KEYS: [(&str, &str); 5] = [
    ("producer_byte_rate", "Produced bytes per second"),
    ("consumer_byte_rate", "Fetched bytes per second"),
    ("request_percentage", "Request time, in percent of a thread"),
    ("controller_mutation_rate", "Created and deleted partitions per second"),
    ("connection_creation_rate", "New connections of an IP address per second"),
];

/// One quota of one entity, as a form sends it. If `scope` includes a component whose name is `None`, the
/// quota is a default. For example, the scope `User` without a `user` applies to each user.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Quota {
    scope: Scope,
    user: Option<String>,
    client_id: Option<String>,
    ip: Option<String>,
    key: String,
    value: Option<f64>,
}

/// The components of an entity.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Scope {
    User,
    ClientId,
    UserAndClientId,
    Ip,
}

/// One of the three parts that the entity of a quota can have.
#[derive(Clone, Copy)]
struct Component<'a> {
    /// Kafka's entity type, such as `client-id`.
    kind: &'static str,
    /// The words for the type in pages and errors, such as `client id`.
    label: &'static str,
    /// The name, or `None` for the default entity.
    name: Option<&'a str>,
    /// `true` if the quota's scope includes this component.
    is_included: bool,
}

pub(super) async fn json(session: Session, params: ListParams) -> Result<Json<Paged<Quotas>>, HttpError> {
    params.reject_sort()?;
    let all = matching(&session, &params).await?;
    let total = all.len();
    Ok(Json(params.select(all, total)))
}

pub(super) async fn page(session: Session, params: ListParams) -> Result<Markup, HttpError> {
    let quotas = load(&session, &params).await?;

    let page = Page::new(&session, Section::Quotas, "Quotas")
        .subtitle(
            html! { "Limits on each broker. A user's quota, even the default, overrides a client id's." },
        )
        .actions(open_button("set", "Set quota"));
    Ok(page.render(html! {
        (filter_box(&params, "Filter by user, client id or address"))
        (live("quotas", card("", html! {
            @if quotas.total > 0 {
                (rows(&params, &quotas.items))
                (pager(&params, quotas.total))
            } @else if params.filter.is_empty() {
                (empty_state(Icon::Gauge, "No quotas yet", html! {
                    "A quota slows down a client that uses more than its share, so that it cannot "
                    "starve the others."
                }))
            } @else {
                (empty_state(Icon::Search, "No quota matches the filter", "A default quota may still apply."))
            }
        })))
        (dialog())
    }))
}

pub(super) async fn set(session: Session, Json(quota): Json<Quota>) -> Result<Json<Quotas>, HttpError> {
    let value = quota.value.ok_or_else(|| HttpError::bad_request("`value` is missing"))?;
    let entity = quota.entity()?;
    session.cluster.admin().alter_client_quotas(&entity, &[(&quota.key, Some(value))]).await?;
    Ok(Json(Quotas { entity, quotas: [(quota.key, Some(value))].into() }))
}

pub(super) async fn delete(
    session: Session,
    confirmation: Confirmation,
    Json(quota): Json<Quota>,
) -> Result<Json<Quotas>, HttpError> {
    confirmation.require(&quota.key)?;

    let admin = session.cluster.admin();
    let entity = quota.entity()?;

    let quotas = admin.describe_client_quotas().await?;
    let value = quotas.get(&entity).and_then(|limits| limits.get(&quota.key).copied());
    if value.is_none() {
        return Err(HttpError::not_found("this quota does not exist"));
    }

    admin.alter_client_quotas(&entity, &[(&quota.key, None)]).await?;
    Ok(Json(Quotas { entity, quotas: [(quota.key, None)].into() }))
}

/// Formats the value of a quota with its unit.
pub(crate) fn format_quota(key: &str, value: f64) -> String {
    match key {
        "producer_byte_rate" | "consumer_byte_rate" => format::byte_rate(value),
        "request_percentage" => format!("{value}%"),
        _ => format::rate(value),
    }
}

/// Returns the quotas whose entity or key matches the filter.
async fn matching(session: &Session, params: &ListParams) -> Result<Vec<Quotas>, HttpError> {
    let all = session.cluster.admin().describe_client_quotas().await?;
    let filtered = all.into_iter().map(|(entity, mut limits)| {
        let is_match = entity.values().flatten().any(|name| params.matches(name));
        limits.retain(|key, _| is_match || params.matches(key));
        Quotas::new(entity, limits)
    });
    Ok(filtered.filter(|matched| !matched.quotas.is_empty()).collect())
}

/// Returns the rows of the page.
async fn load(session: &Session, params: &ListParams) -> Result<Paged<Quota>, HttpError> {
    let mut rows = Vec::new();
    for Quotas { entity, quotas } in matching(session, params).await? {
        let scope = match ["user", "client-id"].map(|kind| entity.contains_key(kind)) {
            [true, true] => Scope::UserAndClientId,
            [true, false] => Scope::User,
            [false, true] => Scope::ClientId,
            [false, false] => Scope::Ip,
        };

        for (key, value) in quotas {
            let [user, client_id, ip] =
                ["user", "client-id", "ip"].map(|kind| entity.get(kind).cloned().flatten());
            rows.push(Quota { scope, user, client_id, ip, key, value });
        }
    }

    columns().select(params, rows)
}

impl Quota {
    /// Returns the user, the client id and the address, including those that are outside of `scope`.
    fn components(&self) -> [Component<'_>; 3] {
        [
            Component {
                kind: "user",
                label: "user",
                name: self.user.as_deref(),
                is_included: matches!(self.scope, Scope::User | Scope::UserAndClientId),
            },
            Component {
                kind: "client-id",
                label: "client id",
                name: self.client_id.as_deref(),
                is_included: matches!(self.scope, Scope::ClientId | Scope::UserAndClientId),
            },
            Component {
                kind: "ip",
                label: "address",
                name: self.ip.as_deref(),
                is_included: self.scope == Scope::Ip,
            },
        ]
    }

    /// Errors: status 400 for a name outside of `scope`. Ignoring it would select more clients than intended.
    fn entity(&self) -> Result<QuotaEntity, HttpError> {
        let mut entity = QuotaEntity::new();
        for Component { kind, label, name, is_included } in self.components() {
            if is_included {
                entity.insert(kind.to_owned(), name.map(str::to_owned));
            } else if name.is_some() {
                return Err(HttpError::bad_request(format!("this `scope` has no {label}")));
            }
        }
        Ok(entity)
    }
}

fn columns() -> Table<'static, Quota> {
    Table::<Quota>::new("")
        .text("Applies to", "entity", |quota| {
            quota.components().into_iter().find_map(|component| component.name).unwrap_or_default()
        })
        .text("Quota", "key", |quota| &quota.key)
        .number("Limit", "value", |quota| quota.value)
        .actions()
}

fn rows(params: &ListParams, quotas: &[Quota]) -> Markup {
    let rows = html! {
        @for quota in quotas {
            @let components = quota.components();
            @let included = components.iter().filter(|component| component.is_included);
            tr {
                td {
                    @for (index, Component { label, name: own_name, .. }) in included.enumerate() {
                        @if index > 0 { span.muted { ", " } }
                        @match own_name {
                            Some(text) => { span.muted { (label) " " } (name(text)) }
                            None => { span.muted { "default of each " (label) } }
                        }
                    }
                }
                td.mono { (quota.key) }
                td.num { (format::optional(quota.value, |value| format_quota(&quota.key, value))) }
                td.end.write {
                    // The form sends an empty name as the default entity. It would therefore change the
                    // default quota, instead of the quota of an entity whose name is really empty.
                    @if components.iter().all(|component| component.name != Some("")) {
                        button.button.small type="button" data-open="set" data-fill=(json!(quota)) {
                            "Change"
                        }
                    }
                    (Action::new("Delete", "DELETE", "/api/v1/quotas")
                        .class("small danger")
                        .body(&json!(quota))
                        .confirm("These clients then have a less specific quota, or no limit.", &quota.key)
                        .done("Deleted the quota."))
                }
            }
        }
    };
    columns().render(params, rows)
}

fn dialog() -> Markup {
    let names = [
        ("User", "user", "scope=user,user_and_client_id", "Default of each user"),
        ("Client id", "client_id", "scope=client_id,user_and_client_id", "Default of each client id"),
        ("IP address", "ip", "scope=ip", "Default of each address"),
    ];
    FormDialog::new("set", "Set quota", "PUT", "/api/v1/quotas").done("Set {key}.").render(html! {
        (field("Applies to", "Only a user's quota limits a client that changes its id.", html! {
            select name="scope" {
                option value="user" { "A user" }
                option value="client_id" { "A client id" }
                option value="user_and_client_id" { "A user with a client id" }
                option value="ip" { "An IP address" }
            }
        }))
        @for (label, key, condition, placeholder) in names {
            div data-when=(condition) {
                (field(label, "", html! { input name=(key) placeholder=(placeholder); }))
            }
        }
        (field("Quota", "", html! {
            select name="key" { @for (key, description) in KEYS { option value=(key) { (description) } } }
        }))
        (field("Limit", "Bytes are a plain number: 1048576 is 1 MiB.", html! {
            input name="value" type="number" min="0" step="any" required;
        }))
    })
}
