//! The part that all tabs of a topic's page share: its heading, actions and key figures.

use maud::{Markup, html};

use super::detail::{TopicDetail, TopicRow, health};
use super::{changes, produce};
use crate::view::{self, Page, Section, Tone, format};
use crate::{Session, schemas, tables};

/// The label and the path suffix of each tab.
const TABS: [(&str, &str); 6] = [
    ("Records", ""),
    ("Usage", "/usage"),
    ("Partitions", "/partitions"),
    ("Groups", "/groups"),
    ("Configs", "/configs"),
    ("History", "/history"),
];

/// Returns the page with `content` below the tab whose label is `tab`.
pub(super) fn render(session: &Session, topic: &TopicDetail, tab: &str, content: &Markup) -> Markup {
    let TopicRow { summary, usage } = &topic.row;
    let url = view::topic_url(&summary.name);

    let subtitle = html! {
        (health(&topic.row, &session.findings.latest(), topic.staleness.is_some()))
        @if summary.is_internal { (view::badge(Tone::Neutral, "internal")) }
        @if topic.is_protected { (view::badge(Tone::Info, "Protected")) }
        span.small { "Topic id " span.mono { (topic.id) } }
        @if let Some(state) = topic.table_state {
            span.small { "· " a href=(tables::url_of(&summary.name)) { "Iceberg table" } ", " (state.name()) }
        }
        @if topic.subjects.is_none() {
            span.small { "· " a href={ "/schemas?filter=" (view::encode(&summary.name)) } { "Find its schemas" } }
        }
        @for subject in topic.subjects.iter().flatten() {
            span.small { "· Schema " a href=(schemas::url_of(subject)) { (view::name(subject)) } }
        }
    };

    // Clients may not write to internal topics, and changing their partitions would lose the state in them.
    let actions = html! {
        @if !summary.is_internal {
            @if !topic.is_protected { (changes::delete_button(&summary.name, &topic.deletion_consequence)) }
            button.button.write type="button" data-open="add-partitions" { "Add partitions" }
            (view::open_button("produce", "Produce record"))
        }
    };

    let replicas = format!("{} of each", format::plural(summary.replication_factor, "replica"));
    let total = format!("{} in all replicas", usage.show(usage.replica_bytes, format::bytes));
    let readers =
        format!("Read by {}", usage.show(usage.group_count, |count| format::plural(count, "group")));
    let size_label = if usage.tiering.is_some() { "Local size" } else { "Size" };
    let figures = html! {
        (view::stale(topic.staleness.as_deref()))
        (view::unavailable(&topic.unavailable))
        (view::tiles(html! {
            (view::tile("Records", usage.show(usage.record_count, format::count), "Counted by offsets"))
            (view::tile("Records in", usage.show(usage.records_in_rate, format::rate), readers))
            (view::tile(size_label, usage.show(usage.size_bytes, format::bytes), total))
            @if let Some(tiering) = &usage.tiering {
                @let segments = format::plural(tiering.remote_segment_count, "segment");
                @let closed = format::plural(tiering.upload_lag_segment_count, "closed segment");
                @let state = tiering.upload_state().map(|text| format!(", {text}")).unwrap_or_default();
                (view::tile("Remote size", format::bytes(tiering.remote_bytes), segments))
                (view::tile("Upload lag", format::bytes(tiering.upload_lag_bytes), format!("{closed}{state}")))
            }
            (view::tile("Partitions", format::count(summary.partition_count), replicas))
        }))
    };

    let page = Page::detail(session, Section::Topics, &summary.name).subtitle(subtitle).actions(actions);
    page.script("records.js").render(html! {
        (view::live("figures", figures))
        (view::tabs(&TABS.map(|(label, suffix)| (label, format!("{url}{suffix}"))), tab))
        (content)
        @if !summary.is_internal {
            (produce::dialog(summary))
            (changes::add_partitions_dialog(summary))
        }
    })
}
