//! The merging of all layers into the configuration of a node.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, ensure};
use ottla_client::Address;
use ottla_metadata::config::{BrokerConfig, ConfigLayers, StaticConfig, partial_defaults};
use ottla_metadata::features::MetadataVersion;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::scram::ScramMechanism;
use ottla_security::jvm;

use super::bitnami::{self, User};
use super::flags::{self, Flags, Given};
use super::formatting::InitialController;
use super::listeners::{self, Defaults};
use super::review::{self, Rejected, Warning};
use super::settings::{Settings, Source};
use super::{
    Environment, Options, confluent, controller_listener, declared_topics, discovery, jvm_options, providers,
    variables, zookeeper,
};
use crate::ephemeral::{self, TemporaryDirectory};
use crate::secure_mode::{SecureMode, SecureOptions};
use crate::zookeeper::ZooKeeperSettings;

const EPHEMERAL: Source = Source::Default("default of --ephemeral");

/// The static configuration of a node with the source of each value, and the options that are not keys.
#[derive(Clone)]
pub struct Configuration {
    pub(super) settings: Settings,
    pub(super) warnings: Vec<Warning>,
    /// `true` if the file or the environment sets `process.roles` or `zookeeper.connect`.
    pub(super) is_kafka_configuration: bool,
    /// The flags with which `ottla storage format` builds the same configuration.
    pub(super) format_flags: Vec<String>,
    pub(super) cluster_id: Option<Given<String>>,
    /// `OTTLA_DEFAULT_CLUSTER_ID`. It applies only to a Kafka configuration without ZooKeeper.
    pub(super) default_cluster_id: Option<Given<String>>,
    pub(super) initial_controllers: Vec<InitialController>,
    pub(super) scram_users: Vec<(ScramMechanism, User)>,
    /// The addresses of `--join`.
    pub seeds: Option<Vec<Address>>,
    /// The connection settings of a ZooKeeper configuration.
    pub(crate) zookeeper: Option<ZooKeeperSettings>,
    pub(super) has_default_controller_port: bool,
    /// The listener whose security the added controller listener of a ZooKeeper configuration has.
    pub(super) controller_model: Option<String>,
    /// The secure mode, if it is enabled.
    pub secure_mode: Option<SecureMode>,
    /// The release that selects the feature levels of a new cluster.
    pub release_version: Option<MetadataVersion>,
    /// The topics of an ephemeral broker.
    pub topics: Vec<CreatableTopic>,
    /// The topics of `KAFKA_CREATE_TOPICS`, which every start creates if they are missing.
    pub declared_topics: Vec<CreatableTopic>,
    /// The `-D` properties of `KAFKA_OPTS` and of the JVM's other variables.
    pub jvm_properties: BTreeMap<String, String>,
    /// The variables, which include the credentials of the object store.
    pub(crate) environment: Environment,
}

impl Configuration {
    /// Merges the layers, resolves the placeholders and validates each value. Nothing is written or logged.
    /// To run or check a node, use `ottla_server::load_configuration`, which completes the result.
    ///
    /// Errors: a file cannot be read or parsed, a placeholder cannot be resolved, a value is invalid or
    /// unsupported, or the options contradict each other.
    pub fn parse(options: &Options) -> anyhow::Result<Self> {
        let mut rejected = Vec::new();
        let parsed = Self::parse_without_rejected(options, &mut rejected);

        match rejected.into_iter().next() {
            Some(first) => Err(first.error),
            None => parsed,
        }
    }

