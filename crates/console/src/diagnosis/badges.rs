//! Findings as badges, in lists and in the navigation.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use maud::{Markup, html};
use ottla_protocol::collect::CollectTree;
use ottla_reports::diagnosis::Diagnosis;
use ottla_reports::report::{Finding, Severity, Subject};

use super::page::tone;
use crate::view::{self, Section, format};

/// Number of badges that one row shows.
const BADGES_SHOWN: usize = 2;
/// Maximum number of characters that are kept of a name. A group id can have 32,767.
const NAME_LENGTH_MAX: usize = 300;

/// The labels that are not simply the words of a finding's kind.
const LABELS: [(&str, &str); 6] = [
    ("stalled_consumer", "Stalled"),
    ("slow_consumer", "Falling behind"),
    ("inactive_group", "Inactive"),
    ("under_min_isr", "Below min ISR"),
    ("under_replicated", "Out of sync"),
    ("cordoned_broker", "Cordoned"),
];
/// The kinds that a row shows anyway, from data that is more recent.
const SHOWN_BY_ROWS: [&str; 4] =
    ["offline_partitions", "fenced_broker", "unreachable_node", "throttled_client"];
/// The kinds that are also shown on the topics and clients that they involve.
const FAILED_REQUESTS: [&str; 3] = ["failing_requests", "rejected_requests", "denied_requests"];
/// The prefixes of the kinds that also belong to another section than their subject's.
const SECTIONS: [(&str, Section); 7] = [
    ("mirror_", Section::Mirrors),
    ("table_", Section::Tables),
    ("registry_", Section::Schemas),
    ("delay_", Section::Queues),
    ("dead_letters_", Section::Queues),
    ("queue_", Section::Queues),
    ("hung_transaction", Section::Transactions),
];

/// The part of a diagnosis that badges need. The default stands for an unknown diagnosis.
#[derive(Default)]
pub(crate) struct Findings {
    /// `false` if there is no recent diagnosis.
    is_known: bool,
    /// `true` if everything was checked. Otherwise a resource without findings must not look healthy.
    is_complete: bool,
    /// The severities and kinds by [`subject_key`], most severe first.
    by_subject: BTreeMap<String, Vec<(Severity, String)>>,
    /// The highest severity and the number of the problems of each section.
    by_section: BTreeMap<Section, (Severity, usize)>,
}

/// The findings about one resource.
pub(crate) struct Badges<'a> {
    subject: String,
    findings: &'a [(Severity, String)],
}

impl Findings {
    pub fn new(findings: &[Finding]) -> Self {
        let mut this = Self { is_known: true, is_complete: true, ..Self::default() };

        // A resource gets one badge for each kind of finding, whether that is a cause or an effect.
        for finding in findings.iter().flat_map(Finding::with_effects) {
            for subject in shown_on(finding) {
                let kinds = this.by_subject.entry(subject_key(subject)).or_default();
                if kinds.iter().all(|(_, kind)| *kind != finding.kind) {
                    kinds.push((finding.severity, finding.kind.clone()));
                    kinds.sort_by_key(|(severity, _)| Reverse(*severity));
                }
            }
        }

        // A cause counts once in each section that it affects.
        for finding in findings {
            let problems = finding.with_effects().filter(|part| part.is_problem());
            for section in problems.flat_map(sections).collect_set() {
                let (severity, count) = this.by_section.entry(section).or_insert((finding.severity, 0));
                *severity = finding.severity.max(*severity);
                *count += 1;
            }
        }

        this
    }

    pub fn of_diagnosis(diagnosis: &Diagnosis) -> Self {
        Self { is_complete: diagnosis.health.is_complete, ..Self::new(&diagnosis.findings) }
    }

    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub fn is_known(&self) -> bool {
        self.is_known
    }

    /// Returns `true` if there is no active controller, so that the states of brokers are unknown.
    pub fn is_stale(&self) -> bool {
        self.of(subject_key(&Subject::Cluster)).findings.iter().any(|(_, kind)| kind == "no_controller")
    }

