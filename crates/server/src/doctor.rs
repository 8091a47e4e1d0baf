//! The diagnosis of `ottla doctor`: the contents of a node's directories, and a dry run of its startup with
//! its configuration. Nothing is written, and no listener is bound.

mod config_check;
mod obstacles;
mod occupants;
pub(crate) mod permissions;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_broker::doctor::{Diagnosis, Finding, Severity, examine};
use ottla_broker::node::NodeSetup;
use ottla_metadata::config::{BrokerConfig, ConfigLayers, Listener, StaticConfig};
use ottla_migration::configuration::check_first_start;
use ottla_storage::io::overlay::OverlayDisk;
use ottla_storage::io::posix::PosixDisk;
use ottla_storage::layout::CLUSTER_METADATA_DIR;
use ottla_storage::log::ScanDepth;

pub use self::config_check::check_configuration;
pub(crate) use self::config_check::check_storage;
pub(crate) use self::obstacles::check_metadata_log;
use crate::configuration::load_configuration;
use ottla_config::{Configuration, Options};

use crate::clock::Clock;
use crate::limits::ProcessLimits;
use crate::logging::error_message;
use crate::security::NodeSecurity;

const CHECK_OPTIONS: &str =
    "pass the options with which the node runs; `ottla config check` shows their effect";

/// Examines the directories of the node that `options` describe. `progress` receives the path of each replica
/// before it is read.
///
/// `paths`, unless empty, replace `log.dirs`. The node id and the metadata directory are taken from the
/// directories if the options do not determine them.
pub fn diagnose_directories(
    options: &Options,
    paths: &[PathBuf],
    depth: ScanDepth,
    progress: &mut dyn FnMut(&Path),
) -> Diagnosis {
    let mut options = options.clone();
    if !paths.is_empty() {
        let paths: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
        options.data_dir = Some(paths.join(",").into());

        // The directories alone do not show whether their node runs with an authorizer.
        if options.config.is_none() {
            options.set.insert(0, "ottla.authorizer.ignore.acls=true".to_owned());
        }
    }

    // The given directories are examined even if the configuration is invalid. Its error becomes a finding.
    let loaded =
        load_configuration(&options).and_then(|configuration| Ok((configuration.resolve()?, configuration)));
    let dirs = match &loaded {
        Ok((config, _)) => directories(config),
        Err(_) => paths.to_vec(),
    };

    let mut diagnosis = examine(&PosixDisk::shared(), &dirs, depth, Clock::start().now(), progress);
    let is_in_use = diagnosis.directories.iter().any(|dir| dir.is_in_use);
    let occupied = occupants::take_locks(&mut diagnosis);

    if is_in_use && diagnosis.has_problems() {
        // A running broker changes its files while they are read, which can look like a problem. So the
        // directories are examined again, and only the problems that both passes find are reported.
        let again = examine(&PosixDisk::shared(), &dirs, depth, Clock::start().now(), progress).findings;
        let is_repeated = |finding: &Finding| {
            again.iter().any(|other| {
                other.path == finding.path
                    && other.position == finding.position
                    && other.severity == finding.severity
            })
        };
        diagnosis.findings.retain(|finding| finding.severity == Severity::Note || is_repeated(finding));
    }
    diagnosis.findings.extend(occupied);

    // The dry run of a start. The ports are not checked while a node runs, because that node holds them.
    let checked = loaded.and_then(|(config, configuration)| {
        if !is_in_use {
            diagnosis.findings.extend(occupants::check_ports(&configuration, &config));
        }
        let static_config = infer_identity(&configuration, &config, !paths.is_empty(), &mut diagnosis);
        check_startup(&configuration, static_config, &mut diagnosis)
    });
    if let Err(error) = checked {
        let path = dirs.first().or(options.config.as_ref()).map_or(Path::new("."), PathBuf::as_path);
        diagnosis.findings.push(rejection(path, &error, CHECK_OPTIONS));
    }

    diagnosis
}

/// Returns `log.dirs` and `metadata.log.dir` without duplicates.
fn directories(config: &BrokerConfig) -> Vec<PathBuf> {
    let mut dirs = Vec::new();
    for dir in config.node.log_dirs.iter().chain([&config.node.metadata_log_dir]).map(PathBuf::from) {
        if !dirs.contains(&dir) {
            dirs.push(dir);
        }
    }
    dirs
}

