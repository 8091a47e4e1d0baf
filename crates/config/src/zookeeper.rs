//! A ZooKeeper configuration: one that sets `zookeeper.connect` and not `process.roles`. It is translated
//! into that of a combined broker and controller (docs/design/membership.md#zookeeper-takeover).

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Error, anyhow, bail, ensure};
use ottla_metadata::config::partial_defaults;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;
use ottla_security::kerberos::EnvironmentError;
use ottla_storage::io::posix::PosixDisk;
use ottla_storage::layout::META_PROPERTIES;
use ottla_storage::meta_properties::MetaProperties;

use super::configuration::inherit_min_isr;
use super::flags::Flags;
use super::review::{Rejected, Warning};
use super::settings::{Settings, Source};
use super::variables::NO_EFFECT;
use super::{Configuration, Environment, bitnami, controller_listener};
use crate::problem::Problem;
use crate::translation::{KRAFT_MIGRATION_ENABLE, Translation, translate};

pub(super) const CONNECT: &str = "zookeeper.connect";
const DEFAULT: Source = Source::Default("default with zookeeper.connect");
const STORED_ID: Source = Source::Default("id in meta.properties");
/// The variables whose shell commands wurstmeister's image runs.
const COMMAND_VARIABLES: [&str; 4] =
    ["BROKER_ID_COMMAND", "HOSTNAME_COMMAND", "PORT_COMMAND", "RACK_COMMAND"];

/// The settings of the connection to ZooKeeper, as text. They hold secrets, so there is no `Debug`.
#[derive(Clone)]
pub struct ZooKeeperSettings {
    /// The values of all keys, of which those with the prefix `zookeeper.` apply.
    pub values: BTreeMap<String, String>,
    /// The user name and the password from the variables of Bitnami's image, which replace a JAAS file.
    pub login: Option<(String, String)>,
}

impl ZooKeeperSettings {
    /// Errors: the variables of the login are incomplete, or name an unreadable file.
    pub(super) fn new(environment: &Environment, settings: &Settings) -> anyhow::Result<Self> {
        let values =
            settings.iter().map(|(key, setting)| (key.to_owned(), setting.value.clone())).collect_map();
        let login = bitnami::zookeeper_user(environment)?.map(|user| (user.name, user.password));
        Ok(Self { values, login })
    }
}

impl Configuration {
    /// Returns the connection settings if this is a ZooKeeper configuration. [`Self::static_config`] then
    /// keeps the keys that a takeover reads, such as `password.encoder.*` and
    /// `inter.broker.protocol.version`.
    #[must_use]
    pub fn zookeeper(&self) -> Option<&ZooKeeperSettings> {
        self.zookeeper.as_ref()
    }

    /// Returns `true` if the operator has set the node id or, in a ZooKeeper configuration, a
    /// `meta.properties` has one. Otherwise `node.id` is a placeholder, which is the first id that may be
    /// generated.
    #[must_use]
    pub fn is_node_id_known(&self) -> bool {
        self.is_node_id_set() || self.settings.source("node.id") == Some(&STORED_ID)
    }

    /// Sets `node.id`, unless the operator has set it.
    pub fn set_node_id(&mut self, id: BrokerId) {
        self.settings.set("node.id", id.0.to_string(), &STORED_ID);
    }

    /// Sets a key that the node has learned through ZooKeeper, such as `controller.quorum.bootstrap.servers`,
    /// unless the operator has set it.
    pub fn set_discovered(&mut self, key: &str, value: impl Into<String>) {
        self.settings.set(key, value, &Source::Default("found through ZooKeeper"));
    }

    /// Returns `true` if this is a ZooKeeper configuration in which Ottla, and not the operator, has chosen
    /// the port of the controller listener.
    #[must_use]
    pub fn has_default_controller_port(&self) -> bool {
        self.has_default_controller_port
    }

    /// Replaces the bound and the advertised port of the controller listener, if that port is a default.
    pub fn set_controller_port(&mut self, port: u16) {
        if self.has_default_controller_port {
            controller_listener::set_port(&mut self.settings, port);
        }
    }

