//! The page of the diagnosis, and the findings on other pages.

use maud::{Markup, Render, html};
use ottla_reports::report::{Finding, Severity, Subject};

use super::{Health, Model, load};
use crate::view::{self, Icon, ListParams, Page, Section, Tone, prose};
use crate::{HttpError, Session};

pub(super) async fn show(session: Session, params: ListParams) -> Result<Markup, HttpError> {
    let Model { health, findings } = load(&session, &params).await?;

    let subject = params.get("subject");
    let selection = html! {
        @if !subject.is_empty() {
            (view::badge(Tone::Info, view::name(&subject.replacen(':', " ", 1))))
            a.small href="/diagnosis" { "Show all findings" }
        }
    };

    let body = html! {
        (banner(&health, ""))
        @for item in &findings.items { (finding(item, true)) }
        @if findings.total == 0 && !(params.filter.is_empty() && subject.is_empty()) {
            (view::card("", view::empty_state(Icon::Search, "No finding matches the filter", "")))
        } @else if findings.total == 0 {
            (view::card("", view::empty_state(Icon::Pulse, "No findings", prose(
                "Each node keeps checking for failing and slow requests, failed logins, \
                 stalled and slow consumers, rebalance loops, hung \
                 transactions, skewed partitions, throttled clients, filling disks and missing replicas. \
                 `ottla diagnose` shows the same in a terminal.",
            ))))
        }
        (view::pager(&params, findings.total))
    };

    Ok(Page::new(&session, Section::Diagnosis, "Diagnosis")
        .subtitle(html! { "Problems, with their evidence and a remedy." })
        .render(html! {
            (view::filter_box_with(&params, "Filter findings", selection))
            (view::live("findings", body))
        }))
}

/// Returns the state of the cluster in one sentence, followed by `details`.
pub(crate) fn banner(health: &Health, details: impl Render) -> Markup {
    let tone = match health.severity {
        Some(severity) if health.has_problems() => tone(severity),
        _ if health.is_complete => Tone::Good,
        _ => Tone::Neutral,
    };

    let text = html! {
        strong { (health.summary) }
        @if let Some(checked) = &health.checked { " " (checked.to_string()) }
        (details)
    };
    view::notice(tone, text)
}

/// Returns the card of a finding. `has_link` adds a link to the page of its subject.
pub(crate) fn finding(finding: &Finding, has_link: bool) -> Markup {
    html! {
        article.card.finding {
            header {
                (severity_badge(finding.severity))
                h2 { (prose(&finding.summary)) }
                @if let Some(record) = &finding.record {
                    a.button.small href=(record.console_path()) { "View record" }
                }
                @if has_link {
                    @if let Some((label, url)) = subject_page(&finding.subject) {
                        a.button.small href=(url) { (label) }
                    }
                }
            }
            dl {
                div { dt { "Evidence" } @for line in &finding.evidence { dd { (prose(line)) } } }
                div { dt { "Remedy" } dd { (remedy(&finding.remedy)) } }
                @if !finding.effects.is_empty() {
                    div { dt { "Effects" } @for item in &finding.effects { dd { (effect(item)) } } }
                }
            }
        }
    }
}

/// Returns the summary of an effect, which expands to its evidence and its remedy.
fn effect(effect: &Finding) -> Markup {
    html! {
        details {
            summary { (prose(&effect.summary)) }
            @for line in &effect.evidence { p { (prose(line)) } }
            p { (remedy(&effect.remedy)) }
        }
    }
}

/// Returns a finding in one line, with a link to its details.
pub(crate) fn finding_line(finding: &Finding) -> Markup {
    let url = format!("/diagnosis?subject={}", view::encode(&super::badges::subject_key(&finding.subject)));
    html! {
        li { (severity_badge(finding.severity)) a.resource href=(url) { (prose(&finding.summary)) } }
    }
}

/// Returns a remedy in which each command has a button that copies it.
fn remedy(text: &str) -> Markup {
    html! {
        // Splitting at backticks puts the text at even indexes, and the code at odd ones.
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 0 {
                (part)
            } @else if part.starts_with("ottla ") {
                span.copyable {
                    code { (part) }
                    button.icon-button type="button" data-copy=(part) title="Copy the command"
                        aria-label="Copy the command" { (Icon::Copy) }
                }
            } @else {
                code { (part) }
            }
        }
    }
}

fn severity_badge(severity: Severity) -> Markup {
    let label = match severity {
        Severity::Notice => "Notice",
        Severity::Warning => "Warning",
        Severity::Critical => "Critical",
    };
    view::badge(tone(severity), label)
}

pub(super) fn tone(severity: Severity) -> Tone {
    match severity {
        Severity::Notice => Tone::Info,
        Severity::Warning => Tone::Warning,
        Severity::Critical => Tone::Critical,
    }
}

fn subject_page(subject: &Subject) -> Option<(&'static str, String)> {
    match subject {
        Subject::Cluster => None,
        Subject::Broker(id) => Some(("View broker", format!("/brokers/{id}"))),
        Subject::Topic(name) => Some(("View topic", view::topic_url(name))),
        Subject::Group(id) => Some(("View group", view::group_url(id))),
        // The list also has the errors of a client that has never connected.
        Subject::Client(id) => Some(("View client", format!("/clients?filter={}", view::encode(id)))),
    }
}
