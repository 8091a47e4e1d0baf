//! `ottla storage`: the equivalent of `kafka-storage`.

mod recover_quorum;

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail};
use ottla_broker::node::BootError;
use ottla_broker::node::format::{self, InitialQuorum, StorageInfo};
use ottla_broker::security::scram::{ScramArgumentError, credential_of_argument};
use ottla_client::Timestamp;
use ottla_config::{Configuration, Environment, InitialController, Options};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::features::MetadataVersion;
use ottla_migration::configuration::directory_of_kafka;
use ottla_operations::random_uuid;
use ottla_protocol::random::SecretRandom;
use ottla_server::load_configuration;
use ottla_storage::io::Disk;
use ottla_storage::io::posix::PosixDisk;
use serde_json::json;

use super::output::print_json;
use crate::cli::{FormatOptions, KeyValue, StorageArgs, StorageCommand, StorageInfoOptions};
use crate::commands::terminal;

/// Runs `ottla storage`.
pub fn run(args: StorageArgs) -> anyhow::Result<ExitCode> {
    match args.command {
        StorageCommand::Format(options) => format(options),
        StorageCommand::Info(options) => info(options),
        StorageCommand::RecoverQuorum(options) => recover_quorum::run(options),
        StorageCommand::RandomUuid => {
            writeln!(terminal::stdout(), "{}", random_uuid()?)?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// Runs `ottla storage format`. It reads the configuration as `ottla serve` would.
fn format(options: FormatOptions) -> anyhow::Result<ExitCode> {
    let configuration = load(Options {
        config: options.config,
        data_dir: options.data_dir,
        node_id: options.node_id,
        cluster_id: options.cluster_id,
        release_version: options.release_version,
        set: options.set,
        ..Options::default()
    })?;
    let config = configuration.resolve()?;

    reject_directory_of_kafka(&config)?;
    if configuration.zookeeper().is_some() {
        bail!(
            "a node with zookeeper.connect formats its empty directories when it starts: run `ottla serve`"
        );
    }

    let cluster_id = configuration.cluster_id().context(
        "the cluster id is missing: add --cluster-id ID, or set CLUSTER_ID. `ottla storage random-uuid` \
         prints one for a new cluster",
    )?;
    let features = options.feature.iter().map(level).collect::<anyhow::Result<BTreeMap<String, i16>>>()?;

    // The password of an `--add-scram` without `password=` comes from the terminal or from standard input.
    let mut salts = SecretRandom::new(random_bytes()?);
    let credential = |argument: &String| match credential_of_argument(argument, None, &mut salts) {
        Err(ScramArgumentError::NoPassword { user }) => {
            let password = super::password::for_new_credential(&user, None)
                .with_context(|| format!("--add-scram needs the password of `{user}`"))?;
            credential_of_argument(argument, Some(&password), &mut salts).context("--add-scram")
        }
        parsed => parsed.context("--add-scram"),
    };
    let mut scram_credentials = configuration.scram_credentials()?;
    scram_credentials.extend(options.add_scram.iter().map(credential).collect::<anyhow::Result<Vec<_>>>()?);

    let quorum_options = QuorumOptions {
        standalone: options.standalone,
        joins_others: options.no_initial_controllers,
        controllers: options.initial_controllers,
    };
    let quorum = quorum_options.quorum(&config, configuration.initial_controllers())?;

    let options = format::FormatOptions {
        cluster_id: Some(cluster_id.to_owned()),
        node_id: config.node.id,
        log_dirs: config.node.log_dirs.iter().map(PathBuf::from).collect(),
        metadata_log_dir: PathBuf::from(&config.node.metadata_log_dir),
        metadata_version: configuration.release_version().unwrap_or(MetadataVersion::DEFAULT),
        features,
        quorum,
        scram_credentials,
        ignore_formatted: options.ignore_formatted,
    };

    let disk: Arc<dyn Disk> = Arc::new(PosixDisk);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now = Timestamp(i64::try_from(now.as_millis()).unwrap_or(i64::MAX));
    let formatted = format::format(&disk, &options, now, u64::from_ne_bytes(random_bytes()?))?;
    write!(terminal::stdout(), "{formatted}")?;
    Ok(ExitCode::SUCCESS)
}

/// Errors: a directory is in ZooKeeper mode, which only the takeover may change.
fn reject_directory_of_kafka(config: &BrokerConfig) -> anyhow::Result<()> {
    match directory_of_kafka(config) {
        Some(path) => Err(BootError::BeforeKraft(path).into()),
        None => Ok(()),
    }
}

/// The options that select the initial voters of a dynamic quorum.
struct QuorumOptions {
    standalone: bool,
    joins_others: bool,
    controllers: Vec<InitialController>,
}

impl QuorumOptions {
    /// Returns the quorum to format the node for. `of_environment` holds the voters that the environment
    /// names, which apply if no option is given.
    fn quorum(
        self,
        config: &BrokerConfig,
        of_environment: &[InitialController],
    ) -> anyhow::Result<InitialQuorum> {
        let is_specified = self.standalone || self.joins_others || !self.controllers.is_empty();
        if !is_specified && config.node.roles.controller && !of_environment.is_empty() {
            return Ok(InitialController::quorum(of_environment, config));
        }

        // With `controller.quorum.voters` the quorum is static, and no voters are stored.
        if !config.quorum.voters.is_empty() {
            if is_specified {
                bail!(
                    "--standalone, --initial-controllers and --no-initial-controllers are for nodes without controller.quorum.voters"
                );
            }
            return Ok(InitialQuorum::Static);
        }

        if !config.node.roles.controller && (self.standalone || !self.controllers.is_empty()) {
            bail!("an initial controller must have the controller role in process.roles");
        }

        if self.standalone {
            let endpoint = Configuration::controller_endpoint(config);
            return endpoint.map(InitialQuorum::Standalone).context("this node has no controller listener");
        }
        if !self.controllers.is_empty() {
            return Ok(InitialController::quorum(&self.controllers, config));
        }
        if self.joins_others {
            return Ok(InitialQuorum::Unknown);
        }

        // A node that is only a broker stores no voters either.
        if !config.node.roles.controller {
            return Ok(InitialQuorum::Static);
        }
        bail!(
            "controller.quorum.voters is not set for this controller: use --standalone, --initial-controllers or \
             --no-initial-controllers"
        );
    }
}

fn info(options: StorageInfoOptions) -> anyhow::Result<ExitCode> {
    let configuration =
        load(Options { config: options.config, data_dir: options.data_dir, ..Options::default() })?;
    let config = configuration.resolve()?;
    let dirs = config.node.log_dirs.iter().chain([&config.node.metadata_log_dir]).map(PathBuf::from);
    let mut info = format::info(&PosixDisk, &dirs.collect::<Vec<_>>());

    if configuration.zookeeper().is_some() {
        // Before the takeover, the directories of a node with ZooKeeper have version 0 of `meta.properties`.
        // That is expected, and so is not reported as a problem.
        info.problems.retain(|problem| !problem.ends_with("formatted for legacy mode."));
    }

    if options.output.json {
        print_json(&info_json(&info))?;
    } else {
        write!(terminal::stdout(), "{info}")?;
    }
    Ok(if info.problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn info_json(info: &StorageInfo) -> serde_json::Value {
    let metadata = info.metadata.as_ref().map(|metadata| {
        json!({
            "cluster_id": metadata.cluster_id,
            "node_id": metadata.node_id.map(|id| id.0),
            "directory_id": metadata.directory_id.map(|id| id.to_string()),
            "version": metadata.version,
        })
    });
    json!({ "directories": info.directories, "metadata": metadata, "problems": info.problems })
}

/// Builds the configuration that `ottla serve` would use with the same options and environment.
fn load(options: Options) -> anyhow::Result<Configuration> {
    load_configuration(&Options { environment: Environment::of_process(), ..options })
}

fn level(feature: &KeyValue) -> anyhow::Result<(String, i16)> {
    let KeyValue { key, value } = feature;
    let level =
        value.parse().with_context(|| format!("--feature {key}={value}: the level is not a number"))?;
    Ok((key.clone(), level))
}

fn random_bytes<const N: usize>() -> anyhow::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).context("cannot get random bytes from the operating system")?;
    Ok(bytes)
}
