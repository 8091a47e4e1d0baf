//! The connection to the ZooKeeper ensemble.
//!
//! A session belongs to one server. If its connection is lost, [`Ensemble`] opens a new session on any
//! server, so callers must not depend on watches or ephemeral znodes.

mod config;
mod error;
mod login;
mod read;
mod relay;
mod session;
mod tls;

use tokio::sync::Mutex;
use zookeeper_client::{Acl, Acls, Client, CreateMode, CreateOptions, Permission, SessionState};

pub use self::config::EnsembleConfig;
pub use self::error::EnsembleError;
pub use self::read::{OLD_CONSUMERS, SUBTREES};
use self::session::Credentials;
use crate::tree::Tree;

/// Maximum number of times that an operation is attempted if each attempt loses its connection.
const ATTEMPT_COUNT_MAX: u32 = 5;
/// Prefixes of the paths that only their creator may read. Source: Kafka `ZkData.SensitiveRootPaths`.
const SENSITIVE_PATHS: [&str; 3] = ["/config/users", "/config/brokers", "/delegation_token/tokens"];
static CREATOR_ALL_ANYONE_READ: [Acl; 2] =
    [Acl::new_const(Permission::ALL, "auth", ""), Acl::new_const(Permission::READ, "world", "anyone")];

/// A connection to the ensemble. All paths are relative to the chroot. It needs a Tokio runtime.
pub struct Ensemble {
    config: EnsembleConfig,
    credentials: Credentials,
    client: Mutex<Client>,
}

impl Ensemble {
    /// Connects to any server and logs in. Unreachable servers are retried for
    /// `zookeeper.connection.timeout.ms`. Nothing is written.
    ///
    /// Errors: the credentials cannot be loaded, no server is reachable, the TLS handshake or the login
    /// fails, or the chroot does not exist ([`EnsembleError::ChrootMissing`]).
    pub async fn connect(config: &EnsembleConfig) -> Result<Self, EnsembleError> {
        let ensemble = Self::open(config).await?;
        let root = ensemble
            .retry(|client| async move { client.check_stat("/").await.map_err(EnsembleError::at("/")) });
        match root.await? {
            Some(_) => Ok(ensemble),
            None => Err(EnsembleError::ChrootMissing { chroot: config.chroot().to_owned() }),
        }
    }

    /// Like [`Self::connect`], but creates the chroot and its parents if they are missing, as Kafka does for
    /// a new cluster.
    pub async fn connect_and_create_chroot(config: &EnsembleConfig) -> Result<Self, EnsembleError> {
        match Self::connect(config).await {
            Err(EnsembleError::ChrootMissing { chroot }) => {
                let unrooted = Self::open(&config.without_chroot()).await?;
                let path = &chroot;
                let options = &unrooted.create_options("/");
                let created = unrooted.retry(|client| async move {
                    client.mkdir(path, options).await.map_err(EnsembleError::at(path))
                });
                created.await?;
                Self::connect(config).await
            }
            connected => connected,
        }
    }

    /// Returns the settings of this connection.
    #[must_use]
    pub fn config(&self) -> &EnsembleConfig {
        &self.config
    }

    /// Returns a connected client, with a new session if the last one has lost its connection. Call it again
    /// for each operation, and convert the client's errors with [`EnsembleError::at`].
    ///
    /// Errors: those of [`Self::connect`].
    pub async fn client(&self) -> Result<Client, EnsembleError> {
        let mut client = self.client.lock().await;
        if client.state() != SessionState::SyncConnected {
            *client = session::open(&self.config, &self.credentials).await?;
        }
        Ok(client.clone())
    }

    /// Runs `operation`, and runs it again if it loses its connection. A write may have been applied before
    /// the connection was lost, so `operation` must be safe to repeat.
    ///
    /// Errors: those of `operation` and of [`Self::client`].
    pub async fn retry<T, F>(&self, operation: impl Fn(Client) -> F) -> Result<T, EnsembleError>
    where
        F: Future<Output = Result<T, EnsembleError>>,
    {
        let mut attempt_count = 1;
        loop {
            match operation(self.client().await?).await {
                Err(error) if error.is_connection_loss() && attempt_count < ATTEMPT_COUNT_MAX => {
                    tracing::info!(%error, "lost the connection to ZooKeeper; retrying");
                }
                result => return result,
            }
            attempt_count += 1;
        }
    }

    /// Returns the options for a persistent znode at `path`, with the ACLs that Kafka would give it.
    #[must_use]
    pub fn create_options(&self, path: &str) -> CreateOptions<'static> {
        CreateMode::Persistent.with_acls(acls(path, &self.config))
    }

    /// Reads all [`SUBTREES`], and the groups under [`OLD_CONSUMERS`].
    ///
    /// Errors: those of [`Self::read_subtrees`].
    pub async fn read_tree(&self) -> Result<Tree, EnsembleError> {
        let mut tree = self.read_subtrees(&SUBTREES).await?;
        let limit = self.config.in_flight_count_max;
        let consumers = self.retry(|client| async move { read::old_consumers(&client, limit).await }).await?;
        tree.znodes.extend(consumers.znodes);
        Ok(tree)
    }

    /// Reads the znodes at `roots` with their descendants and their parents. The result includes every write
    /// that was complete before the call, but is not atomic: a znode that is deleted meanwhile is left out.
    ///
    /// Errors: a znode is not readable ([`EnsembleError::NotAuthorized`]), or the ensemble stays unreachable.
    pub async fn read_subtrees(&self, roots: &[&str]) -> Result<Tree, EnsembleError> {
        let limit = self.config.in_flight_count_max;
        self.retry(|client| async move { read::subtrees(&client, roots, limit).await }).await
    }

    async fn open(config: &EnsembleConfig) -> Result<Self, EnsembleError> {
        let credentials = Credentials::load(config)?;
        let client = Mutex::new(session::open(config, &credentials).await?);
        Ok(Self { config: config.clone(), credentials, client })
    }
}

/// Source: Kafka `ZkData.defaultAcls`.
fn acls(path: &str, config: &EnsembleConfig) -> Acls<'static> {
    if !config.sets_acls() || path == OLD_CONSUMERS {
        Acls::anyone_all()
    } else if SENSITIVE_PATHS.iter().any(|prefix| path.starts_with(prefix)) {
        Acls::creator_all()
    } else {
        Acls::new(&CREATOR_ALL_ANYONE_READ)
    }
}

#[cfg(test)]
mod tests;
