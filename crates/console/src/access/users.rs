//! The users with SCRAM credentials.

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use maud::{Markup, html};
use ottla_client::{AclFilter, Admin, ScramCredential, ScramMechanism};
use ottla_reports::json::Credential;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::view::{
    Action, Confirmation, FormDialog, Icon, ListParams, Page, Paged, Section, Table, Tone, badge, card,
    empty_state, encode, field, filter_box, live, name, open_button, pager,
};
use crate::{HttpError, Session};

/// Number of iterations of a new user's password hash, as in `ottla user create`.
const ITERATIONS: u32 = 8192;

#[derive(Serialize)]
pub(super) struct User {
    #[serde(rename = "user")]
    name: String,
    mechanisms: Vec<&'static str>,
}

/// The body of a request that creates a user or changes a password. It has no `Debug`, so that the password
/// cannot reach a log.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewPassword {
    name: String,
    password: String,
}

#[derive(Deserialize)]
pub(super) struct Selection {
    name: String,
}

pub(super) async fn json(session: Session, params: ListParams) -> Result<Json<Paged<Credential>>, HttpError> {
    params.reject_sort()?;
    let mut credentials = session.cluster.admin().describe_scram_credentials().await?;
    credentials.retain(|credential| params.matches(&credential.user));
    Ok(Json(params.select(credentials.iter().map(Credential::from), credentials.len())))
}

pub(super) async fn page(session: Session, params: ListParams) -> Result<Markup, HttpError> {
    let users = load(&session, &params).await?;

    let password = |label| {
        field(
            label,
            "",
            html! { input name="password" type="password" autocomplete="new-password" required; },
        )
    };
    let create = FormDialog::new("create", "Create user", "POST", "/api/v1/users");
    let alter = FormDialog::new("password", "Change password", "PUT", "/api/v1/users");

    let page = Page::new(&session, Section::Users, "Users")
        .subtitle(html! { "SCRAM credentials, which clients use on SASL listeners." })
        .actions(open_button("create", "Create user"));
    Ok(page.render(html! {
        (filter_box(&params, "Filter by name"))
        (live("users", card("", html! {
            @if users.total > 0 {
                (rows(&params, &users.items))
                (pager(&params, users.total))
            } @else if params.filter.is_empty() {
                (empty_state(Icon::Person, "No users yet", html! {
                    "Users of certificates, OAuth, Kerberos and PLAIN are defined outside of the cluster, "
                    "and are not listed here."
                }))
            } @else {
                (empty_state(Icon::Search, "No user matches the filter", ""))
            }
        })))
        (create.done("Created user {name}.").render(html! {
            (field("Name", "ACLs refer to the user as `User:NAME`.", html! {
                input name="name" required autocapitalize="none";
            }))
            (password("Password"))
        }))
        (alter.done("Changed the password of {name}.").render(html! {
            (field("Name", "", html! { input name="name" readonly tabindex="-1"; }))
            (password("New password"))
            p.muted.small { "Connections that use the previous password are closed." }
        }))
    }))
}

pub(super) async fn create(session: Session, Json(new): Json<NewPassword>) -> Result<Json<User>, HttpError> {
    if new.name.starts_with("User:") {
        return Err(HttpError::bad_request("give the name without `User:`"));
    }

    let admin = session.cluster.admin();
    if !credentials_of(&admin, &new.name).await?.is_empty() {
        return Err(HttpError::new(
            StatusCode::CONFLICT,
            "this user already exists; change its password instead",
        ));
    }

    let credential =
        |mechanism| ScramCredential { user: new.name.clone(), mechanism, iterations: ITERATIONS };
    set_password(&admin, &[ScramMechanism::Sha256, ScramMechanism::Sha512].map(credential), new).await
}

pub(super) async fn alter(session: Session, Json(new): Json<NewPassword>) -> Result<Json<User>, HttpError> {
    let admin = session.cluster.admin();
    set_password(&admin, &existing_credentials_of(&admin, &new.name).await?, new).await
}

