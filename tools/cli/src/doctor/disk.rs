//! Checks the journal's disk: file system, mount options, write cache, scheduler, free space.

use super::Plan;
use super::finding::Finding;
use super::host::Host;
use lockstep_control::disk_space::Levels;
use lockstep_journal::storage::{DiskSpaceProbe, Volatility};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// File systems that overwrite the blocks of a zero-filled file in place under `O_DIRECT |
/// O_DSYNC`.
const IN_PLACE: &[&str] = &["ext4", "xfs"];

pub fn check(host: &Host, plan: &Plan, findings: &mut Vec<Finding>) {
    let directory = existing(&plan.data);
    findings.push(volatility(&directory));
    findings.push(match DiskSpaceProbe::open(&directory).and_then(|gauge| gauge.read()) {
        Ok(usage) => space(usage.free, &plan.levels),
        Err(error) => Finding::unknown(SPACE, error.to_string()),
    });
    let mount = mount_of(host, &directory);
    findings.push(file_system(mount.as_ref()));
    findings.push(mount_options(mount.as_ref()));
    let block = block_device(host, &directory);
    findings.push(write_cache(host, block.as_deref()));
    findings.push(scheduler(host, block.as_deref()));
}

/// The directory, or its nearest existing ancestor.
pub(super) fn existing(directory: &Path) -> PathBuf {
    let directory = std::path::absolute(directory).unwrap_or_else(|_| directory.to_path_buf());
    let mut above = directory.ancestors();
    let found = above.find(|p| p.is_dir()).unwrap_or(Path::new("/"));
    found.canonicalize().unwrap_or_else(|_| found.to_path_buf())
}

fn volatility(directory: &Path) -> Finding {
    const NAME: &str = "storage";
    match Volatility::of(directory) {
        Ok(Volatility::Durable) => Finding::pass(NAME, directory.display().to_string()),
        Ok(Volatility::Volatile(kind)) => Finding::fail(
            NAME,
            format!("{} is on {kind}, which does not survive a reboot", directory.display()),
            "put `data.directory` on a disk",
        ),
        Err(error) => Finding::unknown(NAME, format!("{}: {error}", directory.display())),
    }
}

const SPACE: &str = "disk space";

fn space(free: u64, levels: &Levels) -> Finding {
    let message = format!("{} MiB free", free >> 20);
    let remedy = "free space or use a larger disk; `[archive]` moves old segments off it (docs/how-to/disk-space.md)";
    if free < levels.cancel_only {
        let message = format!("{message}: below the cancel-only threshold, so new orders are rejected");
        Finding::fail(SPACE, message, remedy)
    } else if free < levels.warn {
        Finding::warn(SPACE, format!("{message}: below the warning threshold"), remedy)
    } else {
        Finding::pass(SPACE, message)
    }
}

/// Mount point, file system and options of a mount.
#[derive(Debug, PartialEq, Eq)]
struct Mount {
    point: String,
    kind: String,
    options: String,
}

/// The mount that contains a directory: the longest matching mount point, and the last one if
/// several are stacked.
fn mount_of(host: &Host, directory: &Path) -> Option<Mount> {
    let text = host.text("/proc/self/mountinfo")?;
    let mounts = text.lines().filter_map(|line| {
        let (fields, rest) = line.split_once(" - ")?;
        let mut fields = fields.split(' ');
        let point = fields.nth(4)?;
        let options = fields.next()?;
        let mut rest = rest.split(' ');
        let kind = rest.next()?;
        let own = rest.nth(1).unwrap_or("");
        directory.starts_with(point).then(|| Mount {
            point: point.to_owned(),
            kind: kind.to_owned(),
            options: format!("{options},{own}"),
        })
    });
    mounts.max_by_key(|m| m.point.len())
}

fn file_system(mount: Option<&Mount>) -> Finding {
    const NAME: &str = "file system";
    match mount {
        None => Finding::unknown(NAME, "cannot read /proc/self/mountinfo"),
        Some(m) if IN_PLACE.contains(&m.kind.as_str()) => Finding::pass(NAME, format!("{} on {}", m.kind, m.point)),
        Some(m) => Finding::warn(
            NAME,
            format!("{} on {}: direct I/O may be buffered or copy-on-write", m.kind, m.point),
            "put `data.directory` on a dedicated xfs or ext4 file system",
        ),
    }
}

fn mount_options(mount: Option<&Mount>) -> Finding {
    const NAME: &str = "mount options";
    let Some(mount) = mount else {
        return Finding::unknown(NAME, "cannot read /proc/self/mountinfo");
    };
    let has = |option: &str| mount.options.split(',').any(|o| o == option);
    if has("nobarrier") || has("barrier=0") {
        return Finding::fail(
            NAME,
            "nobarrier: a synchronous write may complete while it is only in the disk's volatile cache",
            format!("mount -o remount,barrier {}", mount.point),
        );
    }
    if has("ro") {
        let remedy = format!("mount -o remount,rw {}", mount.point);
        return Finding::fail(NAME, "read-only", remedy);
    }
    if has("discard") {
        return Finding::warn(
            NAME,
            "discard: deleting old segments interleaves TRIM commands with journal writes",
            format!("mount -o remount,nodiscard {} and run fstrim outside trading hours", mount.point),
        );
    }
    Finding::pass(NAME, mount.options.clone())
}

