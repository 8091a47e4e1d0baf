//! The target of `--address-file`.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// The argument that selects the standard output.
pub(super) const STANDARD_OUTPUT: &str = "-";

/// The place that receives the node's address.
pub(super) enum AddressFile {
    /// A file that appears with the whole address, by a rename of `temporary`.
    Renamed { temporary: PathBuf, path: PathBuf },
    /// A target that must not be replaced: the standard output, a pipe, a device or a symbolic link.
    Open(Box<dyn Write>),
}

impl AddressFile {
    /// Removes the file of an earlier run, so that a script cannot read its address.
    ///
    /// Errors: `path` cannot be written. That is checked here, before the node starts.
    pub(super) fn prepare(path: &Path) -> io::Result<Self> {
        if path == STANDARD_OUTPUT {
            return Ok(Self::Open(Box::new(io::stdout())));
        }

        // A file that is mounted into a container cannot be removed, so it is written in place too.
        let is_absent = match fs::symlink_metadata(path) {
            Ok(metadata) => metadata.is_file() && fs::remove_file(path).is_ok(),
            Err(error) => error.kind() == ErrorKind::NotFound,
        };
        if !is_absent {
            return Ok(Self::Open(Box::new(File::create(path)?)));
        }

        let temporary = path.with_added_extension(format!("{}.tmp", std::process::id()));
        File::create(&temporary)?;
        fs::remove_file(&temporary)?;
        Ok(Self::Renamed { temporary, path: path.to_owned() })
    }

    /// Writes `line`, and closes the target. The reader of a pipe then sees the end of its input.
    pub(super) fn write(self, line: &str) -> io::Result<()> {
        match self {
            Self::Renamed { temporary, path } => {
                fs::write(&temporary, line)?;
                fs::rename(temporary, path)
            }
            Self::Open(mut target) => target.write_all(line.as_bytes()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(dir: &Path) -> Vec<String> {
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn file_is_absent_until_it_has_the_address() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("address");
        fs::write(&path, "localhost:1\n").unwrap();

        let file = AddressFile::prepare(&path).unwrap();
        assert_eq!(names(dir.path()), [""; 0]);

        file.write("localhost:2\n").unwrap();
        assert_eq!(names(dir.path()), ["address"]);
        assert_eq!(fs::read_to_string(path).unwrap(), "localhost:2\n");
    }

    #[test]
    fn symbolic_link_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("link");
        std::os::unix::fs::symlink("target", &link).unwrap();

        AddressFile::prepare(&link).unwrap().write("localhost:2\n").unwrap();
        assert!(link.is_symlink());
        assert_eq!(fs::read_to_string(dir.path().join("target")).unwrap(), "localhost:2\n");
    }
}
