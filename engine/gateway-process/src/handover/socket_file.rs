//! The file of the control socket.
//!
//! The file is only ever in a directory that an administrator controls, so no other user can take its name or pose as
//! the gateway. An abstract address, or a name in `/dev/shm`, would belong to the first process that binds it.

use lockstep_admin_api::client::connect_within;
use lockstep_config::{GatewayConfig, GatewayName};
use rustix::fs::{Mode, OFlags};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// `RuntimeDirectory=` of the systemd unit, under which the configuration is read-only.
const RUNTIME_DIRECTORY: &str = "/run/lockstep-gateway";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// For each [name](GatewayConfig::names_of) of a gateway, two paths in the order of preference.
#[derive(Debug)]
pub(super) struct SocketFile(Vec<[PathBuf; 2]>);

impl SocketFile {
    pub fn of(config: &Path) -> Self {
        let paths = |name: &GatewayName| {
            let id = name.metrics_file().with_extension("sock");
            [name.socket_file(), Path::new(RUNTIME_DIRECTORY).join(id.file_name().unwrap_or_default())]
        };
        Self(GatewayConfig::names_of(config).iter().map(paths).collect())
    }

    /// Whether the configuration's path has symbolic links.
    pub fn has_links(&self) -> bool {
        self.0.len() > 1
    }

    /// Binds the first path that works, and replaces an earlier socket there. The later names become symbolic links to
    /// it.
    pub fn bind(&self) -> io::Result<UnixListener> {
        let (listener, bound) = first_of(self.0.as_flattened(), |path| {
            let _ = std::fs::remove_file(path);
            UnixListener::bind(path)
        })?;
        for paths in self.0.iter().skip_while(|paths| !paths.contains(bound)).skip(1) {
            // Without it, only commands that spell the path differently fail.
            let _ = first_of(paths, |path| {
                let _ = std::fs::remove_file(path);
                std::os::unix::fs::symlink(bound, path)
            });
        }
        Ok(listener)
    }

    pub fn connect(&self) -> io::Result<UnixStream> {
        first_of(self.0.as_flattened(), |path| connect_within(path, CONNECT_TIMEOUT)).map(|(stream, _)| stream)
    }

    pub fn remove(&self) {
        for path in self.0.as_flattened() {
            let _ = with_short_path(path, |path| std::fs::remove_file(path));
        }
    }
}

/// The first success of `action`, with its path. The error names all paths, and is a denial if one of them was.
fn first_of<T>(paths: &[PathBuf], action: impl Fn(&Path) -> io::Result<T>) -> io::Result<(T, &PathBuf)> {
    let mut kind = ErrorKind::Other;
    let mut errors = Vec::new();
    for path in paths {
        let error = match with_short_path(path, &action) {
            Ok(value) => return Ok((value, path)),
            Err(error) => error,
        };
        if error.kind() == ErrorKind::PermissionDenied {
            kind = error.kind();
        }
        errors.push(format!("{path:?}: {error}"));
    }
    Err(io::Error::new(kind, errors.join("; ")))
}

/// A socket's address has at most 107 bytes, so `action` gets a path through a descriptor of the directory.
fn with_short_path<T>(path: &Path, action: impl Fn(&Path) -> io::Result<T>) -> io::Result<T> {
    let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(ErrorKind::NotFound.into());
    };
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let directory = rustix::fs::open(directory, flags, Mode::empty())?;
    // In any other directory, whoever can take the name can also replace the configuration.
    if Mode::from_raw_mode(rustix::fs::fstat(&directory)?.st_mode).contains(Mode::SVTX) {
        return Err(io::Error::other(
            "its directory has the sticky bit, so other users could take the name; move the configuration",
        ));
    }
    action(&Path::new(&format!("/proc/self/fd/{}", directory.as_raw_fd())).join(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_shared_directory_is_skipped_and_a_long_path_works() {
        let shared = tempfile::tempdir().unwrap();
        std::fs::set_permissions(&shared, PermissionsExt::from_mode(0o1777)).unwrap();
        let own = shared.path().join("x".repeat(200));
        std::fs::create_dir(&own).unwrap();
        let paths = [shared.path(), &own].map(|it| it.join("gateway.toml.sock"));
        let _impostor = UnixListener::bind(&paths[0]).unwrap();
        let connect = || first_of(&paths, |path| UnixStream::connect(path));
        let error = connect().unwrap_err().to_string();
        assert!(error.contains("sticky bit"), "{error}");

        let (gateway, _) = first_of(&paths, |path| UnixListener::bind(path)).unwrap();
        gateway.set_nonblocking(true).unwrap();
        let _command = connect().unwrap();
        gateway.accept().unwrap();
    }

    #[test]
    fn the_systemd_unit_creates_the_runtime_directory() {
        let unit = include_str!("../../../../tools/dist/systemd/lockstep-gateway.service");
        let line = RUNTIME_DIRECTORY.replace("/run/", "RuntimeDirectory=");
        assert!(unit.lines().any(|it| it == line));
    }
}
