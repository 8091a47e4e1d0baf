//! Logger levels, which the BROKER_LOGGER config resource describes and changes at runtime.
//!
//! Loggers form a hierarchy of dotted names, as in Kafka. A logger without its own level inherits that of its
//! parent, and ultimately that of `root`. As in Kafka, levels are not persisted.
//! Source: KIP-412; Kafka `LoggingController`, `RuntimeLoggerManager`, `LogLevelConfig`.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ottla_metadata::api_error::ApiError;

use crate::security::authorizer;

/// The `tracing` target of the audit log.
pub const AUDIT_TARGET: &str = authorizer::AUDIT_TARGET;

/// Name of the root logger.
pub const ROOT_LOGGER: &str = "root";

/// Name of the logger of the shell.
const SERVE_LOGGER: &str = "ottla.serve";

/// The loggers other than root, each with its `tracing` target.
const LOGGERS: [(&str, &str); 15] = [
    (AUDIT_TARGET, AUDIT_TARGET),
    ("ottla", "ottla"),
    ("ottla.broker", "ottla_broker"),
    ("ottla.broker.node", "ottla_broker::node"),
    ("ottla.broker.node.metadata_log", "ottla_broker::node::metadata_log"),
    ("ottla.broker.shard", "ottla_broker::shard"),
    ("ottla.broker.shard.api", "ottla_broker::shard::api"),
    ("ottla.broker.shard.coordinator", "ottla_broker::shard::coordinator"),
    ("ottla.broker.shard.replica", "ottla_broker::shard::replica"),
    ("ottla.client", "ottla_client"),
    (SERVE_LOGGER, "ottla_server"),
    ("ottla.serve.config", "ottla_config"),
    ("ottla.serve.monitor", "ottla_monitor"),
    ("ottla.serve.services", "ottla_services"),
    ("ottla.storage", "ottla_storage"),
];

/// Minimum severity of the events that a logger emits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    /// Fatal errors. Equivalent to `Error`, because `tracing` has no higher level.
    Fatal,
    /// Failed operations.
    Error,
    /// Unexpected conditions.
    Warn,
    /// Events of interest to operators.
    Info,
    /// Events of interest to developers.
    Debug,
    /// All events.
    Trace,
}

impl LogLevel {
    /// All levels, sorted by name.
    const ALL: [Self; 6] = [Self::Debug, Self::Error, Self::Fatal, Self::Info, Self::Trace, Self::Warn];

    /// Returns the level's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Fatal => "FATAL",
            Self::Error => "ERROR",
            Self::Warn => "WARN",
            Self::Info => "INFO",
            Self::Debug => "DEBUG",
            Self::Trace => "TRACE",
        }
    }

    /// Returns the level with this upper-case name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|level| level.name() == name)
    }

    /// Returns the level's name in a `RUST_LOG` filter.
    const fn directive(self) -> &'static str {
        match self {
            Self::Fatal | Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        }
    }
}

/// A change of one logger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LevelChange<'a> {
    /// Sets the logger's level.
    Set(&'a str),
    /// Removes the logger's own level, so that it inherits one.
    Delete,
}

/// The logger levels of one process. The control plane changes them, and shards describe them.
#[derive(Debug)]
pub struct LogLevels {
    levels: Mutex<Levels>,
}

#[derive(Debug)]
struct Levels {
    root: LogLevel,
    /// The levels of the loggers, other than the root, that do not inherit theirs.
    own: BTreeMap<&'static str, LogLevel>,
    /// `true` if a level has changed since the last [`LogLevels::take_directives`].
    has_changed: bool,
}

impl Default for LogLevels {
    /// Every logger inherits the root level, which is `INFO`.
    fn default() -> Self {
        Self { levels: Mutex::new(Levels { root: LogLevel::Info, own: BTreeMap::new(), has_changed: false }) }
    }
}

impl LogLevels {
    /// Sets the initial root level. An unknown level name is ignored.
    pub fn start_with(&self, level: &str) {
        if let Some(level) = LogLevel::from_name(level) {
            self.lock().root = level;
        }
    }

    /// Returns every logger with its effective level, sorted by name.
    #[must_use]
    pub fn list(&self) -> Vec<(&'static str, LogLevel)> {
        let levels = self.lock();
        let names = LOGGERS.iter().map(|(name, _)| *name);
        let mut list: Vec<_> = names.map(|name| (name, levels.of(name))).collect();
        list.push((ROOT_LOGGER, levels.root));
        list.sort_unstable();
        list
    }

