//! The diagram of the topics one step upstream and downstream. The style sheet draws its lines.
//!
//! ```text
//! carts ──► (checkout) ──┬──► orders ──┬──► (billing) ──► invoices
//!           (importer) ──┘             └──► (audit)
//! ```

use maud::{Markup, html};
use ottla_reports::topic_users::{Neighbor, TopicUsers};

use super::omitted;
use crate::view::{self, format};

/// Maximum number of applications on each side.
const APPLICATIONS_MAX: usize = 8;
/// Maximum number of topics of each application.
const TOPICS_MAX: usize = 4;

pub(super) fn render(report: &TopicUsers) -> Markup {
    let hidden = |neighbors: &[Neighbor]| neighbors.len().saturating_sub(APPLICATIONS_MAX);
    let hidden_count = hidden(&report.upstream) + hidden(&report.downstream);

    let content = html! {
        div.scroll {
            div.lineage {
                ul.upstream aria-label="Upstream" {
                    @for writer in report.upstream.iter().take(APPLICATIONS_MAX) {
                        li {
                            @if !writer.topics.is_empty() { (topics(writer)) span.edge.arrow {} }
                            (application(writer))
                            span.edge {}
                        }
                    }
                }
                @if !report.upstream.is_empty() { span.edge.arrow {} }
                div.vertex.current { (view::name(&report.topic)) }
                @if !report.downstream.is_empty() { span.edge {} }
                ul.downstream aria-label="Downstream" {
                    @for reader in report.downstream.iter().take(APPLICATIONS_MAX) {
                        li {
                            span.edge.arrow {}
                            (application(reader))
                            @if !reader.topics.is_empty() { span.edge.arrow {} (topics(reader)) }
                        }
                    }
                }
            }
        }
        p.padded.muted.small {
            "The links to other topics are inferred from equal principals and client ids. They do not prove \
             that records pass from one topic to the next."
            @if hidden_count > 0 { " The diagram omits " (format::plural(hidden_count, "application")) "." }
        }
    };
    view::card("Upstream and downstream", content)
}

fn application(neighbor: &Neighbor) -> Markup {
    html! {
        div.vertex.application {
            @if neighbor.application.is_empty() {
                span.muted { "Default client id" }
            } @else {
                (view::name(&neighbor.application))
            }
            div.muted.small { (view::name(&neighbor.principal)) }
        }
    }
}

fn topics(neighbor: &Neighbor) -> Markup {
    html! {
        div.vertex {
            @for topic in neighbor.topics.iter().take(TOPICS_MAX) {
                div { a href={ (view::topic_url(topic)) "/usage" } { (view::name(topic)) } }
            }
            (omitted(neighbor.topics.len(), TOPICS_MAX))
        }
    }
}
