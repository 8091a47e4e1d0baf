//! `ottla migrate rollback`: returns stopped nodes to Kafka with ZooKeeper.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use ottla_config::{Environment, Options};
use ottla_migration::configuration::ensemble_of;
use ottla_migration::ensemble::{Ensemble, EnsembleConfig};
use ottla_migration::rollback::{self, LocalNode, NodeConfig, NodeReport, Report, Rollback, Step};
use ottla_reports::format::counted;
use ottla_server::load_configuration;
use ottla_storage::io::posix::PosixDisk;

use crate::cli::Mode;
use crate::cli::migrate::rollback::RollbackOptions;
use crate::commands::output::print_json;
use crate::commands::terminal;

/// Runs `ottla migrate rollback`. The exit code is 0 also if other nodes remain.
pub async fn run(options: RollbackOptions) -> anyhow::Result<ExitCode> {
    let mode = options.confirmation.mode;
    let (ensemble, nodes) = read_nodes(&options)?;
    let names = list_nodes(&nodes.iter().map(|node| node.id().0).collect::<Vec<_>>());
    let choices = rollback::Options {
        skipped_nodes: options.skipped_nodes.iter().copied().collect(),
        kafka_version: options.kafka_version,
    };
    let mut rollback = Rollback::new(Ensemble::connect(&ensemble).await?, nodes, choices);

    let mut report = rollback.preview().await?;
    let (blockers, warnings): (Vec<_>, Vec<_>) =
        report.problems.iter().cloned().partition(|problem| problem.is_blocker());
    for warning in &warnings {
        eprintln!("warning: {warning}");
    }
    if !blockers.is_empty() {
        let lines: Vec<String> = blockers.iter().map(|blocker| format!("\n  {blocker}")).collect();
        bail!("the rollback is refused, and nothing was changed{}", lines.concat());
    }

    if !mode.is_dry_run && report.kafka_version.is_some() {
        ensure!(
            warnings.is_empty() || options.accept_warnings,
            "the rollback is refused, and nothing was changed\n  Remove the causes of the warnings, or add \
             --accept-warnings."
        );

        let question =
            format!("Return {names} to Kafka? Ottla can then start only after all nodes have returned.");
        options.confirmation.confirm(&question)?;
        report = rollback.run(&mut print_step).await.context("the rollback is incomplete; run it again")?;
        for problem in report.problems.iter().filter(|problem| !warnings.contains(problem)) {
            eprintln!("warning: {problem}");
        }
    }

    let mut lines: Vec<String> = report.nodes.iter().flat_map(|node| describe(node, &report, mode)).collect();
    lines.push(next_step(&report, mode));
    if options.output.json {
        let mut value = serde_json::to_value(&report)?;
        value["is_complete"] = report.remaining_nodes.is_empty().into();
        print_json(&value)?;
        for line in &lines {
            eprintln!("{line}");
        }
    } else {
        lines.iter().try_for_each(|line| writeln!(terminal::stdout(), "{line}"))?;
    }
    mode.finish();
    Ok(ExitCode::SUCCESS)
}

/// Reads the configurations as `ottla serve` does, and the directories that they name.
fn read_nodes(options: &RollbackOptions) -> anyhow::Result<(EnsembleConfig, Vec<LocalNode>)> {
    let mut files: Vec<Option<PathBuf>> =
        options.configs.iter().chain(&options.config_files).cloned().map(Some).collect();
    if files.is_empty() {
        files.push(None);
    }

    let mut ensemble = None;
    let mut nodes = Vec::<LocalNode>::new();
    let mut metadata_dirs = Vec::new();
    for config in files {
        let mistake = match &config {
            Some(path) => {
                format!("{} is not the configuration of a broker in ZooKeeper mode", path.display())
            }
            None => "--config is missing".to_owned(),
        };
        let configuration = load_configuration(&Options {
            config,
            zookeeper: options.zookeeper.clone(),
            data_dir: options.data_dir.clone(),
            node_id: options.node_id,
            set: options.set.clone(),
            environment: Environment::of_process(),
            ..Options::default()
        })?;

        let zookeeper = ensemble_of(&configuration)?.with_context(|| {
            format!(
                "{mistake}\n  Pass the --config with which Kafka will run: it sets zookeeper.connect, and \
                 not process.roles. A KRaft cluster returns with `ottla migrate roll --to kafka`."
            )
        })?;
        ensemble.get_or_insert(zookeeper);

        let resolved = configuration.resolve()?;
        let metadata_dir = PathBuf::from(&resolved.node.metadata_log_dir);
        ensure!(!metadata_dirs.contains(&metadata_dir), "two configurations name {}", metadata_dir.display());
        metadata_dirs.push(metadata_dir.clone());

        let settings = NodeConfig {
            id: configuration.is_node_id_known().then_some(resolved.node.id),
            metadata_dir,
            log_dirs: resolved.node.log_dirs.iter().map(PathBuf::from).collect(),
            config: configuration.static_config(),
        };
        let node = LocalNode::read(PosixDisk::shared(), settings)?;
        ensure!(
            nodes.iter().all(|other| other.id() != node.id()),
            "two configurations are of node {}",
            node.id()
        );
        nodes.push(node);
    }
    Ok((ensemble.expect("there is at least one configuration"), nodes))
}

fn print_step(step: Step) {
    match step {
        // The total includes the records of the rollback's own progress, which the report does not count.
        Step::Writing(0, _) => eprintln!("writing to ZooKeeper"),
        Step::Writing(done, total) => eprintln!("writing to ZooKeeper: {}% done", done * 100 / total),
        Step::Restoring(id) => eprintln!("restoring the directories of node {id}"),
    }
}

fn describe(node: &NodeReport, report: &Report, mode: Mode) -> Vec<String> {
    let NodeReport { node_id, is_exported, znode_write_count, replica_count, set_aside } = node;
    let changes = counted(znode_write_count, "change");
    let replicas = counted(replica_count, "replica");
    let source = match (is_exported, &report.kafka_version) {
        (true, Some(version)) => format!("its metadata, for Kafka {version}"),
        _ => "it has no newer metadata".to_owned(),
    };

    let mut lines = vec![
        format!("node {node_id}: {} {changes} to ZooKeeper ({source})", mode.select("wrote", "would write")),
        format!("node {node_id}: {} {replicas} to Kafka", mode.select("returned", "would return")),
    ];
    let moved = mode.select("moved", "would move");
    lines.extend(
        set_aside.iter().map(|path| format!("node {node_id}: {moved} a stray replica to {}", path.display())),
    );
    lines
}

fn next_step(report: &Report, mode: Mode) -> String {
    if report.remaining_nodes.is_empty() {
        let state = mode.select("is complete", "would be complete");
        return format!("the rollback {state}: start Kafka on all nodes");
    }

    let again = match &*report.repeated_nodes {
        [] => String::new(),
        ids => format!(" (again on {}, for topics that have changed since)", list_nodes(ids)),
    };
    format!(
        "do not start Kafka yet: run the rollback on {}{again}, or pass --skip-node ID for a lost node",
        list_nodes(&report.remaining_nodes)
    )
}

/// Formats ids as `node 1` or `nodes 1, 2`.
fn list_nodes(ids: &[i32]) -> String {
    let names: Vec<String> = ids.iter().map(ToString::to_string).collect();
    format!("node{} {}", if ids.len() == 1 { "" } else { "s" }, names.join(", "))
}
