//! The formatting of empty directories at startup: whether it is allowed, and with which cluster id, voters
//! and users (docs/design/operations.md#configuration).

use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use anyhow::{Context, anyhow, bail, ensure};
use ottla_broker::node::AutoFormat;
use ottla_broker::node::format::{self, FormatOptions, InitialQuorum};
use ottla_client::{Address, Timestamp};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::features::MetadataVersion;
use ottla_protocol::messages::user_scram_credential_record::UserScramCredentialRecord;
use ottla_protocol::scram::ScramMechanism;
use ottla_protocol::types::{BrokerId, DirectoryId, Uuid};
use ottla_replication::quorum::{ReplicaKey, VoterEndpoint};
use ottla_storage::io::Disk;
use ottla_storage::io::posix::PosixDisk;
use ottla_storage::layout::META_PROPERTIES;
use rustix::fs::Access;

use super::flags::Given;
use super::{Configuration, Environment};
use crate::hosts::{advertised_host, host_name};

const INITIAL_CONTROLLERS: &str = "KAFKA_INITIAL_CONTROLLERS";

/// An initial voter of a dynamic quorum, written as `ID@HOST:PORT:DIRECTORY-ID`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialController {
    /// `node.id`.
    pub id: i32,
    /// Address of its controller listener.
    pub address: Address,
    /// Id of its metadata directory.
    pub directory_id: Uuid,
}

impl FromStr for InitialController {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let error = || format!("`{text}` is not ID@HOST:PORT:DIRECTORY-ID");
        let (id, rest) = text.trim().split_once('@').ok_or_else(error)?;
        let (address, directory_id) = rest.rsplit_once(':').ok_or_else(error)?;
        Ok(Self {
            id: id.parse().map_err(|_| error())?,
            address: address.parse().map_err(|_| error())?,
            directory_id: directory_id.parse().map_err(|_| error())?,
        })
    }
}

impl InitialController {
    /// Returns the quorum of `controllers`, which are reached through the first controller listener.
    #[must_use]
    pub fn quorum(controllers: &[Self], config: &BrokerConfig) -> InitialQuorum {
        let listener = config.node.controller_listener_names.first().cloned().unwrap_or_default();
        let voter = |controller: &Self| {
            let directory_id = Some(DirectoryId(controller.directory_id));
            let Address { host, port } = controller.address.clone();
            let endpoint = VoterEndpoint { listener: listener.clone(), host, port };
            (ReplicaKey { id: BrokerId(controller.id), directory_id }, endpoint)
        };
        InitialQuorum::Controllers(controllers.iter().map(voter).collect())
    }

    pub(super) fn of_environment(environment: &Environment) -> anyhow::Result<Vec<Self>> {
        let Some(list) = environment.secret(INITIAL_CONTROLLERS)? else { return Ok(Vec::new()) };
        let controllers = list.split(',').map(str::parse).collect::<Result<_, _>>();
        controllers.map_err(|error| anyhow!("invalid {INITIAL_CONTROLLERS}: {error}"))
    }
}

impl Configuration {
    /// Returns the voters in `KAFKA_INITIAL_CONTROLLERS`.
    #[must_use]
    pub fn initial_controllers(&self) -> &[InitialController] {
        &self.initial_controllers
    }

    /// Returns the advertised endpoint of the first controller listener, or `None` if the node has none.
    #[must_use]
    pub fn controller_endpoint(config: &BrokerConfig) -> Option<VoterEndpoint> {
        let name = config.node.controller_listener_names.first()?;
        let listener =
            config.node.advertised_controller_listeners.iter().find(|listener| listener.name == *name)?;
        let host = advertised_host(listener);
        Some(VoterEndpoint { listener: name.clone(), host, port: listener.port })
    }

