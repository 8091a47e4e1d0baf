//! Checks of [`standing`] for all of its inputs.

use std::collections::BTreeSet;
use std::fmt::Debug;

use ottla_protocol::role::{Directory, Successor};

use super::*;

const PAGE: &str = include_str!("../../../../docs/design/replicas.md");

const REASONS: [Reason; 5] =
    [Reason::Unreadable, Reason::CreationFailed, Reason::DiskFailed, Reason::DiskMissing, Reason::Stopped];

fn all_roles() -> Vec<Role> {
    let mut roles = Vec::new();
    for leadership in [Leadership::Local, Leadership::Other, Leadership::None] {
        for membership in [Membership::Isr, Membership::Elr, Membership::LastKnownElr, Membership::None] {
            for directory in [Directory::Known, Directory::Lost, Directory::Unknown] {
                for successor in [Successor::Electable, Successor::LastKnown, Successor::None] {
                    let role = |is_sole| Role { is_sole, leadership, membership, directory, successor };
                    roles.extend([false, true].map(role));
                }
            }
        }
    }
    roles
}

fn all_inputs() -> Vec<(Standing, Evidence, Role)> {
    let mut standings =
        vec![Standing::Unchecked, Standing::Serve, Standing::ReportMissing, Standing::ReportLost];
    standings.extend(REASONS.map(Standing::AwaitOperator));

    let mut all_evidence =
        vec![Evidence::Unopened, Evidence::Intact, Evidence::Missing, Evidence::LacksSynced];
    all_evidence.extend(REASONS.map(Evidence::Inaccessible));

    let mut inputs = Vec::new();
    for previous in standings {
        for evidence in &all_evidence {
            inputs.extend(all_roles().into_iter().map(|role| (previous, *evidence, role)));
        }
    }
    inputs
}

/// Returns the cells of each row of the page's table of decisions.
fn documented_rows() -> Vec<Vec<&'static str>> {
    let table = PAGE.lines().skip_while(|line| !line.starts_with("| previous |"));
    let rows = table.skip(2).take_while(|line| line.starts_with('|'));
    rows.map(|row| row.trim_matches('|').split('|').map(str::trim).collect()).collect()
}

/// Returns `true` if a cell such as "a and b, or c" holds, given the truth of each term.
fn holds(cell: &str, is_true: impl Fn(&str) -> bool) -> bool {
    cell == "any" || cell.split(", or ").any(|terms| terms.split(" and ").all(&is_true))
}

fn is_variant(value: &dyn Debug, term: &str) -> bool {
    format!("{value:?}").starts_with(term.trim_matches('`'))
}

fn is_standing(standing: Standing, term: &str) -> bool {
    match term {
        "in check" => {
            matches!(standing, Standing::Unchecked | Standing::ReportMissing | Standing::ReportLost)
        }
        _ => is_variant(&standing, term),
    }
}

fn is_role(role: Role, term: &str) -> bool {
    match term {
        "in the ISR" => role.membership == Membership::Isr,
        "electable" => role.is_electable(),
        "trusted" => role.is_trusted(),
        "replaceable" => role.is_replaceable(),
        "stranded" => role.is_stranded(),
        _ => panic!("the table has an unknown role: {term}"),
    }
}

#[test]
fn design_page_gives_standing_for_all_inputs() {
    let rows = documented_rows();
    let mut used = BTreeSet::new();

    for input @ (previous, evidence, role) in all_inputs() {
        let index = rows.iter().position(|row| {
            holds(row[0], |term| is_standing(previous, term))
                && holds(row[1], |term| is_variant(&evidence, term))
                && holds(row[2], |term| is_role(role, term))
        });
        let index = index.unwrap_or_else(|| panic!("no row applies to {input:?}"));
        used.insert(index);

        let row = &rows[index];
        let actual = standing(previous, evidence, role);
        assert!(is_standing(actual, row[3]), "{input:?} gives {actual:?}, but the page has {row:?}");
    }

    assert_eq!(used.len(), rows.len(), "only the rows {used:?} ever apply");
}

/// The broker decides again after every change of the partition, even if the role is the same.
#[test]
fn repeated_decision_changes_nothing() {
    for input @ (previous, evidence, role) in all_inputs() {
        let first = standing(previous, evidence, role);
        assert_eq!(standing(first, evidence, role), first, "{input:?}");
    }
}
