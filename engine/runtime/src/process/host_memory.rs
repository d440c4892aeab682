//! How much memory this process may use before the kernel kills it.

use std::path::Path;

/// The host's memory in bytes, or the limit of the process's cgroup if that is lower. `None` without `/proc`.
#[expect(clippy::disallowed_methods, reason = "only the real process runs this")]
pub fn limit_bytes() -> Option<u64> {
    limit_in(|path| std::fs::read_to_string(path).ok())
}

fn limit_in(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let meminfo = read(Path::new("/proc/meminfo"))?;
    let total = meminfo.lines().find_map(|l| l.strip_prefix("MemTotal:"))?;
    let mut limit = total.split_whitespace().next()?.parse::<u64>().ok()? << 10;
    let cgroups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    for line in cgroups.lines() {
        // `hierarchy:controllers:path`. Version 2 names no controllers.
        let (root, file, path) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", path] => ("/sys/fs/cgroup", "memory.max", path),
            [_, "memory", path] => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", path),
            _ => continue,
        };
        // The limits of all ancestors apply. An unlimited one reads `max`.
        for cgroup in Path::new(path.trim_start_matches('/')).ancestors() {
            let text = read(&Path::new(root).join(cgroup).join(file));
            let bytes = text.and_then(|text| text.trim().parse().ok());
            limit = limit.min(bytes.unwrap_or(u64::MAX));
        }
    }
    Some(limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_host_and_cgroups_applies() {
        let limit = |cgroup: &str| {
            let files = [
                ("/proc/meminfo", "MemTotal:    8 kB\nMemFree: 1 kB\n"),
                ("/proc/self/cgroup", cgroup),
                ("/sys/fs/cgroup/venue/node/memory.max", "max\n"),
                ("/sys/fs/cgroup/venue/memory.max", "5000\n"),
                ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "3000\n"),
            ];
            limit_in(|path| {
                let file = files.iter().find(|(name, _)| Path::new(name) == path)?;
                Some(file.1.to_owned())
            })
        };
        assert_eq!(limit("0::/other\n"), Some(8_192));
        assert_eq!(limit("0::/venue/node\n"), Some(5_000));
        assert_eq!(limit("4:cpu:/a\n3:memory:/docker/1f\n"), Some(3_000));
    }
}
