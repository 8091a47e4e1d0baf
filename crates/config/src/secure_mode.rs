//! `ottla serve --secure`: a complete security configuration, and the files that it needs
//! (docs/design/security.md#secure-mode).
//!
//! | listener | protocol | used by |
//! |---|---|---|
//! | `CLIENT` | TLS and SCRAM | clients |
//! | `CONTROLLER`, `INTERNAL` | mutual TLS | other nodes |
//!
//! The mode only sets Kafka's configs. Its files are in the metadata log directory, where Apache Kafka
//! ignores them, and their presence enables the mode at every later start.

mod admin;
mod authority;
mod files;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use authority::{Authority, NODE_NAME};
use ottla_metadata::authorizer::STANDARD_AUTHORIZER;
use ottla_metadata::config::{BrokerConfig, StaticConfig};
use ottla_protocol::collect::CollectTree;
use ottla_security::jaas::SCRAM_MODULE;
use ottla_security::text_file;
use ottla_storage::layout::{BOOTSTRAP_CHECKPOINT, CLUSTER_METADATA_DIR, META_PROPERTIES};

use crate::hosts::{advertised_host, configured_hosts, host_name};

/// The CA's certificate, for trust stores.
const CA_FILE: &str = "ottla-ca.pem";
/// The CA's key and certificate, with which a node issues its own certificate.
const JOIN_FILE: &str = "ottla-join.pem";
/// The node's key and certificate.
const NODE_FILE: &str = "ottla-node.pem";
/// A file that only records the mode, so that the loss of the keys does not disable it.
const MARKER_FILE: &str = "ottla-secure";
/// The entries of a data directory that hold keys, passwords or credentials.
const SECRETS: [&str; 6] = [
    JOIN_FILE,
    NODE_FILE,
    admin::CLIENT_FILE,
    admin::LIBRDKAFKA_FILE,
    BOOTSTRAP_CHECKPOINT,
    CLUSTER_METADATA_DIR,
];

/// The listener for clients.
pub(crate) const CLIENT_LISTENER: &str = "CLIENT";
/// The listener for other brokers.
pub(crate) const INTERNAL_LISTENER: &str = "INTERNAL";

/// The secure mode of one node.
#[derive(Clone)]
pub struct SecureMode {
    /// The directory of the files.
    dir: PathBuf,
    join_file: Option<PathBuf>,
    has_seeds: bool,
    /// Whether no log directory has ever been used.
    is_new: bool,
}

/// The options that decide whether a node runs in secure mode.
pub(crate) struct SecureOptions {
    pub secure: bool,
    pub join_file: Option<PathBuf>,
    pub has_seeds: bool,
    /// `true` if the file or the environment sets `process.roles`. Such a configuration is never completed.
    pub is_kafka_configuration: bool,
}

impl SecureMode {
    /// Returns the secure mode if the options or the node's directory select it. Nothing is written.
    ///
    /// Errors: the options contradict the state of the directory.
    pub(crate) fn detect(options: SecureOptions, config: &StaticConfig) -> anyhow::Result<Option<Self>> {
        let is_requested = options.secure || options.join_file.is_some();
        let dirs = log_dirs(config);
        let has = |dir: &PathBuf, names: &[&str]| names.iter().any(|name| dir.join(name).exists());
        let secured = dirs.iter().find(|dir| has(dir, &[NODE_FILE, JOIN_FILE, CA_FILE, MARKER_FILE]));
        let used = dirs.iter().find(|dir| has(dir, &[META_PROPERTIES, CLUSTER_METADATA_DIR]));

        if options.is_kafka_configuration {
            ensure!(
                !is_requested,
                "--secure cannot be combined with a configuration that sets process.roles: remove that key, \
                 or configure TLS and SASL listeners instead"
            );

            let has_authorizer =
                config.get("authorizer.class.name").is_some_and(|name| !name.trim().is_empty());
            if let Some(dir) = secured
                && !has_authorizer
            {
                bail!(
                    "{} was created with --secure, and this configuration would open it to every client: \
                     remove process.roles, or set authorizer.class.name and secure listeners",
                    dir.display()
                );
            }
            return Ok(None);
        }

        let dir = match (secured, used) {
            (Some(dir), _) => dir,
            (None, _) if !is_requested => return Ok(None),
            (None, None) => dirs.first().context("log.dirs is empty")?,
            (None, Some(dir)) => bail!(
                "{} holds a node that was created without --secure: use an empty --data-dir, or secure this \
                 cluster with TLS and SASL listeners in a configuration file",
                dir.display()
            ),
        };

        let SecureOptions { join_file, has_seeds, .. } = options;
        Ok(Some(Self { dir: dir.clone(), join_file, has_seeds, is_new: used.is_none() }))
    }

