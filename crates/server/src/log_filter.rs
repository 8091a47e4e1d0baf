//! The process-wide log filter: set from `OTTLA_LOG` at startup, and changed at runtime through the
//! BROKER_LOGGER config resource.

use std::io::IsTerminal;
use std::sync::OnceLock;

use tracing_subscriber::EnvFilter;

/// The environment variable with the initial filter, in the syntax of `RUST_LOG`.
const VARIABLE: &str = "OTTLA_LOG";
const DEFAULT: &str = "info";

type Reload = Box<dyn Fn(EnvFilter) + Send + Sync>;

static RELOAD: OnceLock<Reload> = OnceLock::new();

/// Installs the global subscriber, which logs to standard error.
///
/// Panics if a global subscriber is already installed.
pub fn init() {
    let filter = EnvFilter::try_from_env(VARIABLE).unwrap_or_else(|_| EnvFilter::new(DEFAULT));
    let is_terminal = std::io::stderr().is_terminal();
    let subscriber = tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        // If standard error is not writable, reporting that failure on standard error would panic.
        .log_internal_errors(false)
        .with_ansi(is_terminal)
        .with_env_filter(filter)
        .with_filter_reloading();
    let handle = subscriber.reload_handle();
    subscriber.init();
    let reload = move |filter| {
        if let Err(error) = handle.reload(filter) {
            tracing::error!(%error, "failed to change the log levels");
        }
    };
    // This cannot fail: a second call would have panicked in `subscriber.init()`.
    let _ = RELOAD.set(Box::new(reload));
}

/// Replaces the filter. Does nothing if `directives` is invalid or [`init`] has not been called.
pub(crate) fn set(directives: &str) {
    if let (Some(reload), Ok(filter)) = (RELOAD.get(), EnvFilter::try_new(directives)) {
        reload(filter);
    }
}

/// Returns `OTTLA_LOG` in upper case. It is the name of the root log level if the filter consists of a single
/// level.
pub(crate) fn level_at_start() -> Option<String> {
    std::env::var(VARIABLE).ok().map(|level| level.trim().to_uppercase())
}
