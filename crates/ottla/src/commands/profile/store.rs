//! The file of the saved profiles.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use ottla_security::text_file;
use serde::{Deserialize, Serialize};

use crate::cli::{ConnectionSettings, Mode};
use crate::commands::lookup::unknown;

/// The reserved name that selects no profile.
pub const NONE: &str = "none";

/// The contents of `profiles.toml`.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Profiles {
    /// Name of the profile that applies if a command names none.
    pub current: Option<String>,
    /// The settings of each profile, by name.
    pub profiles: BTreeMap<String, ConnectionSettings>,
}

impl Profiles {
    /// Reads the profiles. There are none if the file does not exist.
    ///
    /// Errors: the file is unreadable or invalid.
    pub fn load() -> anyhow::Result<Self> {
        let Some(path) = path() else { return Ok(Self::default()) };
        let text = match text_file::read(&path) {
            // A user without a usable home directory, as in many containers, has no profiles.
            Err(_) if !path.exists() => return Ok(Self::default()),
            text => text.with_context(|| format!("cannot read {}", path.display()))?,
        };

        toml::from_str(&text).map_err(|error| {
            // The parser's message may quote a password, so only the number of the line is reported.
            let start = error.span().map_or(0, |span| span.start);
            let line = text.bytes().take(start).filter(|&byte| byte == b'\n').count() + 1;
            anyhow!("line {line} of {} is not a valid setting: correct or remove it", path.display())
        })
    }

    /// Applies `change` to the saved profiles. Concurrent changes are serialized, and a crash leaves either
    /// the old or the new file.
    pub fn update(mode: Mode, change: impl FnOnce(&mut Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        if mode.is_dry_run {
            return change(&mut Self::load()?);
        }

        let path = path().context("cannot save profiles, because neither XDG_CONFIG_HOME nor HOME is set")?;
        let context = || format!("cannot write {}", path.display());
        let _lock = lock(path.parent().unwrap_or(&path)).with_context(context)?;

        let mut profiles = Self::load()?;
        change(&mut profiles)?;
        replace(&path, &toml::to_string(&profiles)?).with_context(context)
    }

    /// Returns the settings of the profile `name`.
    pub fn get(&self, name: &str) -> anyhow::Result<&ConnectionSettings> {
        self.profiles.get(name).ok_or_else(|| unknown("profile", name, self.profiles.keys()))
    }
}

/// Returns the path of the file. Source: XDG Base Directory Specification, which ignores relative paths.
fn path() -> Option<PathBuf> {
    let directory =
        |variable| std::env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute());
    let base = directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")))?;
    Some(base.join("ottla/profiles.toml"))
}

/// Creates `directory` if necessary, and locks it until the returned file is dropped.
fn lock(directory: &Path) -> std::io::Result<File> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let lock = File::open(directory)?;
    lock.lock()?;
    Ok(lock)
}

/// Replaces the file atomically, with one that only its owner can read, because it may hold passwords.
fn replace(path: &Path, text: &str) -> std::io::Result<()> {
    let temporary = path.with_extension("tmp");
    match fs::remove_file(&temporary) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }

    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&temporary, path)
}
