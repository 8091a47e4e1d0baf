//! Defaults that depend on the mounts of a container. Each image of Kafka has its own paths for the data and
//! the configuration file, and a Compose file mounts them without naming them in any variable.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::bail;
use ottla_storage::layout::META_PROPERTIES;
use rustix::fs::Access;

use super::Environment;
use super::formatting::has_logs;
use super::review::Warning;
use super::settings::{Settings, Source};
use super::variables::NO_EFFECT;
use crate::mounts;

const CONFIG_FILES: &str = "OTTLA_DEFAULT_CONFIG_FILES";
const DATA_DIRS: &str = "OTTLA_DEFAULT_DATA_DIRS";

/// Returns the first file of `OTTLA_DEFAULT_CONFIG_FILES` that exists. A file in a directory that cannot be
/// searched counts too, so that reading it reports the error.
pub(super) fn config_file(environment: &Environment) -> Option<PathBuf> {
    let exists = |path: &&Path| path.try_exists().unwrap_or(true);
    candidates(environment, CONFIG_FILES).find(exists).map(Path::to_owned)
}

/// Sets `log.dirs` to one of `OTTLA_DEFAULT_DATA_DIRS`, unless a layer has set it.
///
/// Errors: several of them hold data, or the data belongs to another user.
pub(super) fn set_data_dir(
    environment: &Environment,
    settings: &mut Settings,
    warnings: &mut Vec<Warning>,
) -> anyhow::Result<()> {
    let candidates: Vec<_> = candidates(environment, DATA_DIRS).collect();
    if candidates.is_empty() {
        return Ok(());
    }
    let mount_points: Vec<_> = mounts::of_process().into_iter().map(|mount| mount.point).collect();

    // `KAFKA_LOG_DIR` does not move the data in every image: in Bitnami's it is the directory of the
    // application log, and Confluent's presets `log.dirs`, which takes precedence.
    if !settings.is_explicit("log.dirs")
        && let Some(source @ Source::Variable(_)) = settings.source("log.dir")
        && let Some(named) = settings.get("log.dir").map(Path::new)
        && let Some(dir) = preferred_to(named, &candidates, &mount_points)?
    {
        let reason = format!("the data directory is {}; KAFKA_LOG_DIRS selects another", dir.display());
        warnings.push(Warning::new(NO_EFFECT, "log.dir", source, reason));
        settings.remove("log.dir");
    }

    if !settings.is_explicit("log.dirs") && !settings.is_explicit("log.dir") {
        let dir = select(&candidates, &mount_points)?;
        settings.set("log.dirs", dir.display().to_string(), &Source::Default(DATA_DIRS));
    }

    settings.list("log.dirs").chain(settings.list("log.dir")).map(Path::new).try_for_each(check_owner)
}

fn candidates<'a>(environment: &'a Environment, name: &str) -> impl Iterator<Item = &'a Path> + use<'a> {
    environment.get(name).unwrap_or_default().split(':').filter(|path| !path.is_empty()).map(Path::new)
}

fn has_data(dir: &Path) -> bool {
    dir.join(META_PROPERTIES).exists() || has_logs(dir)
}

/// Returns the candidate that holds data or is on a volume, if `named` is neither.
fn preferred_to<'a>(
    named: &'a Path,
    candidates: &[&'a Path],
    mount_points: &[PathBuf],
) -> anyhow::Result<Option<&'a Path>> {
    let resolve = |dir: &Path| dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    let others = candidates.iter().copied().filter(|dir| resolve(dir) != resolve(named));
    // The first candidate is always on a volume, so only its data counts.
    let others = others.filter(|dir| *dir != candidates[0] || has_data(dir));

    let dir = select(&[named].into_iter().chain(others).collect::<Vec<_>>(), mount_points)?;
    Ok((dir != named && (has_data(dir) || !is_on_volume(named, mount_points))).then_some(dir))
}

fn is_on_volume(dir: &Path, mount_points: &[PathBuf]) -> bool {
    // A container with a read-only root has a mount at /tmp, which is not meant to last.
    let is_volume = |point: &&PathBuf| *point != Path::new("/") && *point != Path::new("/tmp");
    mount_points.iter().filter(is_volume).any(|point| dir.starts_with(point))
}

/// Returns the candidate that holds data, or else one on a volume, or else the first.
fn select<'a>(candidates: &[&'a Path], mount_points: &[PathBuf]) -> anyhow::Result<&'a Path> {
    let is_mounted = |dir: &&Path| is_on_volume(dir, mount_points);
    match candidates.iter().copied().filter(|dir| has_data(dir)).collect::<Vec<_>>()[..] {
        // The image declares the first candidate as a volume, so that mount does not indicate a choice.
        [] => Ok(candidates[1..].iter().copied().find(is_mounted).unwrap_or(candidates[0])),
        [dir] => Ok(dir),
        [one, other, ..] => bail!(
            "both {} and {} hold data: select one with KAFKA_LOG_DIRS, or unmount the other",
            one.display(),
            other.display()
        ),
    }
}

/// Rejects data that another user has written. Bitnami's image runs as user 1001, and the others as 1000.
fn check_owner(dir: &Path) -> anyhow::Result<()> {
    let file = dir.join(META_PROPERTIES);
    let user = rustix::process::geteuid().as_raw();
    if let Ok(owner) = file.metadata().map(|metadata| metadata.uid())
        && owner != user
        && rustix::fs::access(&file, Access::WRITE_OK).is_err()
    {
        bail!(
            "the data in {} belongs to user {owner}, and user {user} cannot write it: add \
             `user: \"{owner}\"` to the Compose service, or `--user {owner}` to `docker run`",
            dir.display()
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_candidate_on_a_volume_is_preferred_to_the_first() {
        let candidates = ["/absent/default", "/tmp/absent", "/absent/volume/data"].map(Path::new);
        let selected = |point: &str| {
            select(&candidates, &["/", "/absent/default", point].map(PathBuf::from)).unwrap().to_owned()
        };
        assert_eq!(selected("/absent/volume"), candidates[2]);
        assert_eq!(selected("/tmp/absent"), candidates[1]);
        assert_eq!(selected("/tmp"), candidates[0]);
        assert_eq!(selected("/absent/volume/config"), candidates[0]);
    }

    #[test]
    fn candidate_with_data_is_preferred_to_an_empty_volume() {
        let empty = tempfile::TempDir::new().unwrap();
        let used = tempfile::TempDir::new().unwrap();
        std::fs::write(used.path().join(META_PROPERTIES), "").unwrap();
        assert_eq!(select(&[used.path(), empty.path()], &[empty.path().to_owned()]).unwrap(), used.path());
    }
}