pub(super) async fn delete(
    session: Session,
    Query(Selection { name }): Query<Selection>,
    confirmation: Confirmation,
) -> Result<Json<Value>, HttpError> {
    confirmation.require(&name)?;

    let admin = session.cluster.admin();
    for credential in existing_credentials_of(&admin, &name).await? {
        admin.delete_scram_credential(&name, credential.mechanism).await?;
    }

    let filter = AclFilter { principal: Some(format!("User:{name}")), ..AclFilter::default() };
    // The request fails on a cluster without an authorizer.
    let remaining_acl_count = admin.describe_acls(&filter).await.map_or(0, |acls| acls.len());
    Ok(Json(json!({ "user": name, "remaining_acl_count": remaining_acl_count })))
}

async fn load(session: &Session, params: &ListParams) -> Result<Paged<User>, HttpError> {
    let credentials = session.cluster.admin().describe_scram_credentials().await?;

    // The credentials of one user are adjacent in the response.
    let users = credentials.chunk_by(|a, b| a.user == b.user).filter(|own| params.matches(&own[0].user));
    columns().select(params, users.map(|own| to_user(own[0].user.clone(), own)).collect())
}

async fn credentials_of(admin: &Admin, user: &str) -> Result<Vec<ScramCredential>, HttpError> {
    Ok(admin
        .describe_scram_credentials()
        .await?
        .into_iter()
        .filter(|credential| credential.user == user)
        .collect())
}

async fn existing_credentials_of(admin: &Admin, user: &str) -> Result<Vec<ScramCredential>, HttpError> {
    let credentials = credentials_of(admin, user).await?;
    if credentials.is_empty() {
        return Err(HttpError::not_found("this user does not exist"));
    }
    Ok(credentials)
}

async fn set_password(
    admin: &Admin,
    credentials: &[ScramCredential],
    NewPassword { name, password }: NewPassword,
) -> Result<Json<User>, HttpError> {
    if password.is_empty() {
        return Err(HttpError::bad_request("the password must not be empty"));
    }

    // Brokers reject a request that changes one user twice, so each mechanism has its own request.
    for credential in credentials {
        admin.set_scram_credential(credential, &password).await?;
    }
    Ok(Json(to_user(name, credentials)))
}

fn to_user(name: String, credentials: &[ScramCredential]) -> User {
    User { name, mechanisms: credentials.iter().map(|credential| credential.mechanism.name()).collect() }
}

fn columns() -> Table<'static, User> {
    Table::<User>::new("user")
        .text("Name", "user", |user| &user.name)
        .ranked("Mechanisms", "mechanisms", |user| user.mechanisms.len())
        .unsorted("Related")
        .actions()
}

fn rows(params: &ListParams, users: &[User]) -> Markup {
    const CONSEQUENCE: &str = "The user can no longer log in. Its connections and tokens end, and its \
                               ACLs and quotas remain, so a new user with this name would have them.";
    let rows = html! {
        @for user in users {
            @let encoded = encode(&user.name);
            @let fields = json!({ "name": user.name });
            tr {
                td { (name(&user.name)) }
                td { @for mechanism in &user.mechanisms { (badge(Tone::Neutral, mechanism)) " " } }
                td {
                    a href={ "/acls?principal=User:" (encoded) } { "ACLs" } span.muted { " · " }
                    a href={ "/quotas?filter=" (encoded) } { "Quotas" } span.muted { " · " }
                    a href={ "/clients?filter=User:" (encoded) } { "Clients" }
                }
                td.end.write {
                    button.button.small type="button" data-open="password" data-fill=(fields) {
                        "Change password"
                    }
                    (Action::new("Delete", "DELETE", &format!("/api/v1/users?name={encoded}"))
                        .class("small danger")
                        .confirm_by_typing(CONSEQUENCE, &user.name)
                        .done("Deleted the user."))
                }
            }
        }
    };

    columns().render(params, rows)
}
