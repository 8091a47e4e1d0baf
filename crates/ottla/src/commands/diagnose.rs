//! `ottla diagnose`: prints the findings of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::bail;
use ottla_reports::diagnosis::{Diagnosis, diagnose, tiered_topics};
use ottla_reports::format::counted;
use ottla_reports::report::{Finding, Severity, TieringReport};
use ottla_reports::{Cluster, QueryError};

use super::output::{align_right, print_json, print_table, table};
use super::tiering;
use crate::cli::DiagnoseOptions;
use crate::commands::terminal::{self, printable};

/// Maximum number of tiered topics in the text.
const TIERED_TOPICS_MAX: usize = 10;

/// Runs `ottla diagnose`.
pub async fn run(options: DiagnoseOptions) -> anyhow::Result<ExitCode> {
    let client = super::connect(&options.cluster, super::BRIEF_WAIT).await?;
    let cluster = Cluster::new(client.clone());
    let (result, tiered) = tokio::join!(diagnose(&cluster), tiered_topics(&cluster));
    super::close(&client).await;

    let diagnosis = match result {
        Err(QueryError::Unsupported) => bail!(
            "the cluster runs Apache Kafka, whose nodes do not report findings\n  \
             `ottla cluster`, `ottla group describe` and `ottla txn` work with it."
        ),
        result => result?,
    };

    if options.output.json {
        let mut json = serde_json::to_value(&diagnosis)?;
        if !tiered.is_empty() {
            json["tiered_topics"] = serde_json::to_value(&tiered)?;
        }
        print_json(&json)?;
    } else {
        print_tiered(&tiered)?;
        write_text(&mut terminal::stdout(), &diagnosis)?;
    }

    Ok(if diagnosis.health.has_problems() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Prints the tiered topics with the largest upload lag, and then those with the largest remote size.
fn print_tiered(topics: &BTreeMap<String, TieringReport>) -> io::Result<()> {
    if topics.is_empty() {
        return Ok(());
    }

    let mut topics = Vec::from_iter(topics);
    topics.sort_by_key(|(_, report)| std::cmp::Reverse((report.upload_lag_bytes, report.remote_bytes)));

    let mut table = table(&[&["TIERED-TOPIC"][..], &tiering::HEADER[..]].concat());
    for (name, report) in topics.iter().take(TIERED_TOPICS_MAX) {
        table.add_row([name.to_string()].into_iter().chain(tiering::cells(Some(report))));
    }
    align_right(&mut table, &[1, 2, 3]);
    print_table(&table)?;

    if topics.len() > TIERED_TOPICS_MAX {
        let rest = counted(topics.len() - TIERED_TOPICS_MAX, "more tiered topic");
        writeln!(terminal::stdout(), "and {rest}; `--json` lists all")?;
    }
    writeln!(terminal::stdout())
}

fn write_text(out: &mut impl Write, diagnosis: &Diagnosis) -> io::Result<()> {
    write_findings(out, &diagnosis.findings)?;

    if let Some(checked) = &diagnosis.health.checked {
        writeln!(out, "{checked}")?;
    }
    writeln!(out, "{}", diagnosis.health.summary)
}

/// Writes each finding with its evidence, its remedy and its effects, followed by an empty line.
pub fn write_findings(out: &mut impl Write, findings: &[Finding]) -> io::Result<()> {
    for finding in findings {
        let severity = match finding.severity {
            Severity::Notice => "notice",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        };
        writeln!(out, "{severity}: {} [{}]", printable(&finding.summary), printable(&finding.kind))?;
        for line in &finding.evidence {
            writeln!(out, "  - {}", printable(line))?;
        }
        if let Some(record) = &finding.record {
            writeln!(out, "  - The console shows the record at {}", printable(&record.console_path()))?;
        }
        writeln!(out, "  Remedy: {}", printable(&finding.remedy))?;
        write_effects(out, &finding.effects)?;
        writeln!(out)?;
    }
    Ok(())
}

/// Writes one line for each effect. The first of each kind also gets its evidence, and, if it is critical,
/// its own remedy, which is needed if the cause cannot be removed.
fn write_effects(out: &mut impl Write, effects: &[Finding]) -> io::Result<()> {
    let mut detailed_kinds = BTreeSet::new();

    for effect in effects {
        writeln!(out, "  Effect: {} [{}]", printable(&effect.summary), printable(&effect.kind))?;
        if !detailed_kinds.insert(&effect.kind) {
            continue;
        }

        for line in &effect.evidence {
            writeln!(out, "    - {}", printable(line))?;
        }
        if effect.severity == Severity::Critical {
            writeln!(out, "    Remedy: {}", printable(&effect.remedy))?;
        }
    }

    Ok(())
}
