//! Finds the admin socket for a command.
//!
//! It accepts a configuration file that a start would refuse, because the node may need a command while the file is
//! being edited.

use super::Reach;
use lockstep_api::config::{AdminConfig, Config};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;
use std::path::{Path, PathBuf};
use toml::de::{DeTable, DeValue};

pub fn path(reach: &Reach, is_reload: bool) -> Result<PathBuf, Fatal> {
    match (&reach.socket, &reach.config) {
        (Some(path), _) => Ok(path.clone()),
        // For this command the node would read the same file, and refuse it with the same message.
        (None, Some(file)) if is_reload => {
            let config = Config::load(file).map_err(|mut why| {
                why.message = format!("{}; nothing was reloaded", why.message.trim_end());
                why
            })?;
            Ok(config.admin.socket_path(&config.data.directory))
        }
        (None, Some(file)) => of_file(file),
        (None, None) => {
            let what = "say which node: --config FILE or --socket PATH";
            Err(Fatal::new(ExitCode::Usage, format!("{what}{}", others())))
        }
    }
}

/// The socket that a configuration file names. If the rest of the file is broken, prints a note.
fn of_file(file: &Path) -> Result<PathBuf, Fatal> {
    let text = std::fs::read(file).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let settings = without_definitions(&text);
    if Config::parse(&settings).is_ok()
        && let Some(path) = named(&settings, file)
    {
        return Ok(path);
    }
    let why = match Config::load(file) {
        Ok(config) => return Ok(config.admin.socket_path(&config.data.directory)),
        Err(why) => why,
    };
    match named(&text, file) {
        Some(path) => {
            eprintln!("lockstep: {}", why.message);
            eprintln!(
                "lockstep: going on with the admin socket that it names: {}",
                shown(&path)
            );
            Ok(path)
        }
        None => {
            let what = "name the node's admin socket by --socket PATH";
            let what = format!("{}; {what}{}", why.message, others());
            Err(Fatal::new(ExitCode::Configuration, what))
        }
    }
}

/// The text without the tables of firms, sessions and instruments. Parsing 20,000 of them would delay every command, and none
/// says where the socket is.
fn without_definitions(text: &str) -> String {
    let mut is_definition = false;
    let is_kept = |line: &&str| {
        let line = line.trim();
        if ["[[firm]]", "[[session]]", "[[instrument]]"].contains(&line) {
            is_definition = true;
        } else if line.starts_with('[') && !line.trim_start_matches('[').starts_with("instrument.")
        {
            is_definition = false;
        }
        !is_definition
    };
    text.split_inclusive('\n').filter(is_kept).collect()
}

/// Finds the socket through the few keys that define it, whatever else is wrong in the text.
fn named(text: &str, file: &Path) -> Option<PathBuf> {
    let folder = file.parent().unwrap_or(Path::new("."));
    let path = |section, key| Some(folder.join(value_of(text, section, key)?));
    let admin = AdminConfig {
        socket: path("admin", "socket"),
        ..AdminConfig::default()
    };
    match (&admin.socket, path("data", "directory")) {
        (_, Some(directory)) => Some(admin.socket_path(&directory)),
        (Some(socket), None) => Some(socket.clone()),
        (None, None) => None,
    }
}

/// The value of one key. An error before the section's header may hide the section from the parser, so the text from
/// that header on is parsed, too.
fn value_of(text: &str, section: &str, key: &str) -> Option<String> {
    let header = format!("[{section}]");
    let from_header = text
        .match_indices(&header)
        .filter(|(at, _)| *at == 0 || text[..*at].ends_with('\n'))
        .map(|(at, _)| &text[at..]);
    std::iter::once(text).chain(from_header).find_map(|text| {
        let (document, _) = DeTable::parse_recoverable(text);
        let section = document.get_ref().get(section)?.get_ref().as_table()?;
        let value: &DeValue<'_> = section.get(key)?.get_ref();
        value
            .as_str()
            .filter(|value| !value.is_empty())
            .map(str::to_owned)
    })
}

fn shown(path: &Path) -> String {
    escaped(&path.display().to_string()).into_owned()
}

/// Other admin sockets on this host with the usual name, as a hint.
fn others() -> String {
    let sockets = std::fs::read_to_string("/proc/net/unix").unwrap_or_default();
    let mut paths = listening(&sockets);
    paths.retain(|path| Path::new(path).exists());
    if paths.is_empty() {
        return String::new();
    }
    let paths: Vec<String> = paths.iter().map(|path| shown(Path::new(path))).collect();
    format!("; on this host there are: {}", paths.join(" "))
}

/// Absolute paths of listening sockets named `admin.sock`, from the kernel's list of Unix sockets.
fn listening(sockets: &str) -> Vec<&str> {
    /// Value of the column `Flags` for a socket that accepts connections.
    const ACCEPTS: &str = "00010000";
    let mut paths: Vec<&str> = sockets
        .lines()
        .filter(|line| line.split_whitespace().nth(3) == Some(ACCEPTS))
        // A relative path depends on the other process's folder, so it does not help here.
        .filter_map(|line| line.find(" /").map(|at| &line[at + 1..]))
        .filter(|path| path.ends_with("/admin.sock"))
        .collect();
    paths.sort_unstable();
    paths.dedup();
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Story: a halt was needed while the file was being edited, and the command demanded a correct file.
    #[test]
    fn a_broken_file_still_says_where_the_socket_is() {
        let good = "[data]\ndirectory = \"data\"\n[network]\nlisten = \"127.0.0.1:0\"\n";
        let at = |text: &str| named(text, Path::new("/etc/venue/venue.toml"));
        let usual = Some(PathBuf::from("/etc/venue/data/admin.sock"));
        assert_eq!(at(good), usual);
        for broken in [
            "speed = 1\n",
            "[[session]]\nid = \n",
            "[[session]\nid = 1\n",
            "[bounds]\nfirms_max = 1__0\nsessions_max = \"\n",
            "<<<<<<< HEAD\n",
        ] {
            assert_eq!(at(&format!("{good}{broken}")), usual, "after: {broken}");
            assert_eq!(at(&format!("{broken}{good}")), usual, "before: {broken}");
        }
        let elsewhere = at("[admin]\nsocket = \"/run/venue.sock\"\n[data\n");
        assert_eq!(elsewhere, Some("/run/venue.sock".into()));
        assert_eq!(at("[data]\ndirectory = 5\n"), None);
        assert_eq!(at(""), None);
    }

    /// Story: each command parsed the 20,000 instruments of the file first, only to find the socket.
    #[test]
    fn definitions_are_not_parsed() {
        let instrument = "[[instrument]]\nid = 1\n[instrument.schedule]\ntrading = \"09:30\"\n";
        let text = format!("[data]\na = 1\n{instrument}[admin]\nb = 2\n[[session]]\nid = 1\n");
        assert_eq!(
            without_definitions(&text),
            "[data]\na = 1\n[admin]\nb = 2\n"
        );
    }

    #[test]
    fn admin_sockets_of_the_host_are_found_by_name() {
        let sockets = "Num       RefCount Protocol Flags    Type St Inode Path\n\
            0000: 00000002 00000000 00010000 0001 01 1 /var/venue/admin.sock\n\
            0000: 00000003 00000000 00000000 0001 03 2 /var/venue/admin.sock\n\
            0000: 00000002 00000000 00010000 0001 01 3 /run/other.sock\n\
            0000: 00000002 00000000 00010000 0001 01 5 data/admin.sock\n\
            0000: 00000002 00000000 00010000 0001 01 4 @abstract\n";
        assert_eq!(listening(sockets), ["/var/venue/admin.sock"]);
    }
}