    /// Derives the SCRAM credentials of the users in the environment, with random salts.
    ///
    /// Errors: the operating system provides no random bytes.
    pub fn scram_credentials(&self) -> anyhow::Result<Vec<UserScramCredentialRecord>> {
        let mut credentials = Vec::new();
        for (mechanism, user) in &self.scram_users {
            let mut salt = [0; 24];
            let iterations = ScramMechanism::ITERATIONS_MIN;
            getrandom::fill(&mut salt)?;
            let salted = mechanism.salted_password(&user.password, &salt, iterations);
            credentials.push(mechanism.credential(&user.name, &salt, &salted, iterations));
        }
        Ok(credentials)
    }

    /// Checks that the directories belong to the configured cluster, and that the empty ones may be
    /// formatted. Nothing is written. Unreadable directories are left to `Node::boot`.
    pub fn check_directories(&self, config: &BrokerConfig) -> anyhow::Result<()> {
        let mut stored_id = None;
        for dir in directories(config) {
            let Ok(Some(stored)) = format::stored_identity(&PosixDisk, dir) else { continue };
            if let Some(Given { value, source }) = &self.cluster_id {
                ensure!(
                    is_same_cluster(value, &stored.cluster_id),
                    "{} belongs to the cluster {}, but {source} is {value}: correct the id, or use an empty \
                     directory",
                    dir.display(),
                    stored.cluster_id
                );
            }
            stored_id = Some(stored.cluster_id);
        }

        let unformatted = directories(config).find(|dir| is_unformatted(dir));
        let Some(dir) = unformatted else { return Ok(()) };
        if self.discovers_cluster() {
            return Ok(());
        }

        // A directory is formatted without a given cluster id only if the configuration is partial (it sets
        // neither `process.roles` nor `zookeeper.connect`), and the node does not have to agree on a new id
        // with others. `is_alone` covers both cases of that: a new node is the only voter, or the node has a
        // stored id.
        let quorum = if is_new(config) { self.initial_quorum(config) } else { Ok(InitialQuorum::Unknown) };
        let is_alone = match &quorum {
            Ok(InitialQuorum::Standalone(_)) => true,
            Ok(InitialQuorum::Static) => config.node.roles.controller && config.quorum.voters.len() == 1,
            _ => !is_new(config),
        };
        if self.format_id().is_none() && (self.is_kafka_configuration || !is_alone) {
            let command = self.format_command(config, quorum.as_ref().ok(), stored_id.as_deref(), is_alone);
            bail!(
                "{} is not formatted: no `{META_PROPERTIES}` found. If its disk is mounted, format it \
                 with\n  {command}\nor start with --cluster-id ID (or CLUSTER_ID), which formats empty \
                 directories. All nodes of a cluster need the same id",
                dir.display()
            );
        }

        quorum.map(drop)
    }

    /// Returns the policy with which `Node::boot` formats directories. That function knows only static and
    /// standalone quorums, so the directories of any other controller are formatted here. `admin` is the
    /// first user of the secure mode.
    pub fn prepare_directories(
        &self,
        disk: &Arc<dyn Disk>,
        config: &BrokerConfig,
        admin: Option<UserScramCredentialRecord>,
        now: Timestamp,
    ) -> anyhow::Result<AutoFormat> {
        let cluster_id = self.format_id().map(str::to_owned);
        if self.zookeeper().is_some() {
            // The first start has formatted the directories. As in ZooKeeper mode, one can be added later.
            return Ok(AutoFormat::Always { cluster_id, scram_credentials: Vec::new() });
        }
        if self.is_kafka_configuration && cluster_id.is_none() {
            return Ok(AutoFormat::Never);
        }

        let mut scram_credentials = Vec::from_iter(admin);
        if !is_new(config) {
            return Ok(AutoFormat::Always { cluster_id, scram_credentials });
        }

        scram_credentials.extend(self.scram_credentials()?);
        let quorum = if self.seeds.is_some() { InitialQuorum::Static } else { self.initial_quorum(config)? };

        // `Node::boot` cannot format for these quorums.
        if let InitialQuorum::Controllers(_) | InitialQuorum::Unknown = quorum {
            if let Some(dir) = directories(config).find(|dir| has_logs(dir)) {
                bail!("{} holds logs but no `{META_PROPERTIES}`; it will not be formatted", dir.display());
            }
            let options = FormatOptions {
                cluster_id: cluster_id.clone(),
                node_id: config.node.id,
                log_dirs: config.node.log_dirs.iter().map(PathBuf::from).collect(),
                metadata_log_dir: PathBuf::from(&config.node.metadata_log_dir),
                metadata_version: self.release_version.unwrap_or(MetadataVersion::DEFAULT),
                features: std::collections::BTreeMap::new(),
                quorum,
                scram_credentials: scram_credentials.clone(),
                ignore_formatted: false,
            };
            let formatted = format::format(
                disk,
                &options,
                now,
                getrandom::u64().context("cannot get a random seed from the operating system")?,
            )?;
            tracing::info!(cluster_id = formatted.cluster_id, "formatted the log directories");
        }
        Ok(AutoFormat::Always { cluster_id, scram_credentials })
    }

