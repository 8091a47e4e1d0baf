//! The pages of all queues, and of one.

use axum::extract::Query;
use maud::{Markup, html};
use ottla_reports::queues::{DelayTopic, Queue};

use super::{Detail, GroupId, Letter, Listing, REDRIVE_COUNT_MAX};
use crate::diagnosis::Findings;
use crate::view::format::{self, count, duration, optional};
use crate::view::{self, Action, FormDialog, Icon, ListParams, Page, Section, Table, Tone};
use crate::{HttpError, Session};

pub(super) async fn list(session: Session, params: ListParams) -> Result<Markup, HttpError> {
    let Listing { page, total } = super::list(&session.cluster, &params).await?;
    let findings = session.findings.latest();

    let queues = html! {
        @if total > 0 {
            (queue_table(&params, &page.queues, &findings)) (view::pager(&params, total))
        } @else if params.filter.is_empty() {
            (view::empty_state(Icon::Tray, "No queues", html! {
                "A share group reads a topic as a queue." (view::command("ottla queue create jobs"))
            }))
        } @else {
            (view::empty_state(Icon::Search, "No queue matches the filter", ""))
        }
    };

    let content = html! {
        (view::unavailable(&page.unavailable))
        (view::card("", queues))
        @if !page.delay_topics.is_empty() {
            (view::card("Delay topics", delay_table(&params, &page.delay_topics, &findings)))
        }
    };
    Ok(Page::new(&session, Section::Queues, "Queues").render(html! {
        (view::filter_box(&params, "Filter queues"))
        (view::live("queues", content))
    }))
}

pub(super) async fn detail(
    session: Session,
    Query(GroupId { id }): Query<GroupId>,
    params: ListParams,
) -> Result<Markup, HttpError> {
    let Detail { queue, dead_letters, unavailable } = super::load(&session.cluster, id.clone()).await?;
    let query = format!("?id={}", view::encode(&id));

    let subtitle = html! {
        span {
            (view::link(&view::group_url(&id), "share group")) " with " (format::plural(queue.workers, "worker"))
            @for topic in queue.topics.iter().take(5) { " · " (view::link(&view::topic_url(topic), topic)) }
        }
    };

    let consequence = format!(
        "Up to {} records are appended to their topic again. That is refused if another group reads it too.",
        count(REDRIVE_COUNT_MAX)
    );
    let redrive = Action::new("Send back", "POST", &format!("/api/v1/queues/redrive{query}"))
        .class("small")
        .confirm(&consequence, &id)
        .done("The records were sent back.");
    let letters = match (&queue.dead_letter_topic, dead_letters.is_empty()) {
        (None, _) => view::card(
            "Dead letters",
            view::empty_state(
                Icon::Tray,
                "No dead-letter topic",
                "Rejected and exhausted records are dropped.",
            ),
        ),
        (Some(_), true) => view::card("Dead letters", view::empty_state(Icon::Check, "No dead letters", "")),
        (Some(_), false) => {
            view::card_with("Oldest dead letters", redrive, letter_table(&params, &dead_letters))
        }
    };

    let mut facts: Vec<_> =
        queue.configs.iter().map(|(key, value)| (key.as_str(), view::name(value))).collect();
    facts.extend(
        queue
            .dead_letter_topic
            .iter()
            .map(|topic| ("Dead-letter topic", view::link(&view::topic_url(topic), topic))),
    );

    let content = html! {
        (view::unavailable(&unavailable))
        @for problem in &queue.problems { (view::notice(Tone::Warning, view::prose(&view::sentence(problem)))) }
        (view::tiles(html! {
            (view::tile("Ready", optional(queue.ready, count), "Waiting for a worker"))
            (view::tile("In flight", optional(queue.in_flight, count), "Held by workers"))
            (view::tile("Backing off", optional(queue.backing_off, count), "Waiting for a retry"))
            (view::tile("Delayed", optional(queue.delayed, count), "Not due yet"))
            (view::tile("Dead", optional(queue.dead, count), "Not sent back"))
            (view::tile("Dropped", optional(queue.dropped, count), "Since the brokers have started"))
            (view::tile("Oldest", optional(queue.oldest_seconds, duration), "Age of the oldest unfinished record"))
        }))
        (letters)
        @if !facts.is_empty() { (view::card("Settings", view::facts(&facts))) }
    };

    let url = format!("/api/v1/queues/dead-letter-topic{query}");
    let hint = "It needs `errors.deadletterqueue.group.enable=true`.";
    let dialog = FormDialog::new("dead-letter-topic", "Set dead-letter topic", "PUT", &url)
        .done("The dead-letter topic was set.")
        .render(view::field("Topic", hint, html! { input name="topic" required placeholder="dlq.jobs"; }));
    let actions =
        html! { button.button.write type="button" data-open="dead-letter-topic" { "Set dead-letter topic" } };

    let page = Page::detail(&session, Section::Queues, &id).subtitle(subtitle).actions(actions);
    Ok(page.render(html! { (view::live("queue", content)) (dialog) }))
}

