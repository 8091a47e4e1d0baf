//! File operations for secrets, which are never readable by other users, not even briefly.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use anyhow::{Context, ensure};
use ottla_security::text_file;

/// The mode of a file with a secret.
pub(super) const OWNER_ONLY: u32 = 0o600;
/// The mode of a file without a secret.
pub(super) const PUBLIC: u32 = 0o644;
/// The permissions of all users but the owner.
const OTHERS: u32 = 0o077;

const REMEDY: &str = "make the node's user the owner of the data directory and of its files, on a file \
                      system that supports `chmod 700`";

/// Creates `dir` for its owner only, because the metadata log contains credentials. An existing directory
/// loses the permissions of other users, or else its entries with the names `secrets` do.
///
/// Errors: the directory cannot be created, or other users keep their access to a secret.
pub(super) fn create_private_dir(dir: &Path, secrets: &[&str]) -> anyhow::Result<()> {
    let create = || {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        File::open(dir.join(".."))?.sync_all()
    };

    if !dir.exists() {
        return create().with_context(|| format!("cannot create {}", dir.display()));
    }
    protect(dir, secrets, |path, permissions| fs::set_permissions(path, permissions))
}

/// Makes `dir`, or else each of its `secrets` that exists, private with `chmod`.
fn protect(
    dir: &Path,
    secrets: &[&str],
    chmod: impl Fn(&Path, Permissions) -> io::Result<()>,
) -> anyhow::Result<()> {
    // Some file systems ignore the call without an error, so only the resulting mode counts.
    let make_private = |path: &Path| {
        if let Ok(metadata) = fs::metadata(path) {
            let _ = chmod(path, Permissions::from_mode(metadata.mode() & !OTHERS));
        }
        is_private(path)
    };
    if make_private(dir) {
        return Ok(());
    }

    // A mounted volume often belongs to another user, and is writable only through its group. Kubernetes also
    // gives that group access to all files whenever it mounts the volume.
    for path in secrets.iter().map(|name| dir.join(name)).filter(|path| path.exists()) {
        ensure!(make_private(&path), "other users can read {}: {REMEDY}", path.display());
    }
    Ok(())
}

fn is_private(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.mode() & OTHERS == 0)
}

pub(super) fn read(path: &Path) -> anyhow::Result<String> {
    text_file::read(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Replaces the file atomically and durably.
pub(super) fn write(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let temporary = path.with_added_extension("tmp");
    let dir = path.with_file_name(".");
    let replace = || -> anyhow::Result<()> {
        // A leftover file would keep its mode. If it cannot be removed, `create_new` fails.
        let _ = fs::remove_file(&temporary);
        let mut file = File::options().write(true).create_new(true).mode(mode).open(&temporary)?;
        ensure!(
            mode == PUBLIC || is_private(&temporary) || is_private(&dir),
            "other users could read it: {REMEDY}"
        );

        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        Ok(File::open(&dir)?.sync_all()?)
    };
    replace().with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_of_another_owner_is_accepted_only_with_private_secrets() {
        let volume = tempfile::tempdir().unwrap();
        let dir = volume.path();
        let key = dir.join("key");
        fs::write(&key, "secret").unwrap();
        fs::set_permissions(dir, Permissions::from_mode(0o770)).unwrap();
        fs::set_permissions(&key, Permissions::from_mode(0o660)).unwrap();

        let denied = || Err(io::ErrorKind::PermissionDenied.into());
        let error = protect(dir, &["key"], |_, _| denied()).unwrap_err();
        assert!(error.to_string().contains("other users can read"), "{error}");
        assert!(protect(dir, &["key"], |_, _| Ok(())).is_err());

        let only_files = |path: &Path, permissions| {
            if path == dir { denied() } else { fs::set_permissions(path, permissions) }
        };
        protect(dir, &["absent", "key"], only_files).unwrap();
        assert_eq!(fs::metadata(&key).unwrap().mode() & 0o777, OWNER_ONLY);
    }
}
