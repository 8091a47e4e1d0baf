//! The environment variables through which the system's Kerberos library finds its files.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::{env, fmt, io};

use crate::jvm;

/// The variable that names the key table with which a listener accepts tickets.
pub const SERVER_KEYTAB: &str = "KRB5_KTNAME";
/// The variable that names the key table with which a client obtains tickets.
pub const CLIENT_KEYTAB: &str = "KRB5_CLIENT_KTNAME";
const CONFIG: &str = "KRB5_CONFIG";
const TICKET_CACHE: &str = "KRB5CCNAME";
/// A ticket cache inside the process, which leaves the tickets of the operating system's user alone.
const PRIVATE_CACHE: &str = "MEMORY:ottla";

/// A difference between the environment and the configured Kerberos files.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvironmentError {
    /// Variables are not set.
    #[error(transparent)]
    Missing(#[from] MissingEnvironment),
    /// A variable names another file than the config does.
    #[error("{variable} is {actual}, but {configured} is configured. A process can use only one such file")]
    Conflict {
        /// The name of the variable.
        variable: &'static str,
        /// Its value.
        actual: String,
        /// The configured file.
        configured: String,
    },
}

/// The names and values of the variables that the Kerberos library needs and the process lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingEnvironment(Vec<(&'static str, String)>);

/// Checks that `variable`, which is [`SERVER_KEYTAB`] or [`CLIENT_KEYTAB`], names `keytab`, and that the
/// library will read the `krb5.conf` of `KAFKA_OPTS`. Without a `keytab` the library's default applies.
///
/// Errors: a variable is not set, or names another file.
pub fn check_environment(variable: &'static str, keytab: Option<&str>) -> Result<(), EnvironmentError> {
    let krb5_conf = jvm::of_process().get("java.security.krb5.conf").map(String::as_str);
    let mut missing = Vec::new();

    // A client with a key table obtains its own tickets, which must not replace those of the operating
    // system's user.
    let has_private_cache = env::var(TICKET_CACHE).is_ok_and(|cache| cache == PRIVATE_CACHE);
    if variable == CLIENT_KEYTAB && keytab.is_some() && !has_private_cache {
        missing.push((TICKET_CACHE, PRIVATE_CACHE.to_owned()));
    }

    for (variable, path) in [(variable, keytab), (CONFIG, krb5_conf)] {
        match (path, env::var(variable).ok()) {
            (Some(path), None) => missing.push((variable, path.to_owned())),
            (Some(path), Some(actual))
                if actual.trim_start_matches("FILE:") != path.trim_start_matches("FILE:") =>
            {
                return Err(EnvironmentError::Conflict { variable, actual, configured: path.to_owned() });
            }
            _ => {}
        }
    }

    if missing.is_empty() { Ok(()) } else { Err(MissingEnvironment(missing).into()) }
}

impl MissingEnvironment {
    /// Replaces this process by the same command with the variables set, because a process cannot safely
    /// change its own environment. Returns only if that fails.
    #[must_use]
    pub fn restart_process(&self) -> io::Error {
        let error = match env::current_exe() {
            Ok(program) => {
                // The name under which the program was started selects one of Kafka's tools.
                let mut arguments = env::args_os();
                let name = arguments.next().unwrap_or_default();
                Command::new(program).arg0(name).args(arguments).envs(self.0.clone()).exec()
            }
            Err(error) => error,
        };
        io::Error::new(error.kind(), format!("{self}; restarting with them failed: {error}"))
    }
}

impl fmt::Display for MissingEnvironment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Kerberos needs these environment variables:")?;
        self.0.iter().try_for_each(|(name, value)| write!(f, " {name}={value}"))
    }
}

impl std::error::Error for MissingEnvironment {}
