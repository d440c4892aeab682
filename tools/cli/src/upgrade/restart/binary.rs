//! An open binary. It is executed through its descriptor, so the file that runs is the file that was checked, whatever
//! happens to its path.

use lockstep_runtime::notation::escaped;
use lockstep_runtime::process::binary_hash::sha256_of;
use rustix::process::{Pid, Signal, geteuid, kill_process_group};
use std::ffi::{CStr, OsStr};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// The binary is its own standard input. Unlike another inherited descriptor, that one is replaced by the next restart.
const STANDARD_INPUT: &str = "/proc/self/fd/0";
/// The name that the kernel derives from it.
pub const PROCESS_NAME: &CStr = c"0";
/// The limit for `--version` and for `--check-config`.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
const CHECK_POLL: Duration = Duration::from_millis(5);
/// How much of a child's output is kept.
const OUTPUT_BYTES_MAX: usize = 1 << 14;
/// How much of a child's output an error quotes.
const QUOTED_CHARACTERS_MAX: usize = 1024;
/// The kernel's limit of nested symbolic links (path_resolution(7)).
const LINKS_MAX: u32 = 40;

#[derive(Debug)]
pub struct Binary {
    file: File,
    path: PathBuf,
}

impl Binary {
    /// The binary of this process, even if its file was replaced or removed.
    pub fn running() -> io::Result<Self> {
        Ok(Self { file: File::open("/proc/self/exe")?, path: std::env::args_os().next().unwrap_or_default().into() })
    }

    /// The binary of a node's process, which must belong to this user.
    pub fn of_node(process: u64) -> Result<Self, String> {
        let read = |name: &str| fs::read(format!("/proc/{process}/{name}")).unwrap_or_default();
        let command_line = read("cmdline");
        let mut words = command_line.split(|byte| *byte == 0).map(OsStr::from_bytes);
        let path = PathBuf::from(words.next().unwrap_or_default());
        // In another PID namespace, the id is that of another process.
        if !words.any(|word| word == "serve" || word == "join") {
            return Err(format!("the node's process {process} is not visible: run this in its PID namespace"));
        }
        let owner = fs::metadata(format!("/proc/{process}")).map(|found| found.uid());
        if owner.is_ok_and(|owner| ![0, geteuid().as_raw()].contains(&owner)) {
            return Err("the node runs as another user: run this as the node's user".to_owned());
        }
        match File::open(format!("/proc/{process}/exe")) {
            Ok(file) => Ok(Self { file, path }),
            // The kernel hides the binary of a process with file capabilities.
            Err(error) => {
                Self::open(&path, false).map_err(|why| format!("cannot open the node's binary ({error}): {why}"))
            }
        }
    }

    /// Opens a binary that no user can replace but root and, unless `is_privileged`, the user of this process.
    pub fn open(path: &Path, is_privileged: bool) -> Result<Self, String> {
        if !path.is_absolute() {
            return Err(format!("{} is not an absolute path", shown(path)));
        }
        let user = if is_privileged { 0 } else { geteuid().as_raw() };
        check_path(path, user, &mut LINKS_MAX.clone())?;
        let failed = |error: io::Error| format!("{}: {error}", shown(path));
        if !fs::metadata(path).map_err(failed)?.is_file() {
            return Err(format!("{} is not a regular file", shown(path)));
        }
        Ok(Self { file: File::open(path).map_err(failed)?, path: path.to_owned() })
    }

    /// Its SHA-256 in hexadecimal, which must be `expected` if that is given.
    pub fn verify(&self, expected: Option<&str>) -> Result<String, String> {
        let hash = sha256_of(&self.file).map_err(|error| format!("{}: {error}", shown(&self.path)))?;
        let found = hex::encode(hash);
        match expected.filter(|expected| !expected.eq_ignore_ascii_case(&found)) {
            Some(expected) => Err(format!("{} has the SHA-256 {found}, not {}", shown(&self.path), escaped(expected))),
            None => Ok(found),
        }
    }

    pub fn command(&self) -> io::Result<Command> {
        let mut command = Command::new(STANDARD_INPUT);
        command.arg0(&self.path).stdin(self.file.try_clone()?);
        Ok(command)
    }

    /// Checks that this is Lockstep. Returns its version.
    pub fn version(&self) -> Result<String, String> {
        let name = shown(&self.path);
        let (status, version) = self.run(&["--version".as_ref()], Capture::Stdout)?;
        if !status.success() {
            return Err(format!("{name} is damaged or not a Lockstep binary: its --version failed ({status})"));
        }
        if !version.starts_with("lockstep ") {
            return Err(format!("{name} is not a Lockstep binary: its --version prints \"{version}\""));
        }
        Ok(version)
    }