    /// Like [`Self::parse`], but moves each setting that is invalid by itself to `rejected`, and continues.
    pub fn parse_without_rejected(options: &Options, rejected: &mut Vec<Rejected>) -> anyhow::Result<Self> {
        let (options, topics) = ephemeral::complete(options)?;
        let options = &*options;
        let environment = &options.environment;
        let flags = Flags::parse(options)?;

        let mut warnings = Vec::new();
        let (mut settings, is_kafka_configuration) = merge(options, &flags, &mut warnings)?;
        ensure!(
            !is_kafka_configuration || flags.seeds.is_none(),
            "--join cannot be combined with a configuration that sets process.roles: remove that key, or \
             name the controllers in controller.quorum.bootstrap.servers instead"
        );

        let mut resolved = settings.to_static();
        rejected.extend(providers::resolve(&mut resolved, |name| environment.raw(name).map(str::to_owned)));
        settings.adopt_resolved(&resolved);
        for setting in rejected.iter() {
            settings.remove(&setting.key);
        }

        let has_zookeeper = zookeeper::is_selected(&settings);
        if has_zookeeper {
            zookeeper::translate_settings(
                environment,
                &mut settings,
                is_kafka_configuration,
                &mut warnings,
                rejected,
            )?;
        }
        if !is_kafka_configuration {
            inherit_min_isr(&mut settings);
        }

        let secure_options = SecureOptions {
            secure: flags.secure,
            join_file: flags.join_file.clone(),
            has_seeds: flags.seeds.is_some(),
            is_kafka_configuration: is_kafka_configuration || has_zookeeper,
        };
        let secure_mode = SecureMode::detect(secure_options, &resolved)?;
        let defaults = match &secure_mode {
            Some(mode) => {
                set_secure_defaults(mode, &mut settings);
                Defaults::Secure
            }
            None if is_kafka_configuration && has_zookeeper => Defaults::ZooKeeper,
            None if is_kafka_configuration => Defaults::Kafka,
            None => Defaults::Plaintext,
        };

        // This must be determined before the defaults add a controller listener.
        let names_controller_port = listeners::has_controller_listener(&settings)
            || flags.controller_listen.as_ref().is_some_and(|given| given.value.has_port());
        listeners::complete(&mut settings, &flags, defaults, &mut warnings)?;

        // The conventions of other images depend on the complete listeners. An added controller listener
        // copies the security that they set up, so it comes after them.
        let mut jvm_properties = jvm_options::properties(environment, &settings, &mut warnings)?;
        confluent::apply(environment, &mut settings, &mut warnings)?;
        let has_jaas_file = jvm_properties.contains_key(jvm::JAAS_FILE);
        let scram_users = bitnami::apply(environment, &mut settings, has_jaas_file, &mut warnings)?;
        let controller_model = match defaults {
            Defaults::ZooKeeper => {
                controller_listener::complete(&mut settings, &flags, &mut jvm_properties, &mut warnings)?
            }
            _ => None,
        };

        let zookeeper = has_zookeeper.then(|| ZooKeeperSettings::new(environment, &settings));
        review::review(&mut settings, has_zookeeper, &mut warnings, rejected);

        // Kafka ignores unknown keys, and a configuration that works there must start.
        if !is_kafka_configuration && !has_zookeeper {
            rejected.extend(review::misspelled_safety_keys(&settings, &warnings));
            rejected.extend(review::misplaced_variables(&settings));
            rejected.extend(review::misread_directories(&settings));
        }

        let declared_topics = declared_topics::parse(environment, &mut warnings);

        let mut default_cluster_id = flags::variable(environment, "OTTLA_DEFAULT_CLUSTER_ID");
        if let Some(given) = &default_cluster_id {
            flags::check_cluster_id(given)?;
        }
        if !is_kafka_configuration || has_zookeeper {
            default_cluster_id = None;
        }

        Ok(Self {
            settings,
            warnings,
            is_kafka_configuration,
            format_flags: format_flags(options),
            cluster_id: flags.cluster_id,
            default_cluster_id,
            initial_controllers: InitialController::of_environment(environment)?,
            scram_users,
            seeds: flags.seeds,
            zookeeper: zookeeper.transpose()?,
            has_default_controller_port: has_zookeeper && !names_controller_port,
            controller_model,
            secure_mode,
            release_version: flags.release_version,
            topics,
            declared_topics,
            jvm_properties,
            environment: environment.clone(),
        })
    }

    /// Returns the keys and values of all layers.
    #[must_use]
    pub fn static_config(&self) -> StaticConfig {
        self.settings.to_static()
    }

    /// Returns the typed configs. Errors: a required key is missing, or keys conflict with each other.
    pub fn resolve(&self) -> anyhow::Result<BrokerConfig> {
        Ok(BrokerConfig::resolve(&self.layers())?)
    }

    /// Returns `true` if a layer names a file, a directory, the roles or ZooKeeper.
    #[must_use]
    pub fn describes_node(&self) -> bool {
        let is_from_file =
            self.settings.iter().any(|(_, setting)| matches!(setting.source, Source::File(..)));
        let keys = ["process.roles", "zookeeper.connect", "log.dirs", "log.dir"];
        is_from_file || keys.into_iter().any(|key| self.settings.is_explicit(key))
    }

    /// Returns `true` if the operator has set `key`.
    #[must_use]
    pub fn is_explicit(&self, key: &str) -> bool {
        self.settings.is_explicit(key)
    }

    /// Returns the origin of the value of `key`, if it has one.
    #[must_use]
    pub fn source(&self, key: &str) -> Option<&Source> {
        self.settings.source(key)
    }

    /// Returns the environment variables, which include the credentials of the object store.
    #[must_use]
    pub fn environment(&self) -> &Environment {
        &self.environment
    }

    /// Returns the cluster id that the operator has set.
    #[must_use]
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_ref().map(|given| given.value.as_str())
    }

    /// Returns the release that `--release-version` or its variable selects.
    #[must_use]
    pub fn release_version(&self) -> Option<MetadataVersion> {
        self.release_version
    }

    /// Returns the settings that probably do not do what the operator intends.
    #[must_use]
    pub fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    /// Logs the warnings, and the tuning keys that have no meaning in Ottla.
    pub fn log_warnings(&self) {
        for Warning { event, key, source, reason } in &self.warnings {
            let key = Some(key.as_str()).filter(|key| !key.is_empty());
            tracing::warn!(key, source = source.as_ref().map(Source::to_string), reason, "{event}");
        }

        let keys = self.settings.iter().map(|(key, _)| key).filter(|key| review::is_tuning_key(key));
        if let keys @ [_, ..] = &keys.collect::<Vec<_>>()[..] {
            tracing::info!(keys = keys.join(","), "tuning keys of the Java broker are not needed");
        }
    }

    /// Creates the directory of an ephemeral broker, and sets `log.dirs` to it.
    pub fn create_temporary_directory(&mut self) -> anyhow::Result<TemporaryDirectory> {
        let directory = TemporaryDirectory::create()?;
        self.settings.set("log.dirs", directory.data_dir().to_string_lossy(), &EPHEMERAL);
        Ok(directory)
    }

    /// Returns `true` if the operator has set the node id.
    pub fn is_node_id_set(&self) -> bool {
        self.settings.is_explicit("node.id") || self.settings.is_explicit("broker.id")
    }

    /// Returns the static configuration as layers, without dynamic configs.
    pub fn layers(&self) -> ConfigLayers {
        ConfigLayers::of_static(Arc::new(self.static_config()))
    }
}

