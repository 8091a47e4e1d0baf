//! File operations for secrets, which are never readable by other users, not even briefly.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use anyhow::Context;
use ottla_security::text_file;

/// The mode of a file with a secret.
pub(super) const OWNER_ONLY: u32 = 0o600;
/// The mode of a file without a secret.
pub(super) const PUBLIC: u32 = 0o644;

/// Creates `dir` for its owner only, because the metadata log contains credentials. An existing directory
/// loses the permissions of other users.
pub(super) fn create_private_dir(dir: &Path) -> anyhow::Result<()> {
    let create = || {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        File::open(dir.join(".."))?.sync_all()
    };

    let Ok(existing) = fs::metadata(dir) else {
        return create().with_context(|| format!("cannot create {}", dir.display()));
    };

    // A mounted volume often belongs to another user, and is writable only through its group.
    if let Err(error) = fs::set_permissions(dir, Permissions::from_mode(existing.mode() & !0o077)) {
        let dir = dir.display();
        tracing::warn!(%dir, %error, "failed to make the directory private; others may read its credentials");
    }
    Ok(())
}

pub(super) fn read(path: &Path) -> anyhow::Result<String> {
    text_file::read(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Replaces the file atomically and durably.
pub(super) fn write(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let temporary = path.with_added_extension("tmp");
    let replace = || -> io::Result<()> {
        // A leftover file would keep its mode. If it cannot be removed, `create_new` fails.
        let _ = fs::remove_file(&temporary);
        let mut file = File::options().write(true).create_new(true).mode(mode).open(&temporary)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        File::open(path.with_file_name("."))?.sync_all()
    };
    replace().with_context(|| format!("cannot write {}", path.display()))
}