    pub fn of_broker(&self, id: i32) -> Badges<'_> {
        self.of(key("broker", &id.to_string()))
    }

    pub fn of_topic(&self, name: &str) -> Badges<'_> {
        self.of(key("topic", name))
    }

    pub fn of_group(&self, id: &str) -> Badges<'_> {
        self.of(key("group", id))
    }

    pub fn of_client(&self, id: &str) -> Badges<'_> {
        self.of(key("client", id))
    }

    /// Returns the number of a section's problems, for its entry in the navigation. Notices do not count.
    pub fn count_badge(&self, section: Section) -> Markup {
        html! {
            @if let Some((severity, count)) = self.by_section.get(&section) {
                @let noun = if *count == 1 { " problem" } else { " problems" };
                (view::badge(tone(*severity), html! { (format::count(*count)) span.sr-only { (noun) } }))
            }
        }
    }

    fn of(&self, subject: String) -> Badges<'_> {
        Badges { findings: self.by_subject.get(&subject).map_or(&[], Vec::as_slice), subject }
    }
}

impl Badges<'_> {
    /// Returns 0 without findings, 1 for a notice, 2 for a warning and 3 for a critical finding.
    pub fn rank(&self) -> u8 {
        self.findings.first().map_or(0, |(severity, _)| *severity as u8 + 1)
    }

    /// Returns `true` if a finding is a warning or worse. The resource must then not look healthy.
    pub fn has_problem(&self) -> bool {
        self.shown().any(|(severity, _)| *severity >= Severity::Warning)
    }

    fn shown(&self) -> impl Iterator<Item = &(Severity, String)> {
        self.findings.iter().filter(|(_, kind)| !SHOWN_BY_ROWS.contains(&kind.as_str()))
    }
}

impl maud::Render for Badges<'_> {
    /// Returns links to the findings, each followed by a space.
    fn render(&self) -> Markup {
        let url = || format!("/diagnosis?subject={}", view::encode(&self.subject));
        let hidden_count = self.shown().count().saturating_sub(BADGES_SHOWN);
        html! {
            @for (severity, kind) in self.shown().take(BADGES_SHOWN) {
                @let tone = tone(*severity);
                a class={ "badge " (tone.class()) } href=(url()) title="Show the evidence and the remedy" {
                    (tone.icon()) (label(kind))
                }
                " "
            }
            @if hidden_count > 0 { a.badge.neutral href=(url()) { (hidden_count) " more" } " " }
        }
    }
}

/// Returns the resources that get a badge for `finding`.
pub(super) fn shown_on(finding: &Finding) -> Vec<&Subject> {
    let mut subjects = vec![&finding.subject];
    if FAILED_REQUESTS.contains(&finding.kind.as_str()) {
        let related = finding.related.iter();
        subjects.extend(related.filter(|subject| matches!(subject, Subject::Topic(_) | Subject::Client(_))));
    }
    subjects
}

/// Returns the value of the parameter `subject` that selects the findings about `subject`.
pub(super) fn subject_key(subject: &Subject) -> String {
    match subject {
        Subject::Cluster => "cluster".to_owned(),
        Subject::Broker(id) => key("broker", &id.to_string()),
        Subject::Topic(name) => key("topic", name),
        Subject::Group(id) => key("group", id),
        Subject::Client(id) => key("client", id),
    }
}

/// Returns a key such as `topic:orders`, with the name shortened to [`NAME_LENGTH_MAX`] characters.
fn key(kind: &str, name: &str) -> String {
    let end = name.char_indices().nth(NAME_LENGTH_MAX).map_or(name.len(), |(index, _)| index);
    format!("{kind}:{}", name[..end].trim_end())
}

/// Returns the sections of the navigation in which `finding` counts. A section may be returned twice.
fn sections(finding: &Finding) -> impl Iterator<Item = Section> {
    let of_subject = match finding.subject {
        Subject::Cluster => None,
        Subject::Broker(_) => Some(Section::Brokers),
        Subject::Topic(_) => Some(Section::Topics),
        Subject::Group(_) => Some(Section::Groups),
        Subject::Client(_) => Some(Section::Clients),
    };
    let of_kind =
        SECTIONS.iter().find(|(prefix, _)| finding.kind.starts_with(prefix)).map(|(_, section)| *section);
    [Some(Section::Diagnosis), of_subject, of_kind].into_iter().flatten()
}

fn label(kind: &str) -> String {
    match LABELS.iter().find(|(known, _)| *known == kind) {
        Some((_, label)) => (*label).to_owned(),
        None => view::sentence(&kind.replace('_', " ")).trim_end_matches('.').to_owned(),
    }
}
