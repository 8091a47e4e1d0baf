//! The findings of the diagnosis that prevent a start, as errors of `ottla serve` and `ottla config check`.

use std::path::Path;

use anyhow::bail;
use ottla_broker::doctor::examine;
use ottla_config::Configuration;
use ottla_metadata::config::BrokerConfig;
use ottla_storage::io::posix::PosixDisk;
use ottla_storage::layout::CLUSTER_METADATA_DIR;
use ottla_storage::log::ScanDepth;
use tracing::subscriber::{NoSubscriber, with_default};

use super::{check_startup, directories, infer_identity};
use crate::clock::Clock;

/// Rejects a sole controller that has lost its metadata log. It would wait forever for a leader, or form a
/// cluster without topics and set all partitions aside. A node that has a log is not examined.
pub(crate) fn check_metadata_log(configuration: &Configuration, config: &BrokerConfig) -> anyhow::Result<()> {
    let log = Path::new(&config.node.metadata_log_dir).join(CLUSTER_METADATA_DIR);
    let files = std::fs::read_dir(log).into_iter().flatten().flatten();
    let mut segments =
        files.filter(|file| file.path().extension().is_some_and(|extension| extension == "log"));
    let has_records = segments.any(|file| file.metadata().is_ok_and(|metadata| metadata.len() > 0));
    if has_records || !configuration.is_sole_controller(config) {
        return Ok(());
    }

    check_next_start(configuration, config)
}

/// Makes a dry run of the start of a stopped node that has run before, and returns the first finding that
/// prevents the start as an error. A running node always passes, because its files change while they are
/// read.
pub(crate) fn check_next_start(configuration: &Configuration, config: &BrokerConfig) -> anyhow::Result<()> {
    let mut dirs = directories(config);
    dirs.retain(|dir| dir.is_dir());
    let now = Clock::start().now();
    let mut diagnosis = examine(&PosixDisk::shared(), &dirs, ScanDepth::Quick, now, &mut |_| {});

    let has_run = diagnosis.directories.iter().any(|dir| dir.was_clean || !dir.replicas.is_empty());
    if !has_run || diagnosis.directories.iter().any(|dir| dir.is_in_use) {
        return Ok(());
    }

    let static_config = infer_identity(configuration, config, false, &mut diagnosis);
    // The dry run logs nothing, because its log lines would read like real changes to the directories.
    with_default(NoSubscriber::default(), || check_startup(configuration, static_config, &mut diagnosis))?;

    // The dry run has no seeds. A real start can fetch a lost metadata log from them, so that is no obstacle.
    let is_fetched = |path: &Path| configuration.discovers_cluster() && path.ends_with(CLUSTER_METADATA_DIR);
    match diagnosis.findings.iter().find(|found| found.prevents_start() && !is_fetched(&found.path)) {
        Some(found) => {
            let remedy = found.remedy.as_deref().unwrap_or("run `ottla doctor`");
            bail!("{}: {}\n  Remedy: {remedy}", found.path.display(), found.description)
        }
        None => Ok(()),
    }
}