/// Returns the static configuration for a dry run, completed with the metadata directory and the node id that
/// the directories reveal. `has_paths` is `true` if the user has named the directories on the command line.
fn infer_identity(
    configuration: &Configuration,
    config: &BrokerConfig,
    has_paths: bool,
    diagnosis: &mut Diagnosis,
) -> StaticConfig {
    let mut static_config = configuration.static_config();
    for key in ["log.dirs", "log.dir", "metadata.log.dir"] {
        if let Some(list) = static_config.get(key) {
            static_config.set(key, list.split(',').map(with_existing_ancestor).collect::<Vec<_>>().join(","));
        }
    }

    let with_metadata = diagnosis.directories.iter().find(|dir| dir.has_metadata_log);
    if let Some(dir) = with_metadata
        && has_paths
        && static_config.get("metadata.log.dir").is_none()
    {
        static_config.set("metadata.log.dir", dir.path.to_string_lossy());
    }

    // The node id is that of the directory with the metadata log, or else of the first formatted one.
    let mut formatted = with_metadata.into_iter().chain(&diagnosis.directories);
    if let Some((dir, id)) = formatted.find_map(|dir| Some((&dir.path, dir.node_id?)))
        && id != config.node.id
        && !configuration.is_node_id_known()
    {
        static_config.set("node.id", id.to_string());
        diagnosis.findings.push(
            Finding::note(dir, format!("the directory belongs to node {id}"))
                .with_start(format!("the broker starts only with --join, --node-id {id} or node.id={id}")),
        );
    }

    static_config
}

/// Prefixes a missing relative path with `./`. Otherwise the overlay would create its empty ancestor, which
/// hides every other relative path.
fn with_existing_ancestor(dir: &str) -> String {
    let path = Path::new(dir.trim());
    if path.exists() { dir.to_owned() } else { Path::new(".").join(path).display().to_string() }
}

/// Runs the steps of `Supervisor::start` that depend on the directories, and adds their findings to
/// `diagnosis`. All writes go to an overlay in memory.
fn check_startup(
    configuration: &Configuration,
    static_config: StaticConfig,
    diagnosis: &mut Diagnosis,
) -> anyhow::Result<()> {
    let static_config = Arc::new(static_config);
    let layers = ConfigLayers::of_static(Arc::clone(&static_config));
    let config = BrokerConfig::resolve(&layers)?;
    let metadata_dir = Path::new(&config.node.metadata_log_dir);

    for dir in directories(&config).iter().filter(|dir| dir.is_dir()) {
        diagnosis.findings.extend(permissions::check(dir, dir == metadata_dir));
    }

    if metadata_dir.is_file() {
        // The dry run cannot detect this, because the overlay would put a directory in the file's place.
        diagnosis.findings = diagnosis.findings.drain(..).map(Finding::preventing_start).collect();
        return Ok(());
    }

    configuration.check_directories(&config)?;
    if check_first_start(configuration, &config)? {
        // The metadata with which the node would start is in ZooKeeper or on other nodes.
        let note = Finding::note(metadata_dir, "the node has not started through ZooKeeper yet");
        let at_start = "the broker takes over or joins the cluster; `ottla migrate check` tests a takeover";
        diagnosis.findings.push(note.with_start(at_start));
        return Ok(());
    }

    // The certificate files of secure mode are checked only if the start would keep them.
    if let Some(mode) = &configuration.secure_mode {
        let load = || NodeSecurity::new(&config, &layers, &configuration.jvm_properties).map(drop);
        let loaded = mode.keeps_certificate().and_then(|keeps| if keeps { load() } else { Ok(()) });
        if let Err(error) = loaded {
            let remedy = "copy ottla-join.pem from another node of the cluster or from a backup; the next \
                          start then writes the other ottla-*.pem files";
            diagnosis.findings.push(rejection(metadata_dir, &error, remedy));
        }
    }

    let overlay = OverlayDisk::new(PosixDisk::shared()).shared();
    let now = Clock::start().now();
    let is_controller = |listener: &&Listener| config.node.controller_listener_names.contains(&listener.name);
    let setup = NodeSetup {
        static_config,
        advertised_listeners: config.node.advertised_listeners.clone(),
        controller_listeners: config.node.listeners.iter().filter(is_controller).cloned().collect(),
        shard_count: config.node.roles.broker.into(),
        process_memory: ProcessLimits::read().memory,
        auto_format: configuration.prepare_directories(&overlay, &config, None, now.wall)?,
        release_version: configuration.release_version,
    };

    let earlier_findings = diagnosis.findings.clone();
    diagnosis.check_startup(&overlay, &setup, metadata_dir, now);

    if configuration.is_sole_controller(&config) {
        // The dry run assumes that a controller can fetch a lost metadata log from the others. A sole
        // controller cannot, so each new problem of that log prevents its start.
        let log = metadata_dir.join(CLUSTER_METADATA_DIR);
        let is_new = |found: &Finding| {
            !earlier_findings.iter().any(|earlier| earlier.description == found.description)
        };
        let of_log = diagnosis.findings.iter_mut().filter(|found| found.path == log);
        for found in of_log.filter(|found| found.severity == Severity::Problem && is_new(found)) {
            *found = found.clone().preventing_start();
        }
    }

    Ok(())
}

fn rejection(path: &Path, error: &anyhow::Error, remedy: &str) -> Finding {
    Finding::problem(path, error_message(error)).preventing_start().with_remedy(remedy)
}