    /// Sets the defaults with which a KRaft node behaves like a broker in ZooKeeper mode.
    pub fn set_zookeeper_mode_defaults(&mut self) {
        // A broker in ZooKeeper mode waits for a controller without a limit, so nodes may start days apart.
        self.settings.set("initial.broker.registration.timeout.ms", i32::MAX.to_string(), &DEFAULT);
        // Such a broker also needs only ClusterAction, where a KRaft node must be a super user.
        self.settings.set("ottla.authorizer.node.acls.enable", "true", &DEFAULT);
    }

    /// Sets the defaults with which the replication factor follows the number of nodes.
    pub fn set_replication_defaults(&mut self) {
        for (key, value) in partial_defaults::REPLICATION {
            self.settings.set(key, value, &Source::Default("default of a new cluster"));
        }
        inherit_min_isr(&mut self.settings);
    }

    /// Removes the defaults of [`Self::set_replication_defaults`], so that Kafka's apply.
    pub fn remove_replication_defaults(&mut self) {
        for (key, _) in partial_defaults::REPLICATION {
            if matches!(self.settings.source(key), Some(Source::Default(_))) {
                self.settings.remove(key);
            }
        }
    }

    /// Overrides a listener's config with the value from the broker's znode.
    pub fn set_imported(&mut self, key: &str, value: String) {
        self.settings.set(key, value, &Source::Imported);
        controller_listener::inherit(&mut self.settings, self.controller_model.as_deref(), key);
    }

    /// Converts a problem with a key into an error that names the origin of the key's value.
    #[must_use]
    pub fn explain_problem(&self, problem: &Problem) -> Error {
        describe(&self.settings, problem)
    }

    /// Adds the imported keys to an error of the listeners' security, because the file does not show them.
    pub fn explain_security_error(&self, error: Error) -> Error {
        let imported = self.settings.iter().filter(|(_, setting)| setting.source == Source::Imported);
        let keys = imported.map(|(key, _)| key).collect::<Vec<_>>().join(", ");
        // The callers execute the process again for this type.
        if keys.is_empty() || error.is::<EnvironmentError>() {
            return error;
        }
        anyhow!(
            "{error:#}. These configs are imported from ZooKeeper, and override the file: {keys}. After the \
             takeover, a new value of such a key in the configuration file replaces the imported one"
        )
    }
}

/// Returns `true` if the settings are a ZooKeeper configuration. Kafka 3 reads an empty `process.roles` as
/// unset.
pub(super) fn is_selected(settings: &Settings) -> bool {
    let is_set = |key| settings.is_explicit(key) && settings.get(key) != Some("");
    is_set(CONNECT) && !is_set("process.roles")
}

/// Rejects the options that contradict the presence or the absence of ZooKeeper.
///
/// Secure mode, which a join file implies, only completes a partial configuration, and a ZooKeeper
/// configuration counts as complete. Beside `process.roles`, `zookeeper.connect` has no effect: it is
/// tolerated as a leftover in a file or a variable, but rejected as a flag.
pub(super) fn check_options(settings: &Settings, flags: &Flags) -> anyhow::Result<()> {
    let Some(source) = settings.source(CONNECT) else { return Ok(()) };
    if is_selected(settings) {
        ensure!(
            flags.seeds.is_none(),
            "{source}: the nodes find each other through ZooKeeper, so --join is not needed: remove one of \
             them"
        );
        ensure!(
            !flags.secure && flags.join_file.is_none(),
            "{source}: --secure cannot be combined with ZooKeeper: use --join instead, or configure TLS and \
             SASL listeners"
        );
    } else if settings.get(KRAFT_MIGRATION_ENABLE).is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        bail!(
            "{source}: Ottla cannot take part in Kafka's own migration to KRaft (KIP-866). Finish it with \
             Apache Kafka 3.9 first, and remove {KRAFT_MIGRATION_ENABLE}"
        );
    } else if let Some((_, given)) =
        flags.keys.iter().find(|(key, given)| *key == CONNECT && !given.value.is_empty())
    {
        bail!(
            "{} cannot be combined with a configuration that sets process.roles: remove one of them",
            given.source
        );
    }
    Ok(())
}

