//! The pages of all subjects, and of one.

use std::time::{Duration, Instant};

use axum::extract::Query;
use maud::{Markup, html};
use ottla_registry::schema::SchemaType;
use ottla_registry::{Entry, subject};
use similar::{Algorithm, ChangeTag};

use super::{Detail, Selection};
use crate::view::{self, Action, FormDialog, Icon, ListParams, Page, Section, Table, field, format};
use crate::{HttpError, Session};

const LEVELS: [&str; 7] =
    ["BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"];
/// Maximum number of links to versions, and of lines of a schema.
const VERSION_COUNT_MAX: usize = 15;
const LINE_COUNT_MAX: usize = 5_000;
/// Maximum number of bytes of a schema that are shown or compared.
const SHOWN_SIZE_MAX: usize = 256 << 10;
/// Time after which a comparison settles for a longer list of differences.
const DIFF_TIMEOUT: Duration = Duration::from_millis(300);

pub(super) fn columns() -> Table<'static, Entry> {
    Table::<Entry>::new("subject")
        .text("Subject", "subject", |entry| &entry.subject)
        .text("Format", "format", |entry| entry.schema_type.name())
        .text("For the topic", "topic", |entry| subject::topic_of(&entry.subject).unwrap_or_default())
        .number("Latest version", "version", |entry| entry.version)
        .number("Id", "id", |entry| entry.id)
}

pub(super) async fn list(session: Session, params: ListParams) -> Result<Markup, HttpError> {
    let page = super::list(&session, &params).await?;

    let rows = html! {
        @for entry in &page.items {
            tr {
                td { (view::link(&url_of(&entry.subject), &entry.subject)) }
                td { (entry.schema_type.name()) }
                td { @if let Some(topic) = subject::topic_of(&entry.subject) { (view::name(topic)) } }
                td.num { (entry.version) }
                td.num { (entry.id) }
            }
        }
    };

    let content = html! {
        @if page.total > 0 {
            (columns().render(&params, rows))
            (view::pager(&params, page.total))
        } @else if params.filter.is_empty() {
            (view::empty_state(Icon::Braces, "No schemas", html! {
                "A serializer registers its schema with its first record. You can also register one yourself."
                (view::command("ottla schema register orders-value order.avsc"))
            }))
        } @else {
            (view::empty_state(Icon::Search, "No subject matches the filter", ""))
        }
    };

    let page = Page::new(&session, Section::Schemas, "Schemas")
        .actions(view::open_button("register", "Register schema"));
    Ok(page.render(html! {
        (view::filter_box(&params, "Filter subjects"))
        (view::live("schemas", view::card("", content)))
        (register_dialog(&Entry::default(), "/schemas"))
    }))
}

pub(super) async fn detail(
    session: Session,
    Query(selection): Query<Selection>,
) -> Result<Markup, HttpError> {
    let detail = super::load(&session, &selection).await?;
    crate::blocking::run(move || render(&session, &detail)).await
}

fn render(
    session: &Session,
    Detail { entry, versions, base, compatibility, referenced_by, topics, .. }: &Detail,
) -> Markup {
    let url = url_of(&entry.subject);
    let query = format!("?subject={}", view::encode(&entry.subject));

    // The picker shows a window of versions around the current one, shifted so that it stays within the list.
    let end = (versions.partition_point(|number| *number < entry.version) + VERSION_COUNT_MAX / 2)
        .clamp(VERSION_COUNT_MAX.min(versions.len()), versions.len());
    let picker = html! {
        nav.segments.versions aria-label="Version" {
            @for number in &versions[end.saturating_sub(VERSION_COUNT_MAX)..end] {
                a href={ (url) "&version=" (number) } aria-current=[(*number == entry.version).then_some("true")] { (number) }
            }
        }
    };

    let mut facts = vec![(
        "Topics",
        html! {
            @for topic in topics { div { (view::link(&view::topic_url(topic), topic)) } }
            @if topics.is_empty() { span.muted { "No topic uses this subject." } }
        },
    )];
    let context = subject::split(&entry.subject).0;
    if !entry.references.is_empty() {
        let references = html! {
            @for reference in &entry.references {
                @let subject_url = url_of(&subject::qualify(context, &reference.subject));
                @let target = format!("{subject_url}&version={}", reference.version);
                @let label = format!("{} version {}", reference.subject, reference.version);
                div { (view::name(&reference.name)) " is " (view::link(&target, &label)) }
            }
        };
        facts.push(("References", references));
    }
    if !referenced_by.is_empty() {
        let links =
            html! { @for subject in referenced_by { div { (view::link(&url_of(subject), subject)) } } };
        facts.push(("Referenced by", links));
    }
    for (label, value) in [("Metadata", &entry.metadata), ("Rules", &entry.rule_set)] {
        if !value.is_null() {
            facts.push((label, html! { code { (value) } }));
        }
    }

    let consequence = "Producers can no longer use its versions. Existing records can still be read.";
    let actions = html! {
        (Action::new("Delete subject", "DELETE", &format!("/api/v1/schemas/view{query}"))
            .class("danger").confirm(consequence, &entry.subject).done("The subject was deleted.").then("/schemas"))
        button.button.write type="button" data-open="compatibility" { "Set compatibility" }
        (view::open_button("register", "New version"))
    };

    let level_dialog = FormDialog::new("compatibility", "Set compatibility", "PUT", &format!("/api/v1/schemas/compatibility{query}"))
        .done("The level was set.")
        .then(&url)
        .render(field("Level", "BACKWARD: a new version must be able to read the data of the latest.", html! {
            select name="compatibility" { @for level in LEVELS { option selected[level == compatibility] { (level) } } }
        }));

    let text = entry.indented();
    Page::detail(session, Section::Schemas, &entry.subject).actions(actions).render(html! {
        (view::tiles(html! {
            (view::tile("Version", entry.version, format::plural(versions.len(), "live version")))
            (view::tile("Id", entry.id, "Named in each record"))
            (view::tile("Format", entry.schema_type.name(), ""))
            (view::tile("Compatibility", compatibility, "Checked for each new version"))
        }))
        (view::card("Usage", view::facts(&facts)))
        (view::card_with(&format!("Version {}", entry.version), picker, html! {
            pre.schema #schema tabindex="0" { @for line in shown(&text).lines() { span { (line) "\n" } } }
            @if is_cut(&text) { p.notice.info { "Only the start of this schema is shown. The JSON API returns all of it." } }
        }))
        @if let Some(base) = base { (view::card(&format!("Changes since version {}", base.version), differences(base, entry))) }
        (register_dialog(entry, &url))
        (level_dialog)
    })
}

