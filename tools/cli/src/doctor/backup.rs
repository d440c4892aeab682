//! Checks that the node has a continuous backup, and that it would survive the loss of the data disk.

use super::finding::Finding;
use lockstep_config::{Config, default_archive_directory};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const BACKUP: &str = "backup";

pub fn check(config: &Config) -> Finding {
    if !config.archive.continuous {
        return Finding::warn(
            BACKUP,
            "no continuous backup on this node: the venue cannot be restored from its archive alone",
            "unless another node has one, set `archive.continuous = true` and `archive.directory` on another disk, and restart the node",
        );
    }
    let archive = config.archive.directory.clone().unwrap_or_else(|| default_archive_directory(config));
    let found = format!("continuous backup in {}", archive.display());
    match device(&archive).zip(device(&config.data.directory)) {
        None => Finding::unknown(BACKUP, format!("{found}, whose file system cannot be determined")),
        Some((backup, data)) if backup == data => Finding::warn(
            BACKUP,
            format!("{found}, on the file system of the data directory: a failed disk loses both"),
            "move the archive to another disk or a network file system, and set `archive.directory`",
        ),
        Some(_) => Finding::pass(BACKUP, format!("{found}; `lockstep admin status` shows its lag")),
    }
}

/// The file system of a directory. One that does not exist yet is created on that of its nearest ancestor.
fn device(directory: &Path) -> Option<u64> {
    let directory = std::path::absolute(directory).ok()?;
    directory.ancestors().find_map(|path| path.metadata().ok()).map(|found| found.dev())
}

#[cfg(test)]
mod tests {
    use super::super::finding::Status;
    use super::*;

    /// Regression: the continuous preset has an archive but no backup, and no command said so.
    #[test]
    fn warns_without_a_backup_on_another_file_system() {
        let directory = tempfile::tempdir().unwrap();
        let mut config = Config::parse(include_str!("../../../../docs/reference/venue-continuous.toml")).unwrap();
        config.data.directory = directory.path().join("data");
        let warning = |config: &Config| Some(check(config)).filter(|it| it.status == Status::Warn).unwrap().message;
        assert!(warning(&config).starts_with("no continuous backup"));
        (config.archive.continuous, config.archive.directory) = (true, Some(directory.path().join("archive")));
        assert!(warning(&config).contains("loses both"));
        config.archive.directory = Some("/proc/archive".into());
        assert_eq!(check(&config).status, Status::Pass);
    }
}