    /// Returns the levels of the root and of the loggers that do not inherit theirs.
    pub(crate) fn own_levels(&self) -> BTreeMap<&'static str, LogLevel> {
        let levels = self.lock();
        let mut own = levels.own.clone();
        own.insert(ROOT_LOGGER, levels.root);
        own
    }

    /// Validates a change. Errors: the logger or the level does not exist, or the change deletes the root
    /// level.
    pub fn check(&self, logger: &str, change: LevelChange<'_>) -> Result<(), ApiError> {
        if logger != ROOT_LOGGER && find(logger).is_none() {
            return Err(ApiError::invalid_config(format!("Logger {logger} does not exist!")));
        }

        match change {
            LevelChange::Set(level) if LogLevel::from_name(level).is_none() => {
                let valid = LogLevel::ALL.map(LogLevel::name).join(", ");
                Err(ApiError::invalid_config(format!(
                    "Cannot set the log level of {logger} to {level} as it is not a supported log level. Valid log levels \
                     are {valid}"
                )))
            }
            LevelChange::Delete if logger == ROOT_LOGGER => {
                let reason = format!("Removing the log level of the {ROOT_LOGGER} logger is not allowed");
                Err(ApiError::invalid_request(reason))
            }
            LevelChange::Set(_) | LevelChange::Delete => Ok(()),
        }
    }

    /// Applies a change that [`Self::check`] has accepted.
    pub fn change(&self, logger: &str, change: LevelChange<'_>) {
        let mut levels = self.lock();
        match (change, find(logger)) {
            (LevelChange::Set(level), logger) => {
                let Some(level) = LogLevel::from_name(level) else { return };
                match logger {
                    Some(logger) => {
                        levels.own.insert(logger, level);
                    }
                    None => levels.root = level,
                }
            }
            (LevelChange::Delete, Some(logger)) => {
                levels.own.remove(logger);
            }
            (LevelChange::Delete, None) => return,
        }

        levels.has_changed = true;
    }

    /// Returns the new log filter in `RUST_LOG` syntax, if a level has changed since the last call.
    pub fn take_directives(&self) -> Option<String> {
        let mut levels = self.lock();
        if !std::mem::take(&mut levels.has_changed) {
            return None;
        }

        let mut directives = levels.root.directive().to_owned();
        for (name, target) in LOGGERS {
            // `ottla.serve.config` is a child of the logger `ottla.serve`, but its target `ottla_config` is
            // no child of `ottla_server`. So the filter must repeat the level that it inherits.
            let inherits = name.starts_with(SERVE_LOGGER) && levels.own.contains_key(SERVE_LOGGER);
            if inherits || levels.own.contains_key(name) {
                directives.push_str(&format!(",{target}={}", levels.of(name).directive()));
            }
        }
        Some(directives)
    }

    fn lock(&self) -> MutexGuard<'_, Levels> {
        // A poisoned lock is safe to use, because no update can be left half done.
        self.levels.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Levels {
    /// Returns the level of `logger`, or else that of its nearest ancestor that has one.
    fn of(&self, logger: &str) -> LogLevel {
        let mut name = logger;
        loop {
            if let Some(level) = self.own.get(name) {
                return *level;
            }
            let Some((parent, _)) = name.rsplit_once('.') else { return self.root };
            name = parent;
        }
    }
}

fn find(logger: &str) -> Option<&'static str> {
    LOGGERS.iter().map(|(name, _)| *name).find(|name| *name == logger)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn level(levels: &LogLevels, logger: &str) -> &'static str {
        levels.list().into_iter().find(|(name, _)| *name == logger).unwrap().1.name()
    }

    #[test]
    fn logger_inherits_level_of_parent() {
        let levels = LogLevels::default();
        assert_eq!((levels.list().len(), level(&levels, "ottla.broker.node")), (LOGGERS.len() + 1, "INFO"));
        levels.change("ottla.broker", LevelChange::Set("DEBUG"));
        levels.change("ottla.storage", LevelChange::Set("FATAL"));
        levels.change("root", LevelChange::Set("WARN"));
        let names = ["root", "ottla", "ottla.broker", "ottla.broker.node", "ottla.storage"];
        assert_eq!(names.map(|name| level(&levels, name)), ["WARN", "WARN", "DEBUG", "DEBUG", "FATAL"]);
        assert_eq!(levels.take_directives().as_deref(), Some("warn,ottla_broker=debug,ottla_storage=error"));
        assert_eq!(levels.take_directives(), None);
        levels.change("ottla.broker", LevelChange::Delete);
        assert_eq!(level(&levels, "ottla.broker.node"), "WARN");
        assert_eq!(levels.take_directives().as_deref(), Some("warn,ottla_storage=error"));
    }

    #[test]
    fn invalid_changes_are_rejected_with_kafka_messages() {
        let levels = LogLevels::default();
        let rejection = |logger, change| levels.check(logger, change).unwrap_err().message.unwrap();
        assert_eq!(rejection("kafka.gone", LevelChange::Delete), "Logger kafka.gone does not exist!");
        assert_eq!(
            rejection("root", LevelChange::Set("loud")),
            "Cannot set the log level of root to loud as it is not a supported log level. Valid log levels are DEBUG, \
             ERROR, FATAL, INFO, TRACE, WARN"
        );
        assert_eq!(
            rejection("root", LevelChange::Delete),
            "Removing the log level of the root logger is not allowed"
        );
        assert_eq!(levels.check("ottla", LevelChange::Set("TRACE")), Ok(()));
    }
}