    /// Returns the configs of the mode, for the keys that the operator has not set.
    pub(crate) fn defaults(&self) -> [(&'static str, String); 13] {
        let path = |name| self.dir.join(name).display().to_string();
        let scram = format!("{SCRAM_MODULE} required;");
        [
            ("listener.security.protocol.map", "CLIENT:SASL_SSL,CONTROLLER:SSL,INTERNAL:SSL"),
            ("inter.broker.listener.name", INTERNAL_LISTENER),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", &path(NODE_FILE)),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", &path(CA_FILE)),
            ("listener.name.controller.ssl.client.auth", "required"),
            ("listener.name.internal.ssl.client.auth", "required"),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-512,SCRAM-SHA-256"),
            ("listener.name.client.scram-sha-512.sasl.jaas.config", &scram),
            ("listener.name.client.scram-sha-256.sasl.jaas.config", &scram),
            ("authorizer.class.name", STANDARD_AUTHORIZER),
            ("super.users", &format!("User:{}", admin::NAME)),
        ]
        .map(|(key, value)| (key, value.to_owned()))
    }

    /// Returns the principal of all nodes, which must be a super user.
    pub(crate) fn node_principal() -> String {
        format!("User:CN={NODE_NAME}")
    }

    /// Replaces the files that [`Self::prepare_files`] would write with inline values in `config`, so that a
    /// check does not depend on their present state. Nothing is written.
    ///
    /// Errors: the join file is missing, corrupt, or belongs to another cluster.
    pub(crate) fn inline_files(&self, config: &mut StaticConfig) -> anyhow::Result<()> {
        let Some(authority) = self.authority()? else { return Ok(()) };
        let node = authority.issue_node_certificate(vec!["localhost".to_owned()])?;
        let ca = authority.certificate();

        for (location, file, keys, text) in [
            (
                "ssl.keystore.location",
                NODE_FILE,
                &["ssl.keystore.key", "ssl.keystore.certificate.chain"][..],
                &*node,
            ),
            ("ssl.truststore.location", CA_FILE, &["ssl.truststore.certificates"], ca),
        ] {
            if config.get(location).is_some_and(|path| Path::new(path) == self.dir.join(file)) {
                config.set(location, "");
                keys.iter().for_each(|key| config.set(*key, text));
            }
        }
        Ok(())
    }

    /// Returns `true` if the start uses the stored certificate, because the CA's key has been moved away.
    /// Nothing is written.
    ///
    /// Errors: the join file is missing, corrupt, or belongs to another cluster.
    pub fn keeps_certificate(&self) -> anyhow::Result<bool> {
        Ok(self.authority()?.is_none())
    }