    /// Checks that this is Lockstep, and that it accepts the configuration. Returns its version.
    pub fn check(&self, config: &Path) -> Result<String, String> {
        let name = shown(&self.path);
        let version = self.version()?;
        let [serve, check, flag] = ["serve", "--check-config", "--config"].map(OsStr::new);
        match self.run(&[serve, check, flag, config.as_os_str()], Capture::Stderr)? {
            (status, _) if status.success() => Ok(version),
            (status, why) if why.is_empty() => Err(format!("{name}: its --check-config failed ({status})")),
            (_, why) => Err(format!("{name} refuses the configuration: {why}")),
        }
    }

    /// Checks that the binary loads the snapshot after batch `index`, in a directory with a journal's identity.
    pub fn load_snapshot(&self, directory: &Path, index: u64, timeout: Duration) -> Result<(), String> {
        let snapshot = format!("--snapshot={index}");
        let [command, show, snapshot] = ["snapshot", "show", &snapshot].map(OsStr::new);
        self.run_tool(&[command, show, directory.as_os_str(), snapshot], timeout).map(drop)
    }

    /// Runs a command that must succeed. Returns its standard output and standard error, as they came.
    pub fn run_tool(&self, arguments: &[&OsStr], timeout: Duration) -> Result<String, String> {
        let (status, text) = self.execute(arguments, Capture::Both, timeout)?;
        if status.success() {
            return Ok(text);
        }
        let command = Vec::from_iter(arguments.iter().take(2).map(|word| word.to_string_lossy())).join(" ");
        let why = quoted(text.lines().rfind(|line| !line.starts_with('{')).unwrap_or_default());
        Err(format!("`{} {command}` has failed ({status}): {why}", shown(&self.path)))
    }

    /// Runs the binary. Returns its exit status, and the start of the captured output on one line.
    fn run(&self, arguments: &[&OsStr], capture: Capture) -> Result<(ExitStatus, String), String> {
        let (status, text) = self.execute(arguments, capture, CHECK_TIMEOUT)?;
        Ok((status, quoted(&text)))
    }

    fn execute(
        &self,
        arguments: &[&OsStr],
        capture: Capture,
        timeout: Duration,
    ) -> Result<(ExitStatus, String), String> {
        let cannot_run = |error: io::Error| format!("cannot execute {}: {error}", shown(&self.path));
        let mut command = self.command().map_err(cannot_run)?;
        command.args(arguments).env_remove("NOTIFY_SOCKET");
        output(command, capture, timeout).map_err(cannot_run)
    }
}

/// Which output streams of a child process are kept.
#[derive(Clone, Copy)]
enum Capture {
    Stdout,
    Stderr,
    Both,
}

fn quoted(text: &str) -> String {
    escaped(&String::from_iter(text.trim().chars().take(QUOTED_CHARACTERS_MAX)).replace('\n', " ")).into_owned()
}

pub fn shown(path: &Path) -> String {
    escaped(&path.to_string_lossy()).into_owned()
}

/// Checks that only root and `user` can change what `path` resolves to. The check goes from the root down, so nothing
/// that it has passed can change afterwards. An access control list that grants write access shows in the bits of the
/// group.
fn check_path(path: &Path, user: u32, links_left: &mut u32) -> Result<(), String> {
    const WRITABLE_BY_OTHERS: u32 = 0o022;
    const STICKY: u32 = 0o1000;
    // After a trailing slash, even lstat(2) follows a link.
    let path = PathBuf::from_iter(path.components());
    let mut is_in_shared_directory = false;
    for step in Vec::from_iter(path.ancestors()).into_iter().rev() {
        let name = shown(step);
        let failed = |error: io::Error| format!("{name}: {error}");
        let found = fs::symlink_metadata(step).map_err(failed)?;
        let untrusted = |why: &str| {
            let owners = match user {
                0 => "root".to_owned(),
                _ => format!("root or user {user}"),
            };
            format!(
                "another user could replace the binary, because {name} {why}: install it where only {owners} can write"
            )
        };
        if ![0, user].contains(&found.uid()) {
            return Err(untrusted(&format!("belongs to user {}", found.uid())));
        }
        // In a directory such as /tmp, any user can give a name to a file or link of root, but not to a directory.
        if is_in_shared_directory && !found.is_dir() {
            return Err(untrusted("is in a directory that others can write to"));
        }
        if found.is_symlink() {
            *links_left =
                links_left.checked_sub(1).ok_or_else(|| format!("{name}: too many levels of symbolic links"))?;
            let target = step.with_file_name(fs::read_link(step).map_err(failed)?);
            check_path(&target, user, links_left)?;
        }
        let found = fs::metadata(step).map_err(failed)?;
        is_in_shared_directory = found.mode() & WRITABLE_BY_OTHERS != 0;
        if is_in_shared_directory && !(found.is_dir() && found.mode() & STICKY != 0) {
            return Err(untrusted("is writable by its group or by others"));
        }
    }
    Ok(())
}