/// Returns the start of a schema that fits on a page.
fn shown(text: &str) -> &str {
    let lines_size: usize = text.split_inclusive('\n').take(LINE_COUNT_MAX).map(str::len).sum();
    &text[..text.floor_char_boundary(lines_size.min(SHOWN_SIZE_MAX))]
}

fn is_cut(text: &str) -> bool {
    shown(text).len() < text.len()
}

/// Returns the changed lines, each group with three lines around it.
fn differences(old: &Entry, new: &Entry) -> Markup {
    let texts = [old, new].map(Entry::indented);

    // Trailing commas are ignored. A new last field would otherwise also change the line before it.
    let [old, new] = texts
        .each_ref()
        .map(|text| Vec::from_iter(shown(text).lines().map(|line| line.trim_end_matches(','))));

    let operations = similar::capture_diff_slices_deadline(
        Algorithm::Myers,
        &old,
        &new,
        Some(Instant::now() + DIFF_TIMEOUT),
    );
    let groups = similar::group_diff_ops(operations, 3);

    html! {
        pre.schema #changes tabindex="0" {
            @if texts.iter().any(|text| is_cut(text)) { span.muted { "Only the starts of the texts were compared.\n" } }
            @else if groups.is_empty() { span.muted { "The texts are equal." } }
            @for (index, group) in groups.iter().enumerate() {
                @if index > 0 { span.muted { "  …\n" } }
                @for change in group.iter().flat_map(|operation| operation.iter_changes(&old, &new)) {
                    @match change.tag() {
                        ChangeTag::Equal => span { "  " (change.value()) "\n" },
                        ChangeTag::Delete => del { "- " (change.value()) "\n" },
                        ChangeTag::Insert => ins { "+ " (change.value()) "\n" },
                    }
                }
            }
        }
    }
}

fn register_dialog(entry: &Entry, then: &str) -> Markup {
    let formats =
        [("AVRO", SchemaType::Avro), ("PROTOBUF", SchemaType::Protobuf), ("JSON", SchemaType::Json)];
    let dialog = FormDialog::new("register", "Register schema", "POST", "/api/v1/schemas");
    dialog.submit("Register").done("The schema was registered.").then(then).render(html! {
        div.field-pair.uneven {
            (field("Subject", "", html! { input name="subject" required placeholder="orders-value" value=(entry.subject); }))
            (field("Format", "", html! {
                select name="schema_type" {
                    @for (name, kind) in formats {
                        option value=(name) selected[kind == entry.schema_type] { (kind.name()) }
                    }
                }
            }))
        }
        (field("Schema", "For new references, use `ottla schema register`.", html! {
            textarea name="schema" rows="14" required spellcheck="false" { (entry.indented().trim_end()) }
        }))
    })
}

pub(crate) fn url_of(subject: &str) -> String {
    format!("/schemas/view?subject={}", view::encode(subject))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deeply_nested_schema_does_not_multiply_the_size_of_its_page() {
        let schema = format!("{}{}0{}", "[".repeat(30), "0,".repeat(200_000), "]".repeat(30));
        let entry = Entry { schema, ..Entry::default() };

        let dialog = register_dialog(&entry, "/").into_string();
        assert!(dialog.contains(&entry.schema));
        assert!(dialog.len() < 2 * entry.schema.len());

        let changes = differences(&Entry::default(), &entry).into_string();
        assert!(changes.contains("Only the starts"));
        assert!(changes.len() < SHOWN_SIZE_MAX + 1_000);
    }
}
