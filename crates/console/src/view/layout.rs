//! The frame around every page.

use axum::http::StatusCode;
use maud::{DOCTYPE, Markup, html};

use super::{Icon, Tone, assets, field, name, notice, prose};
use crate::{HttpError, Session};

/// An entry of the navigation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "each variant is named for its page")]
pub enum Section {
    Overview,
    Brokers,
    Topics,
    Groups,
    Queues,
    Schemas,
    Mirrors,
    Tables,
    Transactions,
    Clients,
    Diagnosis,
    Events,
    History,
    Users,
    Acls,
    Quotas,
}

/// The section, label, path and icon of each entry, and the heading that precedes it.
const NAVIGATION: [(Section, &str, &str, Icon, Option<&str>); 16] = [
    (Section::Overview, "Overview", "/", Icon::Grid, None),
    (Section::Brokers, "Brokers", "/brokers", Icon::Servers, None),
    (Section::Topics, "Topics", "/topics", Icon::Layers, None),
    (Section::Groups, "Groups", "/groups", Icon::People, None),
    (Section::Queues, "Queues", "/queues", Icon::Tray, None),
    (Section::Schemas, "Schemas", "/schemas", Icon::Braces, None),
    (Section::Mirrors, "Mirrors", "/mirrors", Icon::Copy, None),
    (Section::Tables, "Tables", "/tables", Icon::Table, None),
    (Section::Transactions, "Transactions", "/transactions", Icon::Arrows, None),
    (Section::Clients, "Clients", "/clients", Icon::Plug, None),
    (Section::Diagnosis, "Diagnosis", "/diagnosis", Icon::Pulse, Some("Health")),
    (Section::Events, "Events", "/events", Icon::Clock, None),
    (Section::History, "History", "/history", Icon::History, None),
    (Section::Users, "Users", "/users", Icon::Person, Some("Access")),
    (Section::Acls, "ACLs", "/acls", Icon::Shield, None),
    (Section::Quotas, "Quotas", "/quotas", Icon::Gauge, None),
];

/// A builder of one page.
#[must_use]
pub struct Page<'a> {
    session: &'a Session,
    section: Option<Section>,
    title: &'a str,
    is_detail: bool,
    subtitle: Option<Markup>,
    actions: Option<Markup>,
    script: Option<&'static str>,
}

impl<'a> Page<'a> {
    /// Starts the main page of a section.
    pub fn new(session: &'a Session, section: Section, title: &'a str) -> Self {
        Self { section: Some(section), ..Self::plain(session, title) }
    }

    /// Starts the page of one resource, with a link back to its section.
    pub fn detail(session: &'a Session, section: Section, title: &'a str) -> Self {
        Self { is_detail: true, ..Self::new(session, section, title) }
    }

    fn plain(session: &'a Session, title: &'a str) -> Self {
        Self { session, section: None, title, is_detail: false, subtitle: None, actions: None, script: None }
    }

    /// Sets the line below the title, for a description or badges. It is refreshed with the live regions.
    pub fn subtitle(self, subtitle: Markup) -> Self {
        Self { subtitle: Some(subtitle), ..self }
    }

    /// Sets the buttons next to the title.
    pub fn actions(self, actions: Markup) -> Self {
        Self { actions: Some(actions), ..self }
    }

    /// Loads one more script, by its name in the table of assets.
    pub fn script(self, script: &'static str) -> Self {
        Self { script: Some(script), ..self }
    }

    /// Returns the document.
    #[must_use]
    pub fn render(self, body: impl maud::Render) -> Markup {
        let parent = NAVIGATION.iter().find(|entry| self.is_detail && Some(entry.0) == self.section);
        let content = html! {
            a.skip href="#main" { "Skip to content" }
            (sidebar(self.session, self.section))
            main #main .read-only[self.session.is_read_only] tabindex="-1" {
                div #connection .notice.warning role="status" hidden {}
                header.heading {
                    div {
                        @if let Some((_, label, path, ..)) = parent {
                            a.crumb href=(path) { (label) }
                        }
                        h1 { (name(self.title)) }
                        @if let Some(subtitle) = &self.subtitle {
                            div #subtitle .subtitle { (subtitle) }
                        }
                    }
                    div.row {
                        @if let Some(actions) = &self.actions { (actions) }
                        @if self.session.is_read_only { (read_only_note()) }
                    }
                }
                (body)
            }
            (confirmation_dialog())
            div #toasts role="status" {}
        };
        document(self.title, self.script, "console", &content)
    }
}

/// The contents of the login page.
#[derive(Clone, Copy)]
pub struct LoginForm<'a> {
    /// `true` if a user name and a password are accepted.
    pub has_password: bool,
    /// `true` if an OAuth token is accepted.
    pub has_token: bool,
    /// The user name of the previous attempt.
    pub username: &'a str,
    /// The path to open after the login.
    pub next: &'a str,
    /// The reason why the previous attempt failed.
    pub error: Option<&'a str>,
}