/// Replaces the old keys, and adds the roles and the node id. A setting that cannot be carried over is added
/// to `rejected`.
///
/// Errors: a variable is invalid, or the node has no id and may not generate one.
pub(super) fn translate_settings(
    environment: &Environment,
    settings: &mut Settings,
    is_kafka_configuration: bool,
    warnings: &mut Vec<Warning>,
    rejected: &mut Vec<Rejected>,
) -> anyhow::Result<()> {
    bitnami::set_zookeeper_tls(environment, settings)?;

    let original = settings.clone();
    let Translation { config, origins, problems } = translate(&settings.to_static());

    let (blockers, others): (Vec<_>, Vec<_>) = problems.into_iter().partition(Problem::is_blocker);
    rejected.extend(
        blockers
            .into_iter()
            .map(|problem| Rejected { error: describe(&original, &problem), key: problem.subject }),
    );
    for Problem { subject, reason, .. } in others {
        let source = original.source(&subject).unwrap_or(&DEFAULT);
        warnings.push(Warning::new("setting behaves differently than in Kafka", &subject, source, reason));
    }

    // Adopt the translation. Kafka 3.9's defaults do not apply to a partial configuration, for which only a
    // flag or `--set` names the ensemble.
    for (key, _) in original.iter() {
        if config.get(key).is_none() {
            settings.remove(key);
        }
    }
    for (key, origin) in origins {
        let value = config.get(&key).unwrap_or_default();
        match origin {
            Some(origin) => settings.set_translated(&key, value, &origin, &original),
            None if is_kafka_configuration => {
                settings.set(&key, value, &Source::Default("default of Kafka 3.9"))
            }
            None => {}
        }
    }

    // An empty `process.roles` of the operator would take precedence over the default, so it is removed
    // first.
    settings.remove("process.roles");
    settings.set("process.roles", "broker,controller", &DEFAULT);

    for name in COMMAND_VARIABLES.into_iter().filter(|name| environment.get(name).is_some()) {
        let reason = "Ottla runs no shell commands; set the value itself";
        warnings.push(Warning::new(NO_EFFECT, "", &Source::Variable(name.to_owned()), reason));
    }

    complete_node_id(settings, is_kafka_configuration)
}

fn describe(settings: &Settings, problem: &Problem) -> Error {
    match settings.source(&problem.subject) {
        Some(source) => anyhow!("{source}: {problem}"),
        None => anyhow!("{problem}"),
    }
}

/// Takes a missing id from the directories, where Kafka stores the one that it has generated.
fn complete_node_id(settings: &mut Settings, is_kafka_configuration: bool) -> anyhow::Result<()> {
    if settings.is_explicit("node.id") || settings.is_explicit("broker.id") {
        return Ok(());
    }

    let key = if settings.get("log.dirs").is_some() { "log.dirs" } else { "log.dir" };
    let default_dir = match settings.get(key) {
        Some(_) => None,
        None => ottla_metadata::config::broker_def("log.dir").and_then(|def| def.default_text()),
    };
    let dirs = settings.list(key).chain(default_dir);
    // An unreadable file is reported when the directories are opened.
    let stored = dirs.chain(settings.list("metadata.log.dir")).find_map(|dir| {
        MetaProperties::read(&PosixDisk, &Path::new(dir).join(META_PROPERTIES)).ok()??.node_id
    });

    if let Some(id) = stored {
        settings.set("node.id", id.0.to_string(), &STORED_ID);
    } else if is_kafka_configuration {
        ensure!(
            !settings
                .get("broker.id.generation.enable")
                .is_some_and(|value| value.eq_ignore_ascii_case("false")),
            "broker.id is not set, and broker.id.generation.enable is false: set broker.id"
        );

        // This id is only a placeholder (see `Configuration::is_node_id_known`).
        let reserved = settings.get("reserved.broker.max.id").unwrap_or("1000").parse::<i32>().ok();
        let first = reserved.filter(|id| *id >= 0).and_then(|id| id.checked_add(1));
        let first = first.context("reserved.broker.max.id must be a number from 0 to 2147483646")?;
        settings.set("node.id", first.to_string(), &Source::Default("first id after reserved.broker.max.id"));
    }
    Ok(())
}
