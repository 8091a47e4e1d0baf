//! The log of the process: a `tracing` layer that writes to standard error, and keeps the recent lines.
//!
//! ```text
//! event ─► rate limit ─► Line ─┬─► level filter ─► text or JSON ─► output
//!                              └─► recent lines, from INFO up, for the console
//! ```
//!
//! The levels are set at startup, and changed at runtime through the BROKER_LOGGER config resource. The layer
//! formats lines itself, because `tracing_subscriber::fmt` does not escape the line breaks in a value.

mod output;
mod rate_limit;

use std::io::IsTerminal;
use std::sync::{Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard};
use std::time::Instant;

use anyhow::{Context as _, anyhow};
use ottla_broker::config::log_levels::AUDIT_TARGET;
use ottla_broker::node::CLUSTER_EVENT_TARGET;
use ottla_metadata::audit::LOG_TARGET as CHANGE_TARGET;
use ottla_monitor::log_line::Line;
use ottla_monitor::recent_lines;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use self::output::Output;
use self::rate_limit::RateLimit;

/// The environment variable with the initial levels: a comma-separated list of `LEVEL` and `TARGET=LEVEL`.
const VARIABLE: &str = "OTTLA_LOG";

static LOG: OnceLock<Log> = OnceLock::new();

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// The time, the level, the target, the message, and the fields as `name=value`.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Installs the global subscriber. `level`, such as `warn`, overrides the default level of `OTTLA_LOG`.
///
/// Errors: `OTTLA_LOG` or `level` is invalid, or a global subscriber is already installed.
pub fn init(level: Option<&str>, format: LogFormat) -> anyhow::Result<()> {
    let directives = std::env::var(VARIABLE).unwrap_or_default();
    let mut levels = parse_levels(&directives).with_context(|| format!("invalid {VARIABLE}"))?;
    if let Some(level) = level {
        levels = levels.with_default(parse_level(level)?);
    }

    let log = Log {
        levels: RwLock::new(levels),
        format,
        has_colors: std::io::stderr().is_terminal(),
        rate_limit: Mutex::default(),
        output: Output::start(std::io::stderr())?,
    };

    let log = LOG.get_or_init(|| log);
    Ok(tracing::subscriber::set_global_default(tracing_subscriber::registry().with(log))?)
}

/// Logs the error that ends the process, for a reader that expects every line in the log's format.
pub fn log_failure(error: &anyhow::Error) {
    tracing::error!(error = error_message(error), "node failed");
}

/// Returns the message of `error` followed by those of its causes. A cause is left out if the message before
/// it includes it already.
#[must_use]
pub fn error_message(error: &anyhow::Error) -> String {
    let mut message = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !message.ends_with(&cause) {
            message = format!("{message}: {cause}");
        }
    }
    message
}

/// Replaces the levels. Does nothing if `directives` is invalid or [`init`] has not been called.
pub(crate) fn set_levels(directives: &str) {
    if let (Some(log), Ok(levels)) = (LOG.get(), parse_levels(directives)) {
        *log.levels.write().unwrap_or_else(PoisonError::into_inner) = levels;
        tracing::callsite::rebuild_interest_cache();
    }
}

/// Returns the name of the default level in upper case, or `None` if [`init`] has not been called.
pub(crate) fn default_level() -> Option<String> {
    Some(LOG.get()?.levels().default_level()?.to_string().to_uppercase())
}

/// Logs the number of lines that were lost: to the rate limit in intervals that have ended by `now`, and to a
/// blocked output.
pub(crate) fn report_losses(now: Instant) {
    let Some(log) = LOG.get() else { return };
    let ended = log.rate_limit.lock().unwrap_or_else(PoisonError::into_inner).take_ended(now);
    for (event, count) in ended {
        tracing::warn!(event, count, "log lines suppressed: the event repeats too often");
    }

    if let count @ 1.. = log.output.take_dropped() {
        tracing::warn!(count, "log lines dropped: standard error was blocked");
    }
}

/// Like [`report_losses`], for all intervals, before the process exits.
pub(crate) fn report_remaining_losses() {
    report_losses(Instant::now() + rate_limit::INTERVAL);
}

fn parse_levels(directives: &str) -> anyhow::Result<Targets> {
    let mut levels = Targets::new().with_default(Level::INFO);
    for directive in directives.split(',').map(str::trim).filter(|directive| !directive.is_empty()) {
        levels = match directive.split_once('=') {
            Some((target, level)) => levels.with_target(target, parse_level(level)?),
            None => levels.with_default(parse_level(directive)?),
        };
    }
    Ok(levels)
}

fn parse_level(name: &str) -> anyhow::Result<LevelFilter> {
    // `LevelFilter` would accept an empty name.
    match name.parse() {
        Ok(level) if !name.is_empty() => Ok(level),
        _ => Err(anyhow!("`{name}` is not a log level: use off, error, warn, info, debug or trace")),
    }
}

struct Log {
    levels: RwLock<Targets>,
    format: LogFormat,
    has_colors: bool,
    rate_limit: Mutex<RateLimit>,
    output: Output,
}

impl Log {
    fn levels(&self) -> RwLockReadGuard<'_, Targets> {
        self.levels.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns `true` if the output or the recent lines include such events.
    fn includes(&self, metadata: &Metadata<'_>) -> bool {
        let level = metadata.level();

        // The ZooKeeper client logs each failed attempt, and the password of its session. Its errors are
        // reported by its caller.
        if metadata.target().starts_with("zookeeper_client") {
            return false;
        }

        let is_recent_line = metadata.is_event() && *level <= Level::INFO;
        is_recent_line || self.levels().would_enable(metadata.target(), level)
    }

    /// Returns `false` for targets that limit their own rate or must be complete, and for those that are
    /// being debugged.
    fn is_rate_limited(&self, target: &str) -> bool {
        ![AUDIT_TARGET, CHANGE_TARGET, CLUSTER_EVENT_TARGET, module_path!()].contains(&target)
            && !self.levels().would_enable(target, &Level::DEBUG)
    }
}

impl<S: Subscriber> Layer<S> for &'static Log {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.includes(metadata) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        self.includes(metadata)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Layer::<S>::max_level_hint(&*self.levels()).max(Some(LevelFilter::INFO))
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        if self.is_rate_limited(metadata.target()) {
            let mut rate_limit = self.rate_limit.lock().unwrap_or_else(PoisonError::into_inner);
            if !rate_limit.admit(metadata.name(), || Line::of(event).message, Instant::now()) {
                return;
            }
        }

        let line = Line::of(event);
        if self.levels().would_enable(line.target, &line.level) {
            self.output.write(&match self.format {
                LogFormat::Text => line.to_text(self.has_colors),
                LogFormat::Json => line.to_json(),
            });
        }

        // A tenant's changes must not push the warnings out of the recent lines.
        if line.level <= Level::INFO && line.target != CHANGE_TARGET {
            recent_lines::push(line);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directives_set_default_level_and_levels_of_targets() {
        let levels = parse_levels("WARN, ottla_broker::shard=debug").unwrap();
        assert!(levels.would_enable("ottla_broker::shard::api", &Level::DEBUG));
        assert!(!levels.would_enable("ottla_broker::node", &Level::INFO));
        assert_eq!(parse_levels("").unwrap().default_level(), Some(LevelFilter::INFO));
        assert!(parse_levels("verbose").is_err() && parse_levels("ottla=").is_err());
    }
}