/// Returns the login page. Its form posts `username` and `password`, or `token`, and `next` to `/login`.
#[must_use]
pub fn login_page(LoginForm { has_password, has_token, username, next, error }: LoginForm<'_>) -> Markup {
    let content = html! {
        main.card.padded.stack {
            (brand())
            div {
                h1 { "Log in" }
                p.muted { "The console acts with your Kafka user's rights." }
            }
            @if let Some(error) = error { (notice(Tone::Critical, prose(&sentence(error)))) }
            form.stack method="post" action="/login" {
                input type="hidden" name="next" value=(next);
                @if has_password {
                    (field("User name", "", html! {
                        input name="username" value=(username) autocomplete="username" autocapitalize="none"
                            required[!has_token] autofocus[username.is_empty()];
                    }))
                    (field("Password", "", html! {
                        input name="password" type="password" autocomplete="current-password"
                            required[!has_token] autofocus[!username.is_empty()];
                    }))
                }
                @if has_token {
                    (field(if has_password { "Or an OAuth token" } else { "OAuth token" }, "", html! {
                        input name="token" type="password" autocomplete="off" required[!has_password];
                    }))
                }
                button.button.primary { "Log in" }
            }
        }
    };
    document("Log in", None, "centered", &content)
}

/// Returns the page for a failed request.
pub(super) fn error_page(session: Option<&Session>, error: &HttpError) -> Markup {
    let title = match error.status {
        StatusCode::NOT_FOUND => "Not found",
        StatusCode::FORBIDDEN => "Not allowed",
        StatusCode::UNAUTHORIZED => "Not logged in",
        status if status.is_server_error() => "Not available",
        _ => "Invalid request",
    };

    let message = html! {
        p.wrap #error { (prose(&sentence(&error.message))) }
        div.row { a.button href="/" { "Go to the overview" } }
    };

    match session {
        Some(session) => Page::plain(session, title)
            .subtitle(html! { "HTTP status " (error.status.as_u16()) })
            .render(html! { div.card.padded.stack { (message) } }),
        None => {
            let content = html! { main.card.padded.stack { (brand()) h1 { (title) } (message) } };
            document(title, None, "centered", &content)
        }
    }
}

/// Turns an error message into a sentence.
pub(crate) fn sentence(message: &str) -> String {
    let mut characters = message.trim_end_matches('.').chars();
    characters.next().into_iter().flat_map(char::to_uppercase).chain(characters).chain(['.']).collect()
}

fn document(title: &str, script: Option<&str>, class: &str, content: &Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Ottla" }
                link rel="icon" href=(assets::url("logo.svg"));
                link rel="stylesheet" href=(assets::url("console.css"));
                // The script is not deferred, because it must set the theme before the first paint.
                script src=(assets::url("console.js")) {}
                @if let Some(script) = script { script src=(assets::url(script)) defer {} }
            }
            body class=(class) { (content) }
        }
    }
}

fn brand() -> Markup {
    html! { a.brand href="/" { img src=(assets::url("logo.svg")) alt="" width="24" height="24"; "Ottla" } }
}

fn sidebar(session: &Session, current: Option<Section>) -> Markup {
    let findings = session.findings.latest();
    html! {
        header.sidebar {
            (brand())
            nav #sections aria-label="Sections" {
                @for (section, label, path, icon, heading) in NAVIGATION {
                    @if let Some(heading) = heading { span.nav-heading { (heading) } }
                    a href=(path) aria-current=[(current == Some(section)).then_some("page")] {
                        (icon) span { (label) } (findings.count_badge(section))
                    }
                }
            }
            div.account {
                @if let Some(user) = &session.user {
                    (name(user))
                    button.icon-button data-api="POST /logout" data-then="/login" title="Log out"
                        aria-label="Log out" { (Icon::Exit) }
                } @else {
                    span.muted.small { "Version " (env!("CARGO_PKG_VERSION")) }
                }
                button.icon-button #theme title="Switch between light and dark"
                    aria-label="Switch between light and dark" { (Icon::Contrast) }
            }
        }
    }
}

fn read_only_note() -> Markup {
    html! {
        button.button.small popovertarget="read-only" { (Icon::Lock) "Read-only" }
        div #read-only .card.padded popover {
            (prose(
                "This console is read-only, so its actions are hidden. That is the default if it has no \
                 login, and other machines can reach it or the node has a Kafka configuration. The key \
                 `ottla.http.read.only` changes it.",
            ))
        }
    }
}

fn confirmation_dialog() -> Markup {
    html! {
        dialog #confirmation aria-labelledby="confirmation-title" {
            form.stack {
                h2 #confirmation-title {}
                p.wrap data-part="text" {}
                ul.wrap.small data-part="details" aria-live="polite" hidden {}
                label.field {
                    span.wrap { "Type " code data-part="name" {} " to confirm" }
                    input name="confirm" autocomplete="off" autocapitalize="none" spellcheck="false";
                }
                p.notice.critical role="alert" data-error hidden {}
                footer {
                    button.button type="button" data-close { "Cancel" }
                    button.button.danger.primary type="submit" {}
                }
            }
        }
    }
}
