//! `lockstep init --tuned`: puts this host's thread layout into a configuration, and keeps the rest of its text.

use super::node_file::NodeFile;
use super::{io_fatal, refused, rename, write_private};
use crate::tuning::host::Host;
use crate::tuning::nic::{Nic, client_interface};
use crate::tuning::text::{MARKER, Tuning};
use crate::tuning::topology::{CPU, Topology};
use lockstep_config::Config;
use lockstep_runtime::fatal::Fatal;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;
use toml_edit::{Document, Table};

#[derive(Debug)]
pub struct Tuned {
    /// The whole configuration.
    pub text: String,
    /// The reasons for the layout, and the steps that prepare the host.
    pub report: String,
}

/// Replaces the layout in the configuration `text`. `interface` becomes `network.interface`, where `doctor` finds it.
pub fn tune(host: &Host, text: &str, interface: Option<&str>) -> Result<Tuned, Fatal> {
    let mut file = NodeFile::parse(text).map_err(refused)?;
    if let Some(name) = interface {
        file.set("network", "interface", name);
    }
    let old = file.config()?;
    let topology =
        Topology::read(host).ok_or_else(|| refused(format_args!("cannot read {CPU}/online: mount sysfs")))?;
    let nic = client_interface(&old).and_then(|it| Nic::read(host, it.as_deref()));
    let nic = nic.map_err(|why| {
        refused(format_args!("{why}: name the clients' NIC with --interface NAME, on the node's own host"))
    })?;
    let tuning = Tuning::new(&topology, &nic, &old)
        .map_err(|why| refused(format_args!("{why}: use more cores, or omit --tuned")))?;
    let rest = without_layout(&file.to_string()).map_err(refused)?;
    let text = format!("{}\n\n{}", rest.trim_end(), tuning.toml());
    let new = NodeFile::parse(&text).map_err(refused)?.config()?;
    let threads = new.threads.clone();
    assert!(new == Config { threads, ..old }, "tuning changed more than the layout");
    let report = tuning.report();
    Ok(Tuned { text, report })
}

/// Tunes an existing file, and returns a summary. The change is atomic, and keeps the file's owner and mode, because
/// the node may run as another user.
pub fn tune_file(host: &Host, path: &Path, interface: Option<&str>) -> Result<String, Fatal> {
    let old = fs::read_to_string(path).map_err(io_fatal("read", path))?;
    let Tuned { text, report } = tune(host, &old, interface)?;
    let shown = path.display();
    if text == old {
        return Ok(format!("{shown} already has this layout\n\n{report}"));
    }
    // A symbolic link stays one.
    let target = fs::canonicalize(path).map_err(io_fatal("read", path))?;
    let preparing = target.with_extension("preparing");
    let file = write_private(&preparing, text.as_bytes())?;
    let copied = fs::metadata(&target).and_then(|old| {
        fchown(&file, Some(old.uid()), Some(old.gid()))?;
        file.set_permissions(old.permissions())?;
        file.sync_all()
    });
    if let Err(error) = copied {
        let _ = fs::remove_file(&preparing);
        return Err(io_fatal("keep the owner and mode of", path)(error));
    }
    rename(&preparing, &target)?;
    Ok(format!("replaced the thread layout in {shown}; it applies from the node's next start\n\n{report}"))
}

/// Removes the `[[thread]]` entries and the generated comment. This edits the text, because `toml_edit` would remove
/// all comments above an entry with it, including settings of the previous section that are commented out.
fn without_layout(text: &str) -> Result<String, toml_edit::TomlError> {
    let document = Document::parse(text)?;
    let entries: Vec<Range<usize>> = match document.get_key_value("thread") {
        None => Vec::new(),
        Some((key, item)) => match item.as_array_of_tables() {
            Some(tables) => tables.iter().filter_map(span_of).collect(),
            None => Vec::from_iter(key.span().zip(item.span()).map(|(a, b)| a.start..b.end)),
        },
    };
    let mut kept = String::new();
    let mut start = 0;
    let mut is_generated = false;
    let mut follows_removed = false;
    for line in text.split_inclusive('\n') {
        let end = start + line.len();
        is_generated = line.starts_with(MARKER) || is_generated && line.starts_with('#');
        let is_entry = entries.iter().any(|it| it.start < end && start < it.end);
        follows_removed = is_generated || is_entry || follows_removed && line.trim().is_empty();
        if !follows_removed {
            kept += line;
        }
        start = end;
    }
    Ok(kept)
}