    /// Returns `true` if the configuration names no other node from which the metadata log can be fetched.
    pub fn is_sole_controller(&self, config: &BrokerConfig) -> bool {
        !self.discovers_cluster()
            && config.node.roles.controller
            && match self.initial_quorum(config) {
                Ok(InitialQuorum::Standalone(_)) => true,
                Ok(InitialQuorum::Static) => config.quorum.voters.len() == 1,
                Ok(InitialQuorum::Controllers(voters)) => {
                    voters.len() == 1 && config.quorum.bootstrap_servers.len() <= 1
                }
                _ => false,
            }
    }

    /// Returns `true` if the node finds the other controllers through seeds or ZooKeeper.
    pub fn discovers_cluster(&self) -> bool {
        self.seeds.is_some() || self.zookeeper().is_some()
    }

    /// Returns the cluster id with which empty directories are formatted: the given one, or else
    /// `OTTLA_DEFAULT_CLUSTER_ID`, which the container image sets.
    fn format_id(&self) -> Option<&str> {
        self.cluster_id.as_ref().or(self.default_cluster_id.as_ref()).map(|given| given.value.as_str())
    }

    /// Returns the voters with which a new node is formatted. A controller forms a quorum by itself only if
    /// the configuration names no other one: otherwise each of them would lead a cluster of its own.
    fn initial_quorum(&self, config: &BrokerConfig) -> anyhow::Result<InitialQuorum> {
        let Some(own) = Self::controller_endpoint(config) else { return Ok(InitialQuorum::Static) };
        if !self.initial_controllers.is_empty() {
            let is_initial =
                self.initial_controllers.iter().any(|controller| controller.id == config.node.id.0);
            let quorum = InitialController::quorum(&self.initial_controllers, config);
            return Ok(if is_initial { quorum } else { InitialQuorum::Unknown });
        }
        if !config.quorum.voters.is_empty() {
            return Ok(InitialQuorum::Static);
        }

        let servers = &config.quorum.bootstrap_servers;
        let is_own = |server: &String| {
            let address: Address = server.parse().with_context(|| "controller.quorum.bootstrap.servers")?;
            anyhow::Ok(is_own_address(&address, &own, config))
        };
        let mut own_count = 0;
        for server in servers {
            if is_own(server)? {
                own_count += 1;
            }
        }

        if own_count == servers.len() {
            return Ok(InitialQuorum::Standalone(own));
        }
        ensure!(
            own_count == 0 || config.quorum.auto_join,
            "the initial voters are unknown: controller.quorum.bootstrap.servers names this controller and \
             others. For a new cluster, set {INITIAL_CONTROLLERS} (ID@HOST:PORT:DIRECTORY-ID,...) or \
             controller.quorum.voters. To join a running one, set controller.quorum.auto.join.enable=true"
        );
        Ok(InitialQuorum::Unknown)
    }