/// Merges the defaults, the files, the variables and the flags that each set a known key. Returns the
/// settings, and `true` if they are a Kafka configuration.
fn merge(options: &Options, flags: &Flags, warnings: &mut Vec<Warning>) -> anyhow::Result<(Settings, bool)> {
    let mut settings = Settings::default();
    if let Some(path) = options.environment.get("OTTLA_DEFAULTS") {
        settings.read_file(Path::new(path), Source::DefaultsFile).context("OTTLA_DEFAULTS")?;
    }
    if let Some(path) = &flags.config {
        settings.read_file(path, Source::File)?;
    }

    // The keys that variables may set differ in a ZooKeeper configuration, and any layer can select that
    // kind. So a trial merge determines the kind first.
    let mut trial = settings.clone();
    variables::apply(&options.environment, &mut trial, false, &mut Vec::new())?;
    apply_flags(options, flags, &mut trial)?;
    variables::apply(&options.environment, &mut settings, zookeeper::is_selected(&trial), warnings)?;

    // Only the file and the environment can make a Kafka configuration, so this precedes the flags.
    let is_kafka_configuration = settings.is_explicit("process.roles") || zookeeper::is_selected(&settings);
    apply_flags(options, flags, &mut settings)?;
    zookeeper::check_options(&settings, flags)?;

    if !is_kafka_configuration {
        for (key, value) in partial_defaults::all() {
            settings.set(key, value, &Source::Default("zero-configuration default"));
        }
    }
    discovery::set_data_dir(&options.environment, &mut settings, warnings)?;

    if options.ephemeral {
        ephemeral::DEFAULTS.into_iter().for_each(|(key, value)| settings.set(key, value, &EPHEMERAL));
        settings.set("log.dirs", TemporaryDirectory::placeholder().to_string_lossy(), &EPHEMERAL);
    }
    Ok((settings, is_kafka_configuration))
}

fn apply_flags(options: &Options, flags: &Flags, settings: &mut Settings) -> anyhow::Result<()> {
    for (key, Given { value, source }) in &flags.keys {
        settings.set(key, value, source);
    }
    for item in &options.set {
        let (key, value) =
            item.split_once('=').with_context(|| format!("--set takes key=value, not `{item}`"))?;
        settings.set(key.trim(), value.trim(), &Source::Set);
    }
    Ok(())
}

/// Makes a configured `min.insync.replicas` the default of the internal topics that have their own key, so
/// that their state is as durable as the records.
pub(super) fn inherit_min_isr(settings: &mut Settings) {
    // An invalid value is reported later, under its own key.
    let min_isr = settings.get("min.insync.replicas").and_then(|value| value.trim().parse::<i16>().ok());
    let Some(min_isr) = min_isr.filter(|count| *count > 0) else { return };
    for key in ["transaction.state.log.min.isr", "share.coordinator.state.topic.min.isr"] {
        settings.set(key, min_isr.to_string(), &Source::Default("default from min.insync.replicas"));
    }
}

fn set_secure_defaults(mode: &SecureMode, settings: &mut Settings) {
    for (key, value) in mode.defaults() {
        settings.set(key, value, &Source::Default("default of --secure"));
    }
    let super_users = settings.get("super.users").unwrap_or_default();
    settings.amend("super.users", format!("{super_users};{}", SecureMode::node_principal()));
}

/// Returns the flags, quoted for a shell, with which `ottla storage format` builds the same configuration.
fn format_flags(options: &Options) -> Vec<String> {
    let quoted = |text: String| {
        let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-=,:@".contains(c));
        if is_plain { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
    };

    let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
    let flags = [
        ("--config", path(&options.config)),
        ("--data-dir", path(&options.data_dir)),
        ("--node-id", options.node_id.map(|id| id.to_string())),
        ("--release-version", options.release_version.clone()),
    ];

    // Other keys do not affect formatting, and may be secrets.
    let relevant =
        ["node.id", "broker.id", "log.dir", "metadata.log.dir", "controller.", "process.", "listeners"];
    let set = options.set.iter().filter(|item| relevant.iter().any(|key| item.starts_with(key)));
    let flags = flags.into_iter().chain(set.map(|item| ("--set", Some(item.clone()))));
    flags.filter_map(|(flag, value)| Some(format!("{flag} {}", quoted(value?)))).collect()
}
