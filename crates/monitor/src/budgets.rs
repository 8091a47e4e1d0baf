//! The metrics and the diagnosis of the budgets that a node's clients share (docs/design/limits.md#tenants).

use ottla_broker::budget::NamedBudget;
use ottla_metadata::authorizer::AclOperation;
use ottla_protocol::budget::Tenant;
use ottla_reports::format;
use ottla_reports::format::shell_word;
use ottla_reports::report::{Finding, Severity, Subject};

use crate::metrics::{Metric, Writer};
use crate::sources::Sources;
use crate::viewer::Viewer;

/// Minimum part of its limit that a full budget uses. Large items are refused before the limit is reached.
const FULL_RATIO: f64 = 0.9;

pub(crate) fn write_metrics(out: &mut Writer, sources: &Sources) {
    for NamedBudget { name, budget, limit, .. } in table(sources) {
        out.add(Metric::BudgetUsed, &[&name], budget.used());
        out.add(Metric::BudgetLimit, &[&name], limit);
    }
}

/// Returns the finding `budget_full` for each such budget.
pub(crate) fn findings(sources: &Sources, viewer: &Viewer<'_>) -> Vec<Finding> {
    if viewer.check_cluster(AclOperation::Describe).is_err() {
        return Vec::new();
    }

    let is_full = |named: &NamedBudget<'_>| {
        named.limit > 0 && named.budget.used() as f64 >= FULL_RATIO * named.limit as f64
    };
    table(sources).into_iter().filter(is_full).map(|named| finding(sources, &named)).collect()
}

fn table(sources: &Sources) -> Vec<NamedBudget<'_>> {
    let dynamic = sources.config_resolver.broker(&sources.image());
    sources.budgets.table(dynamic.as_ref().unwrap_or(&sources.config))
}

fn finding(sources: &Sources, named: &NamedBudget<'_>) -> Finding {
    let &NamedBudget { name, budget, limit, key } = named;
    let node = sources.config.node.id;
    let amount =
        |count: usize| if name.ends_with("_bytes") { format::bytes(count as u64) } else { count.to_string() };

    let mut evidence = vec![format!("{} of {} are in use.", amount(budget.used()), amount(limit))];
    let mut summary = format!("The budget `{name}` of node {node} is full");
    let mut remedy = match key {
        Some(key) => format!("If the load is intended, raise `{key}`."),
        None => "If the load is intended, give the node more memory.".to_owned(),
    };

    // `budget.own()` is the usage that no tenant is charged for. A tenant is named only if it uses at least
    // as much.
    if let Some(largest) = budget.largest().filter(|largest| largest.own() >= budget.own()) {
        let user = largest.tenant();
        summary += &format!(", and its largest user is {user}");
        evidence.push(format!("That user has {}, and is the first to be refused.", amount(largest.own())));
        if let Tenant::User(user) = largest.tenant() {
            let user = shell_word(user).unwrap_or_else(|| "NAME".to_owned());
            remedy += &format!(
                " Otherwise stop the user with `ottla acl add {user} --deny --operation all --topic '*' --group '*' \
                 --transactional-id '*'`, and delete what it has created (docs/guide/security.md)."
            );
        }
    }

    if let unowned @ 1.. = budget.own() {
        evidence.push(format!("{} were loaded or replicated, and have no known owner.", amount(unowned)));
    }

    // A consumer without a session only sends larger requests.
    let severity = if name == "fetch_sessions" { Severity::Notice } else { Severity::Warning };
    Finding::new("budget_full", severity, Subject::Broker(node.0), summary + ".", evidence, remedy)
}
