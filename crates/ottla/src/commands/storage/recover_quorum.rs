//! `ottla storage recover-quorum`: makes a stopped node the only voter of its cluster.

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::bail;
use ottla_broker::node::quorum_recovery::QuorumRecovery;
use ottla_client::Timestamp;
use ottla_config::{Configuration, Options};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::inventory::Operation;
use ottla_protocol::time::Now;
use ottla_storage::io::Disk;
use ottla_storage::io::posix::PosixDisk;

use crate::cli::RecoverQuorumOptions;
use crate::commands::terminal;
use crate::commands::time::format_rfc3339;

/// Maximum number of partitions that are printed by name.
const NAMED_PARTITIONS_MAX: usize = 20;

/// Prints the state of this node's metadata log and what a recovery would lose, and recovers after a
/// confirmation.
pub(super) fn run(options: RecoverQuorumOptions) -> anyhow::Result<ExitCode> {
    let RecoverQuorumOptions { config, data_dir, confirmation } = options;
    let configuration = super::load(Options { config, data_dir, ..Options::default() })?;
    let static_config = Arc::new(configuration.static_config());
    let config = configuration.resolve()?;
    super::reject_directory_of_kafka(&config)?;

    let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let now = Now { wall: Timestamp(i64::try_from(wall).unwrap_or(i64::MAX)), ..Now::default() };
    let disk: Arc<dyn Disk> = Arc::new(PosixDisk);
    let path = Path::new(&config.node.metadata_log_dir);
    let endpoint = Configuration::controller_endpoint(&config);
    let recovery = QuorumRecovery::plan(&disk, path, static_config, endpoint, now)?;

    let mut out = terminal::stdout();
    describe(&mut out, &recovery)?;
    eprintln!("note: {}", Operation::Backup.note());

    // In a dry run, an unsuitable configuration is only a warning, because the dry run serves to compare the
    // logs of all nodes.
    if confirmation.mode.is_dry_run {
        if let Err(error) = check_configuration(&config) {
            eprintln!("warning: {error}");
        }
        writeln!(out, "dry run: nothing was changed")?;
        return Ok(ExitCode::SUCCESS);
    }

    check_configuration(&config)?;
    let node = recovery.node_id;
    let backup = recovery.backup_path();
    confirmation
        .confirm(&format!("Are all other nodes stopped, and shall node {node} be the only voter?"))?;

    recovery.apply(now.wall)?;
    writeln!(out, "node {node} is now the only voter; its previous log is in {}", backup.display())?;
    writeln!(out, "start node {node} first, and run this command on no other node")?;
    Ok(ExitCode::SUCCESS)
}

fn check_configuration(config: &BrokerConfig) -> anyhow::Result<()> {
    if !config.node.roles.controller {
        bail!(
            "this node is not a controller: format a new controller with --no-initial-controllers, copy \
             __cluster_metadata-0 into its directory, and run this command there"
        );
    }
    if !config.quorum.voters.is_empty() {
        bail!(
            "the recovered quorum is dynamic: first replace controller.quorum.voters with \
             controller.quorum.bootstrap.servers on every node"
        );
    }
    Ok(())
}

fn describe(out: &mut impl Write, recovery: &QuorumRecovery) -> std::io::Result<()> {
    let QuorumRecovery { node_id, last_epoch, end_offset, topic_count, .. } = recovery;
    let voters: Vec<_> = recovery.former_voters.iter().map(ToString::to_string).collect();
    let last_change = format_rfc3339(recovery.last_change.0);
    writeln!(out, "the metadata log of node {node_id} ends at epoch {last_epoch}, offset {end_offset}")?;
    if recovery.has_lost_records {
        writeln!(out, "the log is corrupt or incomplete after that offset: all later changes are given up")?;
    }
    writeln!(out, "voters: {}; topics: {topic_count}; last change: {last_change}", voters.join(", "))?;

    writeln!(out, "later changes of topics, configs, ACLs and ISRs are lost, if other voters had any")?;

    let stranded = &recovery.stranded_partitions;
    if stranded.is_empty() {
        return writeln!(
            out,
            "no partition needs the other voters: each has an in-sync replica on a remaining node"
        );
    }

    let named = stranded[..stranded.len().min(NAMED_PARTITIONS_MAX)].join(" ");
    let more = if stranded.len() > NAMED_PARTITIONS_MAX { " ..." } else { "" };
    writeln!(
        out,
        "partitions with in-sync replicas only on the other voters ({}): {named}{more}",
        stranded.len()
    )?;
    writeln!(out, "they stay offline until one of those returns, or an unclean election gives up records")
}