pub(super) fn queue_columns() -> Table<'static, Queue> {
    Table::<Queue>::new("group")
        .text("Group", "group", |queue| &queue.group)
        .text("Topics", "topics", |queue| queue.topics.first().map_or("", String::as_str))
        .number("Workers", "workers", |queue| queue.workers)
        .number("Ready", "ready", |queue| queue.ready)
        .number("In flight", "in_flight", |queue| queue.in_flight)
        .number("Backing off", "backing_off", |queue| queue.backing_off)
        .number("Delayed", "delayed", |queue| queue.delayed)
        .number("Dead", "dead", |queue| queue.dead)
        .number("Dropped", "dropped", |queue| queue.dropped)
        .number("Oldest", "oldest_seconds", |queue| queue.oldest_seconds)
}

pub(super) fn delay_columns() -> Table<'static, DelayTopic> {
    Table::<DelayTopic>::new("topic")
        .parameter("sort_delay_topics")
        .text("Delay topic", "topic", |delay| &delay.topic)
        .text("Target", "target", |delay| &delay.target)
        .number("Pending", "pending", |delay| delay.pending)
        .index("Next due", "next_due_at", |delay| delay.next_due_at)
}

fn queue_table(params: &ListParams, queues: &[Queue], findings: &Findings) -> Markup {
    let rows = html! {
        @for queue in queues {
            tr {
                td {
                    (view::link(&format!("/queues/view?id={}", view::encode(&queue.group)), &queue.group))
                    @let badges = findings.of_group(&queue.group);
                    " " (badges)
                    @if !queue.problems.is_empty() && !badges.has_problem() {
                        (view::badge(Tone::Warning, "Needs attention"))
                    }
                }
                td {
                    @for topic in queue.topics.iter().take(3) { div { (view::link(&view::topic_url(topic), topic)) } }
                }
                td.num { (count(queue.workers)) }
                @for number in [queue.ready, queue.in_flight, queue.backing_off, queue.delayed, queue.dead] {
                    td.num { (optional(number, count)) }
                }
                td.num { (optional(queue.dropped, count)) }
                td.num { (optional(queue.oldest_seconds, duration)) }
            }
        }
    };
    queue_columns().render(params, rows)
}

fn delay_table(params: &ListParams, topics: &[DelayTopic], findings: &Findings) -> Markup {
    let rows = html! {
        @for delay in topics {
            tr {
                td {
                    (view::link(&view::topic_url(&delay.topic), &delay.topic))
                    " " (findings.of_topic(&delay.topic))
                }
                td { (view::link(&view::topic_url(&delay.target), &delay.target)) }
                td.num { (optional(delay.pending, count)) }
                td.wrap {
                    @if let Some(problem) = &delay.problem {
                        (view::badge(Tone::Warning, "Blocked")) " " (view::prose(problem))
                    } @else if let Some(at) = delay.next_due_at {
                        (format::time(at))
                    }
                }
            }
        }
    };
    delay_columns().render(params, rows)
}

fn letter_table(params: &ListParams, letters: &[Letter]) -> Markup {
    let text = |letter: &Letter, field: &Option<String>| match field {
        Some(text) => html! { span.mono { (view::name(text)) } },
        None if letter.is_unverified => html! { span.muted { "unverified" } },
        None if letter.is_too_large => html! { span.muted { "too large" } },
        None => html! { span.muted { @if letter.is_deleted { "deleted" } @else { "null" } } },
    };

    let columns = Table::<Letter>::new("")
        .ranked("Time", "died_at", |letter| letter.died_at)
        .text("Partition", "topic", |letter| &letter.topic)
        .number("Offset", "offset", |letter| letter.offset)
        .number("Deliveries", "delivery_count", |letter| letter.delivery_count)
        .text("Reason", "reason", |letter| &letter.reason)
        .mixed("Key", "key", |letter| letter.key.as_deref().unwrap_or_default())
        .mixed("Value", "value", |letter| letter.value.as_deref().unwrap_or_default());

    columns.show(params, letters, |letter| {
        html! {
            tr {
                td.muted { (format::time(letter.died_at)) }
                @let partition = format!("{}-{}", letter.topic, letter.partition);
                td { (view::link(&view::topic_url(&letter.topic), &partition)) }
                td.num { (letter.offset) }
                td.num { (letter.delivery_count) }
                td { (view::name(&letter.reason)) }
                td { (text(letter, &letter.key)) }
                td.wrap { (text(letter, &letter.value)) }
            }
        }
    })
}
