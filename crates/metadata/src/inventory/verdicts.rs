//! The comparison of a copy with its source, with one verdict for each row of the inventory.
//!
//! A row is unknown until it has been compared. So a comparison that fails, is skipped, or was never written
//! for a new row holds up a planned promotion.

use std::collections::BTreeSet;
use std::fmt::{self, Display};

use super::{Fate, Operation, StateKind};

/// Maximum number of listed remarks with the same kind and verdict.
const REMARKS_MAX: usize = 20;
/// Maximum size in bytes of a remark's text, which may quote the source.
const TEXT_SIZE_MAX: usize = 1_000;

/// The result of comparing one kind of state, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// The copy has the source's state.
    Agrees,
    /// Some of the state does not follow, by design or by the operator's choice. The rest agrees.
    StaysBehind,
    /// Some of the state does not follow, and a promotion would therefore lose, repeat or misread records.
    /// The mirror itself works, so this holds up only a promotion, until the operator accepts it.
    Harmful,
    /// Some of the state could not be compared.
    Unknown,
    /// Some of the state should follow, and is not the source's.
    Differs,
}

impl Verdict {
    /// Returns the name in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Agrees => "agrees",
            Self::StaysBehind => "stays behind",
            Self::Harmful => "harmful",
            Self::Unknown => "unknown",
            Self::Differs => "differs",
        }
    }

    /// Returns the verdict with this name, or `Unknown` if there is none.
    #[must_use]
    pub fn from_name(name: &str) -> Self {
        let known = [Self::Agrees, Self::StaysBehind, Self::Harmful, Self::Differs];
        known.into_iter().find(|verdict| verdict.name() == name).unwrap_or(Self::Unknown)
    }

    /// Returns `true` if the verdict holds up a planned promotion, and the operator cannot accept it.
    #[must_use]
    pub const fn is_obstacle(self) -> bool {
        matches!(self, Self::Unknown | Self::Differs)
    }
}

/// One reason why a kind of state does not agree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remark {
    /// The kind of state.
    pub kind: StateKind,
    /// The best verdict that the kind can still have.
    pub verdict: Verdict,
    /// A lowercase clause that names the topic or the group, and the remedy.
    pub text: String,
}

impl Display for Remark {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} ({}): {}", self.kind.name(), self.verdict.name(), self.text)?;
        if self.verdict == Verdict::Harmful {
            write!(formatter, "; or go ahead with --accept {}", self.kind.name().replace(' ', "-"))?;
        }
        Ok(())
    }
}

/// The verdicts of one comparison. The worst remark on a kind decides, in any order of the calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdicts {
    compared: BTreeSet<StateKind>,
    remarks: Vec<Remark>,
}

impl Verdicts {
    /// Records that all state of `kind` was compared, and agrees apart from the remarks on it.
    pub fn compared(&mut self, kind: StateKind) {
        self.compared.insert(kind);
    }

    /// Adds a remark with [`Verdict::Differs`].
    pub fn differs(&mut self, kind: StateKind, text: impl Display) {
        self.add(kind, Verdict::Differs, &text);
    }

    /// Adds a remark with [`Verdict::Unknown`].
    pub fn unknown(&mut self, kind: StateKind, text: impl Display) {
        self.add(kind, Verdict::Unknown, &text);
    }

    /// Adds a remark with [`Verdict::Harmful`].
    pub fn harmful(&mut self, kind: StateKind, text: impl Display) {
        self.add(kind, Verdict::Harmful, &text);
    }

    /// Records that the operator accepts the harmful remarks on `kind`, whose state then stays behind.
    pub fn accept(&mut self, kind: StateKind) {
        for remark in &mut self.remarks {
            if remark.kind == kind && remark.verdict == Verdict::Harmful {
                remark.verdict = Verdict::StaysBehind;
            }
        }
    }

    /// Adds a remark with [`Verdict::StaysBehind`].
    pub fn stays_behind(&mut self, kind: StateKind, text: impl Display) {
        self.add(kind, Verdict::StaysBehind, &text);
    }

    /// Adds a remark, as one line of bounded size. One last remark stands for all that exceed the limit.
    pub fn add(&mut self, kind: StateKind, verdict: Verdict, text: &dyn Display) {
        let similar_count = self.remarks_on(kind).filter(|remark| remark.verdict == verdict).count();
        let text = if similar_count < REMARKS_MAX {
            format!("{text:#}")
        } else {
            format!("further remarks on {} are not listed", kind.name())
        };
        let text = text[..text.floor_char_boundary(TEXT_SIZE_MAX)].replace(char::is_control, " ");

        let remark = Remark { kind, verdict, text };
        if !self.remarks.contains(&remark) {
            self.remarks.push(remark);
        }
    }

