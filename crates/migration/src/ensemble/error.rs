//! The errors of the connection to ZooKeeper.

use ottla_security::kerberos::EnvironmentError;
use zookeeper_client::Error;

/// A failure to reach, read or write ZooKeeper. The text never contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum EnsembleError {
    /// The JAAS file, a key store or a trust store cannot be used.
    #[error("cannot load the credentials for ZooKeeper: {0}")]
    Credentials(String),
    /// The process lacks the environment variables of the Kerberos library.
    #[error("cannot log in to ZooKeeper with Kerberos")]
    KerberosEnvironment(#[source] EnvironmentError),
    /// No server accepted a session within the connection timeout. The text has the last error of each one.
    #[error("cannot connect to ZooKeeper: {0}. Start ZooKeeper, or correct zookeeper.connect")]
    Unreachable(String),
    /// Each server rejected the client's certificate, or presented one that is not trusted.
    #[error("the TLS handshake with ZooKeeper failed: {0}. Check the zookeeper.ssl.* keys")]
    Tls(String),
    /// A server rejected the login, or requires one.
    #[error("the login to ZooKeeper failed: {0}")]
    Login(String),
    /// The path at the end of `zookeeper.connect` does not exist.
    #[error("the chroot {chroot} does not exist in ZooKeeper: correct zookeeper.connect")]
    ChrootMissing {
        /// The path.
        chroot: String,
    },
    /// The ACL of a znode, or of its parent, denies the operation.
    #[error(
        "ZooKeeper denies access to the znode {path} (NOAUTH): use the credentials of the Kafka brokers, \
         which are in the section Client of their JAAS file \
         (KAFKA_OPTS=-Djava.security.auth.login.config=FILE) or in zookeeper.ssl.keystore.location"
    )]
    NotAuthorized {
        /// The path of the znode.
        path: String,
    },
    /// Any other failure of a request.
    #[error("the ZooKeeper request for the znode {path} failed: {error}")]
    Request {
        /// The path of the znode.
        path: String,
        /// The client's error.
        error: Error,
    },
}

impl EnsembleError {
    /// Returns a function that converts the client's error about `path`, for `Result::map_err`.
    pub fn at(path: &str) -> impl FnOnce(Error) -> Self + '_ {
        move |error| match error {
            Error::NoAuth => Self::NotAuthorized { path: path.to_owned() },
            error => Self::Request { path: path.to_owned(), error },
        }
    }

    /// Returns `true` if a request got no result, so that a write may or may not have been applied.
    #[must_use]
    pub fn is_connection_loss(&self) -> bool {
        // The client reports socket errors and silent servers as `Custom`. `AuthFailed` is the result of its
        // own attempt to reconnect.
        matches!(
            self,
            Self::Request {
                error: Error::ConnectionLoss
                    | Error::SessionExpired
                    | Error::SessionMoved
                    | Error::AuthFailed
                    | Error::Timeout
                    | Error::Custom(_),
                ..
            }
        )
    }
}