/// From a table's header to the end of its last value.
fn span_of(table: &Table) -> Option<Range<usize>> {
    let ends = table.iter().filter_map(|(_, item)| Some(item.span()?.end));
    Some(table.span()?.start..ends.max()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tuning::fixtures;
    use lockstep_config::AgentName;
    use std::os::unix::fs::{PermissionsExt, symlink};

    const HEAD: &str = "# Ours.\n[data]\ndirectory = 'd' # here\n#log_buffer = 'b'\n\n";
    const TAIL: &str = "# Clients.\n[network]\nlisten = '127.0.0.1:1'\n";
    const ALL: &str = "'order_entry', 'sequencer', 'consensus', 'journal', 'engine', 'stream'";

    #[test]
    fn replaces_only_the_layout() {
        let epyc = fixtures::epyc();
        let tables = format!(
            "{HEAD}[[thread]] # old\nidle = 'park'\nagents = [\n{ALL}\n]\n\n[[thread]]\nidle = 'park'\nagents = ['snapshot']\n\n{TAIL}"
        );
        let inline = format!(
            "thread = [\n{{ idle = 'park', agents = [{ALL}] }},\n{{ idle = 'park', agents = ['snapshot'] }}]\n{HEAD}{TAIL}"
        );
        for old in [tables, inline] {
            let text = tune(&epyc.host, &old, None).unwrap().text;
            assert!(text.starts_with(&format!("{HEAD}{TAIL}\n{MARKER}")), "{text}");
            let config = Config::parse(&text).unwrap();
            assert_eq!(config.pinned_cores(), [4, 5]);
            assert_eq!(config.threads[2].agents, [AgentName::Snapshot]);
            // The file moves to another host, and has gained a section.
            let moved = text + "\n# Mine.\n[log]\nformat = 'json'\n";
            let text = tune(&fixtures::flat(2).host, &moved, None).unwrap().text;
            assert_eq!(Config::parse(&text).unwrap().pinned_cores(), [1]);
            assert_eq!(text.matches("isolcpus").count(), 1, "{text}");
            assert!(text.contains("# Mine.\n[log]") && text.contains("Smaller layout"));
        }
    }

    #[test]
    fn prints_the_settings_of_a_two_socket_host() {
        let xeon = fixtures::xeon();
        let tuned = tune(&xeon.host, &format!("{HEAD}{TAIL}"), xeon.interface).unwrap();
        for part in [
            "isolcpus=managed_irq,domain,1,3,17,19 nohz_full=1,3,17,19 rcu_nocbs=1,3,17,19 irqaffinity=0,2,4-16,18,20-31 ",
            "$(ls /sys/class/net/ens1f1/device/msi_irqs); do echo 5,7,9,11,13,15,21,23,25,27,29,31 ",
            "cpupower idle-set",
            "NUMAMask=1",
        ] {
            assert!(tuned.report.contains(part), "{part}\n{}", tuned.report);
            assert!(tuned.text.contains(part), "{part}\n{}", tuned.text);
        }
    }

    #[test]
    fn keeps_mode_and_link_and_changes_nothing_if_refused() {
        let directory = tempfile::tempdir().unwrap();
        let [file, link] = ["file.toml", "link.toml"].map(|it| directory.path().join(it));
        let old = format!("{HEAD}{TAIL}");
        fs::write(&file, &old).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
        symlink(&file, &link).unwrap();
        let why = tune_file(&fixtures::flat(1).host, &link, None).unwrap_err();
        assert!(why.message.contains("omit --tuned"), "{why}");
        assert_eq!(fs::read_to_string(&file).unwrap(), old);
        // Regression: root followed this link, overwrote its target, and gave it to the owner of the configuration.
        let victim = directory.path().join("victim");
        fs::write(&victim, "intact").unwrap();
        symlink(&victim, file.with_extension("preparing")).unwrap();
        let cloud = fixtures::cloud();
        let run = || tune_file(&cloud.host, &link, Some("eth0")).unwrap();
        assert!(run().starts_with("replaced"));
        assert!(run().contains("already has this layout"));
        assert!(link.is_symlink());
        assert_eq!(fs::read_to_string(&victim).unwrap(), "intact");
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o640);
        let config = Config::load(&file).unwrap();
        assert_eq!(config.network.interface.as_deref(), Some("eth0"));
    }
}
