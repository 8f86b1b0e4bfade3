//! Named sockets without Linux's abstract namespace: files `NAME.PID` in a private directory.
//!
//! A file outlives its listener, so each bind removes those that reject connections.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use rustix::process::{Pid, geteuid};

pub(super) struct SocketDirectory(PathBuf);

impl SocketDirectory {
    /// Ignores `TMPDIR`, which may differ between terminals, or be too long for a socket address.
    pub(super) fn of_user() -> io::Result<SocketDirectory> {
        let name = format!("trialog-sockets-{}", geteuid().as_raw());
        SocketDirectory::open(Path::new("/tmp").join(name))
    }

    pub(super) fn bind(&self, name: &str) -> io::Result<UnixListener> {
        let directory = File::open(&self.0)?;
        directory.lock()?;
        for path in self.sockets()? {
            match UnixStream::connect(&path).map_err(|error| error.kind()) {
                Err(ErrorKind::ConnectionRefused) => fs::remove_file(path)?,
                _ if has_name(&path, name) => return Err(ErrorKind::AddrInUse.into()),
                _ => {}
            }
        }
        UnixListener::bind(self.0.join(format!("{name}.{}", std::process::id())))
    }

    pub(super) fn connect(&self, name: &str) -> Option<(UnixStream, Pid)> {
        let path = self.sockets().ok()?.find(|path| has_name(path, name))?;
        let pid = Pid::from_raw(path.extension()?.to_str()?.parse().ok()?)?;
        Some((UnixStream::connect(path).ok()?, pid))
    }

    fn open(path: PathBuf) -> io::Result<SocketDirectory> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&path)?;
        let found = fs::symlink_metadata(&path)?;
        if !found.is_dir() || found.uid() != geteuid().as_raw() || found.mode() & 0o077 != 0 {
            return Err(io::Error::other(format!(
                "{} is not a private directory of this user. Remove it",
                path.display()
            )));
        }
        Ok(SocketDirectory(path))
    }

    fn sockets(&self) -> io::Result<impl Iterator<Item = PathBuf>> {
        Ok(fs::read_dir(&self.0)?.flatten().map(|entry| entry.path()))
    }
}

fn has_name(socket: &Path, name: &str) -> bool {
    socket.file_stem().is_some_and(|stem| stem == name)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_shared_or_linked_directory_is_rejected() {
        let home = tempfile::tempdir().unwrap();
        let [path, link] = ["sockets", "link"].map(|name| home.path().join(name));
        assert!(SocketDirectory::open(path.clone()).is_ok());
        symlink(&path, &link).unwrap();
        assert!(SocketDirectory::open(link).is_err());
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        assert!(SocketDirectory::open(path).is_err());
    }
}