    /// Creates or loads the CA, and issues a certificate for the names that `config` advertises. This happens
    /// at every start, so that the certificate follows address changes and does not expire.
    ///
    /// Errors: a file cannot be read or written, or the join file is missing or belongs to another cluster.
    pub fn prepare_files(&self, config: &BrokerConfig) -> anyhow::Result<()> {
        let authority = self.authority()?;
        let node = &config.node;
        for dir in node.log_dirs.iter().chain([&node.metadata_log_dir]).map(Path::new) {
            // A directory that is missing at a later start may be a disk that is not mounted.
            if self.is_new || dir.exists() {
                files::create_private_dir(dir, &SECRETS)?;
            }
        }

        // The operator has moved the CA's key to a safer place. The node keeps its certificate.
        let Some(authority) = authority else { return Ok(()) };

        let listeners = [&node.listeners, &node.advertised_listeners, &node.advertised_controller_listeners];
        let hosts = listeners.into_iter().flatten().map(advertised_host);
        // The seeds of `--join` may name this machine differently than its listeners do.
        let local = [host_name(), "localhost".into(), "127.0.0.1".into(), "::1".into()];
        let console = configured_hosts(config).filter(|host| !matches!(&**host, "" | "*" | "0.0.0.0" | "::"));
        let names = hosts.chain(local).chain(console).collect_set();
        let certificate = authority.issue_node_certificate(names.into_iter().collect())?;

        files::write(&self.dir.join(JOIN_FILE), &authority.to_pem(), files::OWNER_ONLY)?;
        files::write(&self.dir.join(CA_FILE), authority.certificate(), files::PUBLIC)?;
        files::write(&self.dir.join(NODE_FILE), &certificate, files::OWNER_ONLY)?;
        files::write(&self.dir.join(MARKER_FILE), "This node was created with --secure.\n", files::PUBLIC)
    }

    /// Returns the cluster's CA, or `None` if the node has only its own certificate. A new node without seeds
    /// generates the CA. Nothing is written.
    fn authority(&self) -> anyhow::Result<Option<Authority>> {
        let stored = read_authority(&self.dir.join(JOIN_FILE))?;
        let given = self.join_file.as_deref().map(read_authority).transpose()?.flatten();

        // A node that has run before stays in its cluster, whatever `--join-file` is given later.
        if !self.is_new {
            let trusted = files::read(&self.dir.join(CA_FILE)).ok();
            if let (Some(given), Some(trusted)) = (&given, trusted) {
                let dir = self.dir.display();
                ensure!(given.certificate() == trusted, "--join-file belongs to another cluster than {dir}");
            }

            let authority = stored.or(given);
            ensure!(
                authority.is_some() || self.dir.join(NODE_FILE).exists(),
                "{} was created with --secure, and has lost both {NODE_FILE} and {JOIN_FILE}: restore \
                 {JOIN_FILE} from another node of the cluster or from a backup",
                self.dir.display()
            );
            return Ok(authority);
        }

        if !self.has_seeds {
            ensure!(self.join_file.is_none(), "--join-file needs --join, with the address of a node");
            return Authority::generate().map(Some);
        }

        match (given.or(stored), &self.join_file) {
            (Some(authority), _) => Ok(Some(authority)),
            (None, Some(path)) => bail!("--join-file {} does not exist", path.display()),
            (None, None) => bail!(
                "a secure node needs --join-file to join: start the first node without --join, and copy \
                 {JOIN_FILE} from its data directory"
            ),
        }
    }
}

/// Returns `None` if the file does not exist.
fn read_authority(path: &Path) -> anyhow::Result<Option<Authority>> {
    let authority = match text_file::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        text => text.map_err(Into::into).and_then(|text| Authority::from_pem(&text)),
    };
    authority.map(Some).with_context(|| format!("cannot read the join file {}", path.display()))
}

/// Returns the node's directories, starting with that of the metadata log. `config` cannot be resolved yet,
/// because its listeners may be incomplete.
fn log_dirs(config: &StaticConfig) -> Vec<PathBuf> {
    let data = config.get("log.dirs").or(config.get("log.dir")).unwrap_or_default().split(',');
    let all = config.get("metadata.log.dir").into_iter().chain(data).map(str::trim);
    all.filter(|dir| !dir.is_empty()).map(PathBuf::from).collect()
}