    /// Returns the command that formats the directories. `quorum` is `None` if the voters are unknown.
    fn format_command(
        &self,
        config: &BrokerConfig,
        quorum: Option<&InitialQuorum>,
        stored_id: Option<&str>,
        is_alone: bool,
    ) -> String {
        let new_id = if is_alone { "$(ottla storage random-uuid)" } else { "ID" };
        let is_dynamic = config.node.roles.controller && config.quorum.voters.is_empty();
        let voters = match quorum {
            None => Some("--initial-controllers ID@HOST:PORT:DIRECTORY-ID,..."),
            Some(InitialQuorum::Standalone(_)) => Some("--standalone"),
            Some(InitialQuorum::Unknown) if is_dynamic => Some("--no-initial-controllers"),
            Some(_) => None,
        };

        let mut words = vec!["ottla storage format"];
        words.extend(self.format_flags.iter().map(String::as_str));
        words.extend(["--cluster-id", stored_id.unwrap_or(new_id)]);
        words.extend(voters.into_iter().chain(stored_id.map(|_| "--ignore-formatted")));
        words.join(" ")
    }
}

/// Returns the node's directories, starting with that of the metadata log.
pub fn directories(config: &BrokerConfig) -> impl Iterator<Item = &Path> {
    [&config.node.metadata_log_dir].into_iter().chain(&config.node.log_dirs).map(Path::new)
}

/// Returns `true` if `dir` is a writable directory, or can be created.
pub fn is_writable(dir: &Path) -> bool {
    let existing = dir.ancestors().find(|path| path.symlink_metadata().is_ok()).unwrap_or(Path::new("."));
    existing.is_dir() && rustix::fs::access(existing, Access::WRITE_OK | Access::EXEC_OK).is_ok()
}

/// Returns `true` if `host` resolves to an address of this machine.
pub(super) fn is_local(host: &str) -> bool {
    let can_bind = |address: SocketAddr| UdpSocket::bind(address).is_ok();
    (host, 0).to_socket_addrs().is_ok_and(|mut addresses| addresses.any(can_bind))
}

/// Returns `true` for a usable directory without an identity. An unusable one is offline instead.
fn is_unformatted(dir: &Path) -> bool {
    is_writable(dir) && !dir.join(META_PROPERTIES).exists()
}

fn is_new(config: &BrokerConfig) -> bool {
    directories(config).all(|dir| !dir.join(META_PROPERTIES).exists())
}

/// Returns `true` if a subdirectory of `dir` has a segment.
pub(super) fn has_logs(dir: &Path) -> bool {
    let entries = |dir: &Path| std::fs::read_dir(dir).into_iter().flatten().flatten();
    let is_offset = |stem: &str| stem.bytes().all(|byte| byte.is_ascii_digit());
    let mut files = entries(dir).flat_map(|entry| entries(&entry.path()));
    files.any(|file| file.file_name().to_string_lossy().strip_suffix(".log").is_some_and(is_offset))
}

/// Compares two cluster ids. Kafka before 3.9 stored the canonical form of the UUID that it was given, which
/// may differ in the last character.
fn is_same_cluster(one: &str, other: &str) -> bool {
    one == other || one.parse::<Uuid>().is_ok_and(|id| id.to_string() == other)
}

/// Returns `true` if `address`, one of the bootstrap servers, is that of the node's controller listener
/// `own`.
fn is_own_address(address: &Address, own: &VoterEndpoint, config: &BrokerConfig) -> bool {
    let is_bound = config
        .node
        .listeners
        .iter()
        .any(|listener| listener.name == own.listener && listener.port == address.port);
    // In Kubernetes, the full name of a pod does not resolve until the pod is known to its service.
    let first_label = |host: &str| host.split('.').next().map(str::to_lowercase);
    let is_own_name = address.host == own.host || first_label(&address.host) == first_label(&host_name());

    // Several nodes on one machine may differ only in their loopback addresses.
    let is_reached = || {
        let listener = config.node.listeners.iter().find(|listener| listener.name == own.listener);
        let resolve = |host: &str| (host, 0).to_socket_addrs().into_iter().flatten().collect::<Vec<_>>();
        match listener.filter(|listener| !listener.is_wildcard()) {
            Some(listener) => {
                resolve(&listener.host).iter().any(|bound| resolve(&address.host).contains(bound))
            }
            None => is_local(&address.host),
        }
    };

    (address.port == own.port || is_bound) && (is_own_name || is_reached())
}