/// Runs a command. Returns its exit status, and the start of the captured output.
fn output(mut command: Command, capture: Capture, timeout: Duration) -> io::Result<(ExitStatus, String)> {
    let (mut reader, writer) = UnixStream::pair()?;
    reader.set_nonblocking(true)?;
    let captured = || writer.try_clone().map(OwnedFd::from);
    match capture {
        Capture::Stdout => command.stdout(captured()?).stderr(Stdio::null()),
        Capture::Stderr => command.stdout(Stdio::null()).stderr(captured()?),
        Capture::Both => command.stdout(captured()?).stderr(captured()?),
    };
    let mut child = command.process_group(0).spawn()?;
    let until = Instant::now() + timeout;
    let mut bytes = Vec::new();
    let mut buffer = [0; 1 << 14];
    loop {
        let status = child.try_wait()?;
        let length = reader.read(&mut buffer).unwrap_or(0);
        bytes.extend_from_slice(&buffer[..length]);
        bytes.truncate(OUTPUT_BYTES_MAX);
        if let Some(status) = status {
            return Ok((status, String::from_utf8_lossy(&bytes).into_owned()));
        }
        if Instant::now() >= until {
            kill_process_group(Pid::from_child(&child), Signal::KILL)?;
            child.wait()?;
            let what = format!("it did not exit within {timeout:?}");
            return Err(io::Error::new(io::ErrorKind::TimedOut, what));
        }
        std::thread::sleep(CHECK_POLL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{PermissionsExt, symlink};

    #[test]
    fn a_path_that_another_user_can_change_is_refused() {
        let temporary = tempfile::tempdir().unwrap();
        let at = |name: &str| temporary.path().join(name);
        let chmod = |name, mode| fs::set_permissions(at(name), fs::Permissions::from_mode(mode));
        chmod("", 0o755).unwrap();
        for (directory, mode) in [("own", 0o755), ("group", 0o775), ("tmp", 0o1777), ("tmp/own", 0o755)] {
            fs::create_dir(at(directory)).unwrap();
            chmod(directory, mode).unwrap();
            let file = at(directory).join("bin");
            fs::write(&file, "").unwrap();
            fs::set_permissions(file, fs::Permissions::from_mode(0o755)).unwrap();
        }
        fs::write(at("own/open"), "").unwrap();
        chmod("own/open", 0o757).unwrap();
        for (link, target) in [
            ("own/good", "bin"),
            ("group/link", "../own/bin"),
            ("own/through", "../group/link"),
            ("own/to-tmp", "../tmp"),
            ("own/loop", "loop"),
        ] {
            symlink(target, at(link)).unwrap();
        }
        for good in ["own/bin", "own/good", "tmp/own/bin"] {
            Binary::open(&at(good), false).unwrap();
        }
        for (bad, why) in [
            ("own/open", "open is writable"),
            ("group/bin", "group is writable"),
            ("own/through", "group is writable"),
            ("tmp/bin", "others can write to"),
            ("own/to-tmp/bin", "others can write to"),
            ("own/loop", "too many levels"),
            ("own", "not a regular file"),
        ] {
            let error = Binary::open(&at(bad), false).unwrap_err();
            assert!(error.contains(why), "{bad}: {error}");
        }
        // With root, the file gets another owner. Without, this user's files are not root's.
        let _ = std::os::unix::fs::chown(at("own/bin"), Some(65_534), None);
        let error = Binary::open(&at("own/bin"), true).unwrap_err();
        assert!(error.contains("belongs to user"), "{error}");
    }

    #[test]
    fn a_check_that_hangs_is_killed() {
        let mut command = Command::new("sleep");
        command.arg("3600");
        let error = output(command, Capture::Stdout, Duration::from_millis(1)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
