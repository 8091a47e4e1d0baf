//! The building blocks of pages.

use maud::{Markup, Render, html};
use ottla_reports::Unavailable;

use super::Icon;

/// Maximum number of characters of a name that a page shows. A group id can have 32,767.
const NAME_LENGTH_MAX: usize = 300;

/// The meaning of a color.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    /// No judgment.
    Neutral,
    /// Information, or a change in progress.
    Info,
    /// A healthy state.
    Good,
    /// A problem that needs attention.
    Warning,
    /// A failure.
    Critical,
}

impl Tone {
    /// Returns the CSS class.
    #[must_use]
    pub fn class(self) -> &'static str {
        match self {
            Self::Neutral => "neutral",
            Self::Info => "info",
            Self::Good => "good",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    /// Returns the icon that conveys the tone without color.
    #[must_use]
    pub fn icon(self) -> Icon {
        match self {
            Self::Neutral | Self::Info => Icon::Info,
            Self::Good => Icon::Check,
            Self::Warning | Self::Critical => Icon::Warning,
        }
    }
}

/// Returns a region that the script refreshes. `id` must be unique in the page.
pub fn live(id: &str, content: impl Render) -> Markup {
    html! { div.stack id=(id) data-live { (content) } }
}

/// Returns a card. An empty title omits the header. Content other than a table belongs in a `div.padded`.
pub fn card(title: &str, content: impl Render) -> Markup {
    card_with(title, "", content)
}

/// Returns a card with a link, a note or buttons at the right of its header.
pub fn card_with(title: &str, aside: impl Render, content: impl Render) -> Markup {
    html! {
        section.card {
            @if !title.is_empty() { header { h2 { (title) } div.row { (aside) } } }
            (content)
        }
    }
}

/// Returns a row of [`tile`]s.
pub fn tiles(content: impl Render) -> Markup {
    html! { dl.tiles { (content) } }
}

/// Returns one key figure, with a note below it.
pub fn tile(label: &str, value: impl Render, note: impl Render) -> Markup {
    html! { div.tile { dt { (label) } dd.value { (value) } dd.note { (note) } } }
}

/// Returns a list of labels and values, for the content of a card.
#[must_use]
pub fn facts(facts: &[(&str, Markup)]) -> Markup {
    html! { dl.facts { @for (label, value) in facts { div { dt { (label) } dd { (value) } } } } }
}

/// Returns links to the views of a page, from their labels and URLs. `current` is one of the labels.
#[must_use]
pub fn tabs(tabs: &[(&str, String)], current: &str) -> Markup {
    html! {
        nav.tabs aria-label="Views" {
            @for (label, url) in tabs {
                a href=(url) aria-current=[(*label == current).then_some("page")] { (label) }
            }
        }
    }
}

/// Returns a short colored label.
pub fn badge(tone: Tone, text: impl Render) -> Markup {
    html! { span class={ "badge " (tone.class()) } { (text) } }
}

/// Returns a message across the page.
pub fn notice(tone: Tone, content: impl Render) -> Markup {
    html! { div class={ "notice " (tone.class()) } { (tone.icon()) div { (content) } } }
}

/// Returns the notice that the data of some nodes is missing, or nothing if there are none.
#[must_use]
pub fn unavailable(nodes: &[Unavailable]) -> Markup {
    html! {
        @if !nodes.is_empty() {
            (notice(Tone::Warning, html! {
                strong { "This page is incomplete." }
                @for node in nodes { " Broker " (node.node) ": " (node.reason.trim_end_matches('.')) "." }
            }))
        }
    }
}

/// Returns the notice that the metadata may be out of date, or nothing without a `reason`.
#[must_use]
pub fn stale(reason: Option<&str>) -> Markup {
    html! {
        @if let Some(reason) = reason {
            (notice(Tone::Warning, html! {
                strong { "Leaders and in-sync replicas may be out of date:" } " " (reason) "."
            }))
        }
    }
}

/// Returns the content of a card that has nothing to list. `help` states how to change that.
pub fn empty_state(icon: Icon, title: &str, help: impl Render) -> Markup {
    html! { div.empty { (icon) p.title { (title) } div.help { (help) } } }
}

/// Returns a shell command with a button that copies it.
#[must_use]
pub fn command(text: &str) -> Markup {
    html! {
        div.command {
            code { (text) }
            button.icon-button type="button" data-copy=(text) title="Copy" aria-label="Copy" { (Icon::Copy) }
        }
    }
}

/// Returns a bar that is filled to `ratio`, from 0 to 1. It is decorative, so put the number next to it.
#[must_use]
pub fn meter(ratio: f64, tone: Tone) -> Markup {
    let percent = if ratio.is_finite() { ratio.clamp(0.0, 1.0) * 100.0 } else { 0.0 };
    html! {
        svg class={ "meter " (tone.class()) } aria-hidden="true" {
            rect width=(format!("{percent:.1}%")) height="100%" rx="3" {}
        }
    }
}

/// Returns an untrusted name on one line. It is shortened to fit, and cannot reorder the text around it.
#[must_use]
pub fn name(text: &str) -> Markup {
    let shown = shortened(text);
    html! {
        @if text.is_empty() {
            span.name.muted { "(empty)" }
        } @else {
            bdi.name title=[(shown.len() > 20).then_some(&shown)] { (shown) }
        }
    }
}

/// Returns untrusted text like [`name`], but wraps it instead of fitting it on one line.
#[must_use]
pub fn text(text: &str) -> Markup {
    html! { bdi { (shortened(text)) } }
}

/// Returns the start of `text`, in which the characters that are invisible or reorder text are replaced.
fn shortened(text: &str) -> String {
    let is_invisible = |character: char| {
        character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let mut characters = text
        .chars()
        .map(|character| if is_invisible(character) { char::REPLACEMENT_CHARACTER } else { character });

    let mut shown: String = characters.by_ref().take(NAME_LENGTH_MAX).collect();
    if characters.next().is_some() {
        shown.push('…');
    }
    shown
}

/// Returns a link whose text is an untrusted [`name`].
#[must_use]
pub fn link(url: &str, text: &str) -> Markup {
    html! { a.resource href=(url) { (name(text)) } }
}

/// Returns text in which the parts between backticks are code.
#[must_use]
pub fn prose(text: &str) -> Markup {
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostile_names_are_escaped_shortened_and_isolated() {
        assert_eq!(name("<b>\u{202e}\n").0, "<bdi class=\"name\">&lt;b&gt;\u{fffd}\u{fffd}</bdi>");
        assert!(name(&"x".repeat(32_767)).0.len() < 3 * NAME_LENGTH_MAX);
        assert!(name("").0.contains("(empty)"));
        assert_eq!(prose("run `<a>` & wait").0, "run <code>&lt;a&gt;</code> &amp; wait");
    }
}
