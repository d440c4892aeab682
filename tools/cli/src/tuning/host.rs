//! Reads `/proc` and `/sys` below a root directory, so that tests can use a fake host.

use lockstep_runtime::process::affinity::parse_cores;
use std::path::PathBuf;

#[derive(Debug)]
pub struct Host {
    root: PathBuf,
}

impl Host {
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// The contents of a file, trimmed.
    pub fn text(&self, path: &str) -> Option<String> {
        let text = std::fs::read_to_string(self.path(path)).ok()?;
        Some(text.trim().to_owned())
    }

    pub fn number(&self, path: &str) -> Option<u64> {
        self.text(path)?.parse().ok()
    }

    /// Names in a directory, sorted.
    pub fn names(&self, path: &str) -> Vec<String> {
        let Ok(entries) = std::fs::read_dir(self.path(path)) else {
            return Vec::new();
        };
        let mut names: Vec<String> = entries.filter_map(|e| e.ok()?.file_name().into_string().ok()).collect();
        names.sort();
        names
    }

    pub fn exists(&self, path: &str) -> bool {
        self.path(path).exists()
    }

    /// Whether the file's mode forbids all writes.
    pub fn is_read_only(&self, path: &str) -> bool {
        let metadata = self.path(path).metadata();
        metadata.is_ok_and(|it| it.permissions().readonly())
    }

    /// The cores in a file with the kernel's list format (`0-3,8`).
    pub fn cores(&self, path: &str) -> Option<Vec<u32>> {
        parse_cores(&self.text(path)?)
    }

    /// This process's soft limit with this name in `/proc/self/limits`; `u64::MAX` = unlimited.
    pub fn limit(&self, name: &str) -> Option<u64> {
        self.limit_in_column(name, 0)
    }

    /// The hard limit, up to which the process may raise its soft limit.
    pub fn hard_limit(&self, name: &str) -> Option<u64> {
        self.limit_in_column(name, 1)
    }

    fn limit_in_column(&self, name: &str, column: usize) -> Option<u64> {
        let limits = self.text("/proc/self/limits")?;
        let rest = limits.lines().find_map(|l| l.strip_prefix(name))?;
        match rest.split_whitespace().nth(column)? {
            "unlimited" => Some(u64::MAX),
            number => number.parse().ok(),
        }
    }

    /// The value of a line `name: value kB` in `/proc/meminfo`, in bytes.
    pub fn memory_bytes(&self, name: &str) -> Option<u64> {
        let text = self.text("/proc/meminfo")?;
        let line = text.lines().find_map(|l| l.strip_prefix(name)?.strip_prefix(':'))?;
        let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
        kib.checked_mul(1024)
    }

    /// The command names of all running processes and kernel threads.
    pub fn processes(&self) -> Vec<String> {
        let pids = self.names("/proc").into_iter();
        pids.filter(|n| n.bytes().all(|b| b.is_ascii_digit()))
            .filter_map(|pid| self.text(&format!("/proc/{pid}/comm")))
            .collect()
    }

    /// Whether [`Self::processes`] lists those of the whole host. A container or `hidepid` hides the kernel's threads
    /// along with the other processes.
    pub fn shows_all_processes(&self) -> bool {
        self.text("/proc/2/comm").is_some_and(|name| name == "kthreadd")
    }
}

/// The value in brackets in files like `always [madvise] never`.
pub fn chosen(text: &str) -> Option<&str> {
    text.split_once('[')?.1.split_once(']').map(|(c, _)| c)
}

/// A fake host for tests.
#[cfg(test)]
pub fn fake(files: &[(&str, &str)]) -> (tempfile::TempDir, Host) {
    let directory = tempfile::tempdir().unwrap();
    for (path, text) in files {
        let path = &directory.path().join(path.trim_start_matches('/'));
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    let host = Host::new(directory.path());
    (directory, host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_and_memory() {
        let (_directory, host) = fake(&[
            (
                "/proc/self/limits",
                "Limit Soft Hard Units\nMax locked memory  8388608  8388608 bytes\nMax open files  unlimited unlimited files\n",
            ),
            ("/proc/meminfo", "MemTotal: 100 kB\nMemFree:   7 kB\n"),
        ]);
        assert_eq!(host.limit("Max locked memory"), Some(8 << 20));
        assert_eq!(host.limit("Max open files"), Some(u64::MAX));
        assert_eq!(host.hard_limit("Max locked memory"), Some(8 << 20));
        assert_eq!(host.limit("Max nothing"), None);
        assert_eq!(host.memory_bytes("MemFree"), Some(7 * 1024));
        assert_eq!(chosen("always [madvise] never"), Some("madvise"));
    }
}
