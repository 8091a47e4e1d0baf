//! `ottla diagnose`: prints the findings of all nodes.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::bail;
use ottla_console::diagnosis::{Diagnosis, diagnose};
use ottla_console::report::Severity;
use ottla_console::{Cluster, QueryError};

use super::output::print_json;
use crate::cli::DiagnoseOptions;

/// Runs `ottla diagnose`.
pub async fn run(options: DiagnoseOptions) -> anyhow::Result<ExitCode> {
    let client = super::connect(&options.cluster, super::BRIEF_WAIT).await?;
    let result = diagnose(&Cluster::new(client.clone())).await;
    super::close(&client).await;
    let diagnosis = match result {
        Err(QueryError::Unsupported) => bail!(
            "the cluster runs Apache Kafka, whose nodes do not report findings\n  \
             `ottla cluster`, `ottla group describe` and `ottla txn` work with it."
        ),
        result => result?,
    };
    let printed = if options.output.json {
        print_json(&serde_json::to_value(&diagnosis)?)
    } else {
        write_text(&mut io::stdout().lock(), &diagnosis)
    };
    match printed {
        // The exit code reports the diagnosis, also if a reader such as `head` has closed the pipe.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        _ if diagnosis.health.has_problems() => Ok(ExitCode::FAILURE),
        _ => Ok(ExitCode::SUCCESS),
    }
}

fn write_text(out: &mut impl Write, diagnosis: &Diagnosis) -> io::Result<()> {
    for finding in &diagnosis.findings {
        let severity = match finding.severity {
            Severity::Notice => "notice",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        };
        writeln!(out, "{severity}: {} [{}]", printable(&finding.summary), printable(&finding.kind))?;
        for line in &finding.evidence {
            writeln!(out, "  - {}", printable(line))?;
        }
        writeln!(out, "  Remedy: {}\n", printable(&finding.remedy))?;
    }
    writeln!(out, "{}", diagnosis.health.summary)
}

/// Replaces control characters. Clients choose their own ids, and must not be able to control the terminal.
fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}