    /// Returns the verdict on `kind`. A kind that does not follow a promotion needs no comparison.
    #[must_use]
    pub fn verdict(&self, kind: StateKind) -> Verdict {
        let best = match kind.fate(Operation::Promotion) {
            Fate::Follows(_) if self.compared.contains(&kind) => Verdict::Agrees,
            Fate::Follows(_) => Verdict::Unknown,
            Fate::Rebuilt(_) | Fate::StaysBehind(_) | Fate::Unaffected => Verdict::StaysBehind,
        };
        self.remarks_on(kind).map(|remark| remark.verdict).fold(best, Verdict::max)
    }

    /// Returns all remarks, in the order in which they were added.
    #[must_use]
    pub fn remarks(&self) -> &[Remark] {
        &self.remarks
    }

    /// Returns the remarks on `kind`.
    pub fn remarks_on(&self, kind: StateKind) -> impl Iterator<Item = &Remark> {
        self.remarks.iter().filter(move |remark| remark.kind == kind)
    }

    /// Returns one line for each reason against a planned promotion. Without any, the promotion may begin.
    #[must_use]
    pub fn obstacles(&self) -> Vec<String> {
        let remarks = self.remarks.iter().filter(|remark| remark.verdict >= Verdict::Harmful);
        let mut lines: Vec<_> = remarks.map(Remark::to_string).collect();

        let mut unexplained = Vec::new();
        for &kind in StateKind::ALL {
            let is_explained = self.remarks_on(kind).any(|remark| remark.verdict.is_obstacle());
            if self.verdict(kind).is_obstacle() && !is_explained {
                unexplained.push(kind.name());
            }
        }
        if !unexplained.is_empty() {
            lines.push(format!("not compared, and so unknown: {}", unexplained.join(", ")));
        }
        lines
    }

    /// Returns the distinct texts of the remarks on state that stays behind, with or without harm.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut texts = Vec::new();
        for remark in &self.remarks {
            let stays_behind = matches!(remark.verdict, Verdict::StaysBehind | Verdict::Harmful);
            if stays_behind && !texts.contains(&remark.text) {
                texts.push(remark.text.clone());
            }
        }
        texts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compared_except(skipped: StateKind) -> Verdicts {
        let mut verdicts = Verdicts::default();
        for &kind in StateKind::ALL.iter().filter(|kind| **kind != skipped) {
            verdicts.compared(kind);
        }
        verdicts
    }

    #[test]
    fn row_that_was_not_compared_is_an_obstacle_despite_a_warning() {
        let mut verdicts = compared_except(StateKind::Acls);
        verdicts.stays_behind(StateKind::Acls, "one ACL");
        assert_eq!(verdicts.obstacles(), ["not compared, and so unknown: ACLs"]);

        verdicts.compared(StateKind::Acls);
        assert!(verdicts.obstacles().is_empty());
        assert_eq!(verdicts.warnings(), ["one ACL"]);
    }

    #[test]
    fn operator_accepts_only_the_harm_of_the_named_kind() {
        let mut verdicts = compared_except(StateKind::Users);
        verdicts.harmful(StateKind::GroupOffsets, "one group");
        verdicts.differs(StateKind::Acls, "one ACL");
        verdicts.accept(StateKind::Acls);
        let harm = "group offsets (harmful): one group; or go ahead with --accept group-offsets";
        assert_eq!(verdicts.obstacles(), [harm, "ACLs (differs): one ACL"]);

        verdicts.accept(StateKind::GroupOffsets);
        assert_eq!(verdicts.obstacles(), ["ACLs (differs): one ACL"]);
        assert_eq!(verdicts.warnings(), ["one group"]);
    }

    #[test]
    fn obstacle_survives_many_warnings_and_the_end_of_the_comparison() {
        let mut verdicts = compared_except(StateKind::Acls);
        for index in 0..100 {
            verdicts.stays_behind(StateKind::Acls, index);
        }
        verdicts.differs(StateKind::Acls, "two\nlines");
        verdicts.compared(StateKind::Acls);

        assert_eq!(verdicts.verdict(StateKind::Acls), Verdict::Differs);
        assert_eq!(verdicts.obstacles(), ["ACLs (differs): two lines"]);
        assert_eq!(verdicts.warnings()[REMARKS_MAX..], ["further remarks on ACLs are not listed"]);
    }
}
