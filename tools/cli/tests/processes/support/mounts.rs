//! Runs the binary in a mount namespace, for example with a small disk.

use crate::support::fixture::Fixture;
use crate::support::process::{binary, write_script};
use crate::venue::VenueDir;
use lockstep_venue_runner::child::{Running, WithDeadline};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Size of the ext4 image.
const DISK_MIB: u32 = 64;

/// A process that holds a mount namespace with the small disk. It is killed on drop.
pub struct SmallDisk {
    holder: Running,
    /// Runs the binary in the namespace.
    pub wrapper: PathBuf,
}

impl SmallDisk {
    /// Mounts the disk at `point`, with a file of `ballast_mib` in it. If this machine does not permit it, prints the
    /// reason and returns `None`.
    pub fn mount(directory: &Path, point: &Path, ballast_mib: u32) -> Option<Self> {
        let image = directory.join("disk.image");
        let script = format!(
            "truncate -s {DISK_MIB}M {image:?} && mkfs.ext4 -q -F -O ^has_journal {image:?} && \
             mount -o loop {image:?} {point:?} && fallocate -l {ballast_mib}M {point:?}/ballast && \
             echo mounted && exec cat"
        );
        Self::mount_with(directory, point, &script, Stdio::piped())
    }

    /// Like [`Self::mount`], with a `script` that prints `mounted` and then keeps running.
    pub fn mount_with(directory: &Path, point: &Path, script: &str, stdin: Stdio) -> Option<Self> {
        std::fs::create_dir_all(point).expect("mount point");
        let holder = Running::spawn(
            Command::new("unshare")
                .args(["--mount", "--propagation", "private", "--", "/bin/sh", "-c", script])
                .stdin(stdin)
                .stdout(Stdio::piped())
                .stderr(Stdio::piped()),
        );
        let Ok(mut holder) = holder else {
            println!("SKIP: no unshare to mount a small disk with");
            return None;
        };
        if let Err(error) = holder.wait_for_line("mounted") {
            assert_ne!(error.kind(), std::io::ErrorKind::TimedOut, "{error}");
            let why = holder.finish().expect("it has ended").stderr;
            let why = String::from_utf8_lossy(&why);
            println!("SKIP: a small disk cannot be mounted here: {}", why.trim());
            return None;
        }
        let wrapper = directory.join("on-small-disk.sh");
        let disk = Self { holder, wrapper };
        let enter = format!("nsenter --mount=/proc/{}/ns/mnt --", disk.holder.id());
        write_script(&disk.wrapper, &format!("exec {enter} {:?} \"$@\"", binary()));
        Some(disk)
    }

    /// The path under which this process sees `path` of the namespace.
    pub fn outside(&self, path: &Path) -> PathBuf {
        format!("/proc/{}/root{}", self.holder.id(), path.display()).into()
    }

    /// Runs a shell command in the namespace. It may fail.
    pub fn shell(&self, line: &str) {
        Command::new("nsenter")
            .arg(format!("--mount=/proc/{}/ns/mnt", self.holder.id()))
            .args(["--", "/bin/sh", "-c", line])
            .output_in_time()
            .expect("nsenter");
    }

    /// Runs `lockstep admin ARGUMENTS` in the namespace. It must succeed.
    pub fn admin(&self, directory: &VenueDir, arguments: &[&str]) -> String {
        let output = Command::new(&self.wrapper)
            .args(["admin", "--config"])
            .arg(directory.config())
            .args(arguments)
            .output_in_time()
            .expect("lockstep admin");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments:?}: {error}");
        String::from_utf8(output.stdout).expect("UTF-8")
    }

    /// Copies the journal to a directory that can be read from outside the namespace.
    pub fn journal_copy(&self, directory: &VenueDir) -> PathBuf {
        let copy = directory.path.join("journal-copy");
        let output = Command::new("nsenter")
            .arg(format!("--mount=/proc/{}/ns/mnt", self.holder.id()))
            .args(["--", "cp", "-r"])
            .args([directory.journal(), copy.clone()])
            .output_in_time();
        assert!(output.expect("nsenter").status.success());
        copy
    }

    pub fn run(&self, command: &str, argument: &Path) {
        let output = Command::new("nsenter")
            .arg(format!("--mount=/proc/{}/ns/mnt", self.holder.id()))
            .args(["--", command])
            .arg(argument)
            .output_in_time();
        assert!(output.expect("nsenter").status.success(), "{command} {}", argument.display());
    }
}

/// Runs `script` in a new mount namespace, and then the binary in it.
fn in_namespace(fixture: &Fixture, script: &str) -> PathBuf {
    let wrapper = fixture.directory.path.join("in-namespace.sh");
    let text = format!(
        "exec unshare --mount --propagation private -- /bin/sh -c '{script} && exec \"$0\" \"$@\"' \
         {binary:?} \"$@\"",
        binary = binary()
    );
    write_script(&wrapper, &text);
    wrapper
}

/// Creates a wrapper script that runs the binary in such a namespace. Returns `None` if this host
/// does not allow namespaces.
pub fn namespace(fixture: &Fixture, script: &str) -> Option<PathBuf> {
    let can = Command::new("unshare")
        .args(["--mount", "--propagation", "private"])
        .args(["--", "/bin/sh", "-c", script])
        .output_in_time();
    can.is_ok_and(|output| output.status.success()).then(|| in_namespace(fixture, script))
}
