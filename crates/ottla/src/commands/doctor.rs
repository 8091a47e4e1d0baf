//! `ottla doctor`: checks and repairs data directories.

use std::fmt::Write as _;
use std::io::{IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, bail};
use ottla_broker::doctor::{Diagnosis, DirectoryReport, Finding, Severity};
use ottla_config::{Environment, Options};
use ottla_reports::format::counted;
use ottla_server::diagnose_directories;
use ottla_storage::io::posix::PosixDisk;
use ottla_storage::io::{Disk, DiskLock};
use ottla_storage::layout::LOCK;
use ottla_storage::log::ScanDepth;
use serde_json::json;

use super::output::{bytes, print_json};
use crate::cli::DoctorOptions;
use crate::commands::terminal;

/// Runs `ottla doctor`. The exit code is 0 if no problem remains.
pub fn run(options: &DoctorOptions) -> anyhow::Result<ExitCode> {
    let disk: Arc<dyn Disk> = PosixDisk::shared();
    let mut diagnosis = diagnose(options);
    let mut repaired = Vec::new();

    // A dry run repairs nothing. It prints the same report as a check, which states what each option would
    // do.
    if (options.repair || options.remove_strays) && !options.confirmation.mode.is_dry_run {
        let locks = lock(&disk, &diagnosis)?;

        let strays = diagnosis
            .findings
            .iter()
            .filter(|finding| finding.repair.as_ref().is_some_and(|repair| repair.loses_records()));
        let strays: Vec<_> = strays.map(|finding| format!("{}\n", finding.path.display())).collect();
        if options.remove_strays && !strays.is_empty() {
            options
                .confirmation
                .confirm(&format!("{}Delete these with their records, forever?", strays.concat()))?;
        }

        for finding in &diagnosis.findings {
            let Some(repair) = &finding.repair else { continue };
            let is_wanted = if repair.loses_records() { options.remove_strays } else { options.repair };
            if is_wanted {
                let failed = || format!("cannot {repair}: {}", finding.path.display());
                repair.run(&*disk).with_context(failed)?;
                repaired.push(format!("{}: {repair}", finding.path.display()));
            }
        }

        // The next diagnosis would take these locks for those of a broker.
        drop(locks);
        if !repaired.is_empty() {
            diagnosis = diagnose(options);
        }
    }

    if options.output.json {
        print_json(&to_json(&diagnosis, &repaired))?;
    } else {
        terminal::stdout().write_all(to_text(&diagnosis, &repaired).as_bytes())?;
    }
    options.confirmation.mode.finish();
    Ok(if diagnosis.has_problems() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn diagnose(options: &DoctorOptions) -> Diagnosis {
    let node = Options {
        config: options.config.clone(),
        node_id: options.node_id,
        cluster_id: options.cluster_id.clone(),
        set: options.set.clone(),
        environment: Environment::of_process(),
        ..Options::default()
    };

    let thoroughness = if options.quick { ScanDepth::Quick } else { ScanDepth::Thorough };
    let mut errors = std::io::stderr();
    let shows_progress = errors.is_terminal() && !options.output.json;
    let mut progress = |path: &Path| {
        if shows_progress {
            // A failure to print progress is harmless.
            let _ = write!(errors, "\r\x1b[Kreading {}", path.display());
        }
    };

    let diagnosis = diagnose_directories(&node, &options.paths, thoroughness, &mut progress);
    if shows_progress {
        eprint!("\r\x1b[K");
    }
    diagnosis
}

/// Locks the directories, so that no broker starts on them during a repair.
fn lock(disk: &Arc<dyn Disk>, diagnosis: &Diagnosis) -> anyhow::Result<Vec<Box<dyn DiskLock>>> {
    let mut locks = Vec::new();
    for directory in &diagnosis.directories {
        match disk.lock(&directory.path.join(LOCK))? {
            Some(lock) => locks.push(lock),
            None => bail!("a broker is using {}: stop it first", directory.path.display()),
        }
    }
    Ok(locks)
}

fn to_text(diagnosis: &Diagnosis, repaired: &[String]) -> String {
    let mut text = String::new();

    for directory in &diagnosis.directories {
        text.push_str(&format_directory(directory));
    }
    if let Some(count) = diagnosis.topic_count {
        let _ = writeln!(text, "The metadata log contains {}.", counted(count, "topic"));
    }
    for line in repaired {
        let _ = writeln!(text, "\nDone: {line}");
    }
    for finding in &diagnosis.findings {
        text.push_str(&format_finding(finding));
    }

    text.push_str(&summarize(diagnosis));
    text
}

fn format_directory(directory: &DirectoryReport) -> String {
    let mut text = format!("{}: ", directory.path.display());
    match (directory.node_id, &directory.cluster_id) {
        (Some(node), Some(cluster)) => {
            let _ = write!(text, "node {node} of cluster {cluster}");
        }
        _ => text.push_str("not formatted"),
    }
    if let Some(id) = directory.directory_id {
        let _ = write!(text, ", directory {id}");
    }

    let segments: usize = directory.replicas.iter().map(|replica| replica.segment_count).sum();
    let _ = write!(
        text,
        "\n  {} with {} in {}",
        counted(directory.replicas.len(), "partition"),
        bytes(directory.size()),
        counted(segments, "segment"),
    );
    if let Some((total, usable)) = directory.space {
        let _ = write!(text, "; {} of {} are free", bytes(usable), bytes(total));
    }

    text.push_str(if directory.is_in_use {
        "\n  In use: this report may already be out of date.\n"
    } else if directory.was_clean {
        "\n  Clean shutdown: the next startup needs no log recovery.\n"
    } else if directory.node_id.is_none() {
        "\n"
    } else {
        "\n  Unclean shutdown: the next startup recovers the data that may not have been flushed.\n"
    });
    text
}

fn format_finding(finding: &Finding) -> String {
    let heading = match finding.severity {
        Severity::Note => "Note",
        Severity::Problem => "Problem",
    };
    let mut text = format!("\n{heading}: {}", finding.path.display());
    if let Some(position) = finding.position {
        let _ = write!(text, ", byte {position}");
    }

    let _ = write!(text, "\n  {}.", capitalized(&finding.description));
    if let Some(start) = &finding.at_start {
        let _ = write!(text, "\n  At the next startup: {start}.");
    }
    if let Some(remedy) = &finding.remedy {
        let _ = write!(text, "\n  Remedy: {remedy}.");
    }
    if let Some(repair) = &finding.repair {
        let option = if repair.loses_records() { "--remove-strays" } else { "--repair" };
        let _ = write!(text, "\n  {option} would {repair}.");
    }
    text.push('\n');
    text
}

fn summarize(diagnosis: &Diagnosis) -> String {
    let problems = diagnosis.findings.iter().filter(|finding| finding.severity == Severity::Problem).count();
    let notes = diagnosis.findings.len() - problems;
    let is_running = diagnosis.directories.iter().any(|dir| dir.is_in_use) && !diagnosis.prevents_start();
    match (problems, notes) {
        _ if is_running => format!(
            "\n{} found. A broker is running on this data, so its indexes and the ends of its logs were\n\
             not checked, and nothing can be repaired. `ottla diagnose` checks the running cluster.\n",
            if problems == 0 { "No problems".to_owned() } else { counted(problems, "problem") }
        ),
        (0, 0) => "\nNo problems found.\n".to_owned(),
        (0, notes) => format!("\nNo problems found; {} above.\n", counted(notes, "note")),
        (problems, _) if diagnosis.prevents_start() => {
            format!("\n{} found. The broker would not start.\n", counted(problems, "problem"))
        }
        (problems, _) => format!("\n{} found.\n", counted(problems, "problem")),
    }
}

fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    // A path or a config key keeps its case.
    if text.split(' ').next().is_some_and(|word| !word.chars().all(char::is_alphabetic)) {
        return text.to_owned();
    }
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

fn to_json(diagnosis: &Diagnosis, repaired: &[String]) -> serde_json::Value {
    let replica = |replica: &ottla_broker::doctor::ReplicaReport| {
        json!({
            "name": replica.name,
            "size": replica.size,
            "segments": replica.segment_count,
            "log_start_offset": replica.offsets.map(|(start, _)| start),
            "log_end_offset": replica.offsets.map(|(_, end)| end),
        })
    };

    let directory = |directory: &DirectoryReport| {
        json!({
            "path": directory.path,
            "cluster_id": directory.cluster_id,
            "node_id": directory.node_id.map(|id| id.0),
            "directory_id": directory.directory_id.map(|id| id.to_string()),
            "in_use": directory.is_in_use,
            "clean_shutdown": directory.was_clean,
            "partitions": directory.replicas.iter().map(replica).collect::<Vec<_>>(),
        })
    };

    let finding = |finding: &Finding| {
        json!({
            "problem": finding.severity == Severity::Problem,
            "path": finding.path,
            "position": finding.position,
            "what": finding.description,
            "at_start": finding.at_start,
            "remedy": finding.remedy,
            "repair": finding.repair.as_ref().map(ToString::to_string),
        })
    };

    json!({
        "directories": diagnosis.directories.iter().map(directory).collect::<Vec<_>>(),
        "topics": diagnosis.topic_count,
        "starts": !diagnosis.prevents_start(),
        "findings": diagnosis.findings.iter().map(finding).collect::<Vec<_>>(),
        "repaired": repaired,
    })
}
