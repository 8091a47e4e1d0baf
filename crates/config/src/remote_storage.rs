//! The configuration of the object store of tiered storage.
//!
//! ```text
//! ottla.remote.storage.url ── url ────┐
//!                                     ├─► StoreConfig
//! rsm.config.* ────────────── plugin ─┘
//! ```

mod config;
mod credentials;
pub mod plugin;
mod url;

use std::time::Duration;

pub use self::config::{Provider, StoreConfig};
pub use self::credentials::{CredentialsFile, is_header_value};
pub use self::url::{KEY as URL_KEY, parse as parse_url};

/// Checks a value of `ottla.remote.storage.url`. The error contains no secret.
pub(crate) fn check_url(url: &str) -> anyhow::Result<()> {
    url::parse(url, Duration::ZERO).map(drop)
}