/// The block device of the directory's file system, as a name in `/sys/block`.
fn block_device(host: &Host, directory: &Path) -> Option<String> {
    let device = std::fs::metadata(directory).ok()?.dev();
    let major = libc::major(device);
    let minor = libc::minor(device);
    host.names("/sys/block").into_iter().find(|name| {
        let is = |path: String| host.text(&path) == Some(format!("{major}:{minor}"));
        is(format!("/sys/block/{name}/dev"))
            || host
                .names(&format!("/sys/block/{name}"))
                .iter()
                .any(|part| part.starts_with(name.as_str()) && is(format!("/sys/block/{name}/{part}/dev")))
    })
}

fn write_cache(host: &Host, block: Option<&str>) -> Finding {
    const NAME: &str = "disk write cache";
    let read = |file: &str| host.text(&format!("/sys/block/{}/queue/{file}", block?));
    match read("write_cache").as_deref() {
        Some("write through") => {
            Finding::pass(NAME, "write through: completed writes are durable (no cache, or a protected one)")
        }
        Some("write back") if read("fua").as_deref() == Some("1") => {
            Finding::pass(NAME, "write back with FUA: a synchronous write bypasses the cache")
        }
        Some("write back") => Finding::warn(
            NAME,
            "write back without FUA: each synchronous write flushes the whole cache",
            "use a disk with power-loss protection; never `echo write through` on one without it",
        ),
        _ => Finding::unknown(NAME, "not reported by the device"),
    }
}

fn scheduler(host: &Host, block: Option<&str>) -> Finding {
    const NAME: &str = "disk scheduler";
    let file = block.map(|b| format!("/sys/block/{b}/queue/scheduler"));
    let text = file.as_deref().and_then(|f| host.text(f));
    match (text.as_deref().and_then(super::host::chosen), file) {
        (Some("none"), _) => Finding::pass(NAME, "none"),
        (Some(name), Some(file)) => {
            Finding::warn(NAME, format!("{name}: a write may be delayed for reordering"), format!("echo none > {file}"))
        }
        _ => Finding::unknown(NAME, "not reported by the device"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Status;
    use super::super::host::fake;
    use super::*;

    const MOUNTS: &str = "27 1 254:0 / / rw,relatime - ext4 /dev/vda rw,discard\n\
        28 27 254:1 / /data rw,noatime - xfs /dev/vdb rw\n\
        29 27 0:9 / /database rw - btrfs /dev/vdc rw\n\
        30 27 254:2 / /risk rw - ext4 /dev/vdd rw,nobarrier\n";

    fn mount(directory: &str) -> Mount {
        let (_directory, host) = fake(&[("/proc/self/mountinfo", MOUNTS)]);
        mount_of(&host, Path::new(directory)).unwrap()
    }

    #[test]
    fn mount_matches_by_path_component() {
        assert_eq!(mount("/data/venue").point, "/data");
        assert_eq!(mount("/database/x").point, "/database");
        assert_eq!(mount("/elsewhere").point, "/");
    }

    #[test]
    fn file_systems_and_options() {
        for (directory, kind, options) in [
            ("/data", Status::Pass, Status::Pass),
            ("/database", Status::Warn, Status::Pass),
            ("/risk", Status::Pass, Status::Fail),
            ("/", Status::Pass, Status::Warn),
        ] {
            let mount = mount(directory);
            assert_eq!(file_system(Some(&mount)).status, kind, "{directory}");
            assert_eq!(mount_options(Some(&mount)).status, options, "{directory}");
        }
    }

    #[test]
    fn free_space_uses_venue_thresholds() {
        let levels = Levels { warn: 1_000, warn_days: 7, cancel_only: 100 };
        for (free, status) in [(99, Status::Fail), (999, Status::Warn), (1_000, Status::Pass)] {
            assert_eq!(space(free, &levels).status, status, "{free}");
        }
    }

    #[test]
    fn write_caches_and_schedulers() {
        for (cache, fua, scheduling, want_cache, want_scheduler) in [
            ("write through", "0", "[none] kyber", Status::Pass, Status::Pass),
            ("write back", "1", "none [bfq]", Status::Pass, Status::Warn),
            ("write back", "0", "[none]", Status::Warn, Status::Pass),
        ] {
            let (_directory, host) = fake(&[
                ("/sys/block/vda/queue/write_cache", cache),
                ("/sys/block/vda/queue/fua", fua),
                ("/sys/block/vda/queue/scheduler", scheduling),
            ]);
            assert_eq!(write_cache(&host, Some("vda")).status, want_cache);
            assert_eq!(scheduler(&host, Some("vda")).status, want_scheduler);
        }
    }

    #[test]
    fn missing_directory_resolves_to_ancestor() {
        let directory = tempfile::tempdir().unwrap();
        let deep = directory.path().join("not/there/yet");
        assert_eq!(existing(&deep), directory.path().canonicalize().unwrap());
    }
}
