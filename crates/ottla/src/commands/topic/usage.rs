//! `ottla topic usage`, and the selection of `ottla topic list --idle`.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::Topic;
use ottla_metadata::topic_name;
use ottla_reports::Cluster;
use ottla_reports::format::{self, counted};
use ottla_reports::report::{FailureReport, UsageQuery};
use ottla_reports::topic_users::{Neighbor, TopicUsers, age, period_start, role_name};
use ottla_reports::usage::{self, Verdict};

use super::Topics;
use crate::commands::lookup;
use crate::commands::output::{align_right, bytes, print_json, print_table, table};
use crate::commands::terminal::{self, printable};
use crate::commands::usage::{explain, note_gaps};

/// Maximum number of failures in the text.
const FAILURES_MAX: usize = 20;
/// Maximum number of groups or topics that one line names.
const NAMES_MAX: usize = 5;

impl Topics {
    /// Prints the writers and readers of `topic` in the last `period`, its neighbors and its failed requests.
    pub(super) async fn usage(&self, topic: &str, period: Duration) -> anyhow::Result<ExitCode> {
        lookup::topic(self.admin.client(), topic).await?;
        let cluster = Cluster::new(self.admin.client().clone());
        let report = TopicUsers::collect(&cluster, topic, period).await.map_err(explain)?;

        if self.is_json {
            print_json(&serde_json::to_value(&report)?)?;
            return Ok(ExitCode::SUCCESS);
        }

        let period = format::duration(period.as_secs_f64());
        if !report.users.is_empty() {
            print_users(&report, &period)?;
        } else if let Some(reason) = &report.reason_not_idle {
            writeln!(terminal::stdout(), "No writer or reader was seen, but {topic} is not idle: {reason}.")?;
        } else if report.verdict == Verdict::Idle {
            writeln!(terminal::stdout(), "No client has written or read {topic} in the last {period}.")?;
        } else {
            writeln!(terminal::stdout(), "The usage of {topic} is unknown. No writer or reader was seen.")?;
        }
        print_neighbors("Upstream", &report.upstream)?;
        print_neighbors("Downstream", &report.downstream)?;
        print_failures(&report.failures)?;

        note_gaps("writers and readers may be missing", &report.gaps);
        for broker in &report.unavailable {
            eprintln!(
                "note: the failures on broker {} are missing: {}",
                broker.node,
                printable(&broker.reason)
            );
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Keeps the topics that are known to have had no writer and no reader in the last `period`.
    ///
    /// Those with an unknown usage are named only on standard error, because a script may delete what is
    /// listed.
    pub(super) async fn retain_idle(
        &self,
        topics: &mut Vec<Arc<Topic>>,
        period: Duration,
    ) -> anyhow::Result<()> {
        let cluster = Cluster::new(self.admin.client().clone());
        let usage = usage::collect(&cluster, UsageQuery::Topics).await.map_err(explain)?;
        let since = period_start(&usage, period);

        // The registry needs its topic, however long ago it last read or wrote it.
        topics.retain(|topic| &*topic.name != topic_name::SCHEMAS);

        // The topics whose usage is unknown are grouped by the reason, so that each reason gets one note.
        let mut by_reason = BTreeMap::<&str, Vec<String>>::new();
        let mut unknown = Vec::new();
        for topic in topics.iter().filter(|topic| usage.verdict(&topic.name, since) == Verdict::Unknown) {
            match usage.reason_not_idle(&topic.name, since) {
                Some(reason) => by_reason.entry(reason).or_default().push(topic.name.to_string()),
                None => unknown.push(topic.name.to_string()),
            }
        }

        for (reason, names) in by_reason {
            eprintln!("note: not listing {}: {reason}", first_names(&names));
        }
        if !unknown.is_empty() {
            let count = counted(unknown.len(), "topic");
            let names = first_names(&unknown);
            let gaps = usage.gaps(since);
            if gaps.is_empty() {
                eprintln!("note: not listing {count} that may be newer than the period ({names})");
            } else {
                note_gaps(&format!("not listing {count} whose usage is unknown ({names})"), &gaps);
            }
        }

        topics.retain(|topic| usage.verdict(&topic.name, since) == Verdict::Idle);
        Ok(())
    }
}

fn print_users(report: &TopicUsers, period: &str) -> io::Result<()> {
    let period_heading = format!("LAST-{}", period.replace(' ', "").to_uppercase());
    let mut table =
        table(&["ROLE", "PRINCIPAL", "CLIENT", "GROUP", "ADDRESS", "LAST-SEEN", "TODAY", &period_heading]);
    for user in &report.users {
        let cells = [
            role_name(user.role).to_owned(),
            user.principal.clone(),
            user.client.clone(),
            first_names(&user.groups),
            user.address.clone().unwrap_or_default(),
            age(user.last_seen_at, report.until),
            bytes(user.today_bytes),
            bytes(user.bytes),
        ];
        table.add_row(cells.iter().map(|cell| if cell.is_empty() { "-" } else { cell }));
    }
    align_right(&mut table, &[6, 7]);
    print_table(&table)
}

fn print_neighbors(direction: &str, neighbors: &[Neighbor]) -> io::Result<()> {
    let linked: Vec<_> = neighbors.iter().filter(|neighbor| !neighbor.topics.is_empty()).collect();
    if linked.is_empty() {
        return Ok(());
    }

    let mut out = terminal::stdout();
    writeln!(out, "\n{direction}, inferred from principals and client ids:")?;
    for Neighbor { principal, application, topics } in linked {
        let client = if application.is_empty() { String::new() } else { format!(", client {application}") };
        let line = format!("{} through {principal}{client}", first_names(topics));
        writeln!(out, "  {}", printable(&line))?;
    }
    Ok(())
}

fn print_failures(failures: &[FailureReport]) -> io::Result<()> {
    if failures.is_empty() {
        return Ok(());
    }

    writeln!(terminal::stdout(), "\nRecently failed requests:")?;
    let mut table = table(&["PRINCIPAL", "CLIENT", "ADDRESS", "REQUEST", "ERROR", "COUNT"]);
    for FailureReport { principal, client_id, host, api, error, count, .. } in
        failures.iter().take(FAILURES_MAX)
    {
        let address = if host.is_empty() { "-".to_owned() } else { host.clone() };
        table.add_row([principal, client_id, &address, api, error, &count.to_string()]);
    }
    align_right(&mut table, &[5]);
    print_table(&table)?;

    if failures.len() > FAILURES_MAX {
        writeln!(terminal::stdout(), "and {} more; `--json` lists them", failures.len() - FAILURES_MAX)?;
    }
    Ok(())
}

/// Formats names as in `a,b,c,d,e and 3 more`.
fn first_names(names: &[String]) -> String {
    if names.len() <= NAMES_MAX {
        return names.join(",");
    }
    format!("{} and {} more", names[..NAMES_MAX].join(","), names.len() - NAMES_MAX)
}
