//! The names of subjects, and the resources whose ACLs apply to them.
//!
//! A subject outside the default context is named `:.CONTEXT:NAME`. Each context has its own ids.

use std::borrow::Cow;

/// The name of the default context.
pub const DEFAULT_CONTEXT: &str = ".";
/// The scope of the *global context*. It has no subjects, and its settings apply to all contexts.
pub const GLOBAL_SCOPE: &str = ":.__GLOBAL:";
/// The name under which the *id floor* is stored as a highest id. Every context assigns ids above it. No
/// context has this name, which lacks the dot.
pub const ALL_CONTEXTS: &str = "*";
/// Maximum size in bytes of a subject with its context.
const NAME_SIZE_MAX: usize = 1024;
/// The part that [`retired`] adds to a name.
const RETIRED: &str = ".ottla_retired";

/// Splits a subject into its context and its name. The name is empty if it stands for the whole context.
#[must_use]
pub fn split(subject: &str) -> (&str, &str) {
    match subject.strip_prefix(':').filter(|rest| rest.starts_with('.')) {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => (DEFAULT_CONTEXT, subject),
    }
}

/// Returns the stored form of `subject`, which belongs to `context` unless it names its own.
#[must_use]
pub fn qualify(context: &str, subject: &str) -> String {
    match if subject.starts_with(":.") { split(subject) } else { (context, subject) } {
        (DEFAULT_CONTEXT, name) => name.to_owned(),
        (context, name) => format!(":{context}:{name}"),
    }
}

/// Returns the topic of `TOPIC-key`, `TOPIC-value` or `TOPIC-RECORD`, or `None` for a *shared* subject. That
/// is a record name, which has no `-`, or an import path such as `my-team/order.proto`, which has a `/` or
/// ends in `.proto`.
#[must_use]
pub fn topic_of(subject: &str) -> Option<&str> {
    let (topic, rest) = split(subject).1.rsplit_once('-')?;
    let is_import_path = topic.contains('/') || rest.contains('/') || rest.ends_with(".proto");
    if is_import_path { None } else { Some(topic) }
}

/// Returns the name of the topic whose ACLs apply to `subject`. For a shared subject, that is its own name.
pub(crate) fn acl_topic(subject: &str) -> Cow<'_, str> {
    if let Some(topic) = topic_of(subject) {
        return topic.into();
    }

    // A retired subject has the rights of the one that its versions come from.
    let name = split(subject).1;
    match name.rsplit_once(RETIRED) {
        Some((stem, extension @ ("" | ".proto"))) => format!("{stem}{extension}").into(),
        _ => name.into(),
    }
}

/// Returns the subject in which a mirror keeps the schemas that have no version of `subject` any more, so
/// that their ids resolve. They are soft-deleted, and numbered by their ids. The name keeps its
/// topic, so the same users may read both subjects.
#[must_use]
pub fn retired(subject: &str) -> String {
    match subject.strip_suffix(".proto") {
        Some(stem) => format!("{stem}{RETIRED}.proto"),
        None => format!("{subject}{RETIRED}"),
    }
}

/// Returns `true` if the settings of `scope` apply to all contexts.
pub(crate) fn is_global(scope: &str) -> bool {
    scope.is_empty() || scope == GLOBAL_SCOPE
}

/// Returns `true` for a result of [`retired`].
pub(crate) fn is_retired(subject: &str) -> bool {
    subject.strip_suffix(".proto").unwrap_or(subject).ends_with(RETIRED)
}

/// Returns `true` if a schema or a setting may be stored under this qualified name.
pub(crate) fn is_valid(subject: &str) -> bool {
    let name = split(subject).1;
    subject.len() <= NAME_SIZE_MAX
        && !subject.contains(char::is_control)
        && !name.starts_with(":.")
        && !["*", "__GLOBAL", "__EMPTY"].contains(&name)
}
