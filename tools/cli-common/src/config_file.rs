//! Finds the configuration file, in the same way for every command (decision 0068).
//!
//! Commands that need only a path from the file accept one that `serve` would reject: a node may need a halt while its
//! file is being edited.

use crate::output::print_error;
use clap::Args;
use lockstep_config::{AdminConfig, Config, GatewayConfig};
use lockstep_runtime::counters::counters_path;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;
use std::path::{Path, PathBuf};
use toml::de::{DeTable, DeValue};

const VARIABLE: &str = "LOCKSTEP_CONFIG";
/// Searched in this order if neither `--config` nor the variable names a file.
pub const DEFAULT_PATHS: [&str; 2] = ["./venue.toml", "/etc/lockstep/venue.toml"];

/// As [`DEFAULT_PATHS`], for `lockstep gateway`.
pub const GATEWAY_PATHS: [&str; 2] = ["./gateway.toml", "/etc/lockstep-gateway/gateway.toml"];

/// As [`DEFAULT_PATHS`], for `lockstep fix`.
pub const FIX_PATHS: [&str; 2] = ["./fix.toml", "/etc/lockstep-fix/fix.toml"];

/// As [`DEFAULT_PATHS`], for the commands that read the trading API's settings.
pub const TRADING_PATHS: [&str; 2] = ["./trading.toml", "/etc/lockstep-feed/trading.toml"];

/// A command's access to the global `--config`, which `tools/cli/src/main.rs` declares.
#[derive(Args, Debug, Default)]
#[group(skip)]
pub struct ConfigFile {
    #[arg(from_global)]
    config: Option<PathBuf>,
}

impl ConfigFile {
    /// As if `--config` named this file.
    pub fn at(path: PathBuf) -> Self {
        Self { config: Some(path) }
    }

    /// The file that `--config` or the variable names, whether or not it exists.
    pub fn named(&self) -> Option<PathBuf> {
        let variable = || std::env::var_os(VARIABLE).filter(|value| !value.is_empty());
        self.config.clone().or_else(|| variable().map(PathBuf::from))
    }

    /// The path of the file. A named file never falls back to a default path, which could belong to another node.
    pub fn path(&self) -> Result<PathBuf, Fatal> {
        self.named().map_or_else(|| first_existing(&DEFAULT_PATHS), Ok)
    }

    /// The path of a gateway's file.
    pub fn gateway_path(&self) -> Result<PathBuf, Fatal> {
        self.named().map_or_else(|| first_existing(&GATEWAY_PATHS), Ok)
    }

    /// The path of the FIX translator's file.
    pub fn fix_path(&self) -> Result<PathBuf, Fatal> {
        self.named().map_or_else(|| first_existing(&FIX_PATHS), Ok)
    }

    /// For commands that serve nodes and gateways: the path of the file if it is a gateway's. Among the default paths,
    /// a node's file comes before a gateway's in the same place.
    pub fn find_gateway(&self) -> Option<PathBuf> {
        let [nodes, gateways] = [DEFAULT_PATHS, GATEWAY_PATHS];
        let defaults = [nodes[0], gateways[0], nodes[1], gateways[1]];
        let path = self.named().or_else(|| first_existing(&defaults).ok())?;
        is_gateway_file(&path).then_some(path)
    }

    /// The path of the file, for commands that also work without one.
    pub fn find(&self) -> Option<PathBuf> {
        self.path().ok()
    }

    /// Reads and validates the whole file.
    pub fn load(&self) -> Result<Config, Fatal> {
        load_node(&self.path()?)
    }

    /// `data.directory`, even if the rest of the file is invalid.
    pub fn data_directory(&self) -> Result<PathBuf, Fatal> {
        self.lenient("data directory", data_directory_in, |config| config.data.directory)
    }

    /// `data.directory` and the path of its metrics file, even if the rest of the file is invalid.
    pub fn counters_file(&self) -> Result<(PathBuf, PathBuf), Fatal> {
        let data = self.data_directory()?;
        let file = self.path()?;
        let text = std::fs::read(&file).unwrap_or_default();
        let text = without_definitions(&String::from_utf8_lossy(&text));
        let log_buffer = path_in(&text, &file, "data", "log_buffer");
        let counters = counters_path(&data, log_buffer.as_deref());
        Ok((data, counters))
    }

    /// The path of the admin socket, even if the rest of the file is invalid.
    pub fn admin_socket(&self) -> Result<PathBuf, Fatal> {
        self.lenient("admin socket", admin_socket_in, |config| config.admin.socket_path(&config.data.directory))
    }

    /// One path from the file. If the file is invalid but `in_text` finds the path, prints a warning.
    fn lenient(
        &self,
        what: &str,
        in_text: fn(&str, &Path) -> Option<PathBuf>,
        in_config: fn(Config) -> PathBuf,
    ) -> Result<PathBuf, Fatal> {
        let file = self.path()?;
        let text = std::fs::read(&file).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let settings = without_definitions(&text);
        if Config::parse(&settings).is_ok()
            && let Some(path) = in_text(&settings, &file)
        {
            return Ok(path);
        }
        let error = match load_node(&file) {
            Ok(config) => return Ok(in_config(config)),
            Err(error) => error,
        };
        let Some(path) = in_text(&text, &file) else {
            return Err(error);
        };
        print_error(format_args!(
            "lockstep: {}\nlockstep: continuing with the {what} that the file names: {}",
            error.message,
            escaped(&path.to_string_lossy())
        ));
        Ok(path)
    }
}

/// Reads and validates a node's file. The error for a gateway's file says so, instead of naming an unknown key.
pub fn load_node(path: &Path) -> Result<Config, Fatal> {
    Config::load(path).map_err(|error| {
        if !is_gateway_file(path) {
            return error;
        }
        let what = format!(
            "configuration {}: it has a section [gateway], so it is a gateway's file, but this command needs a node's, such as \
             venue.toml; `lockstep gateway --check-config` validates a gateway's file",
            escaped(&path.to_string_lossy())
        );
        Fatal::new(ExitCode::Configuration, what)
    })
}

fn is_gateway_file(path: &Path) -> bool {
    std::fs::read_to_string(path).is_ok_and(|text| GatewayConfig::is_in(&without_definitions(&text)))
}

pub fn first_existing(paths: &[&str]) -> Result<PathBuf, Fatal> {
    let mut tried = format!("--config is not given; {VARIABLE} is not set");
    for path in paths {
        // A dangling symbolic link counts as the file, so that it is reported and not skipped.
        match std::fs::symlink_metadata(path) {
            Ok(_) => return Ok(path.into()),
            Err(error) => tried += &format!("; {path}: {error}"),
        }
    }
    let what = format!("no configuration file ({tried}): name one with --config FILE");
    Err(Fatal::new(ExitCode::Usage, what))
}

/// Strips the firm, session and instrument tables. Parsing 20,000 of them would delay every
/// command, and they do not affect the socket path.
fn without_definitions(text: &str) -> String {
    let mut is_definition = false;
    let is_kept = |line: &&str| {
        let line = line.trim();
        if ["[[firm]]", "[[session]]", "[[instrument]]"].contains(&line) {
            is_definition = true;
        } else if line.starts_with('[') {
            let name = line.trim_start_matches('[');
            is_definition &= ["firm.", "session.", "instrument."].iter().any(|it| name.starts_with(it));
        }
        !is_definition
    };
    text.split_inclusive('\n').filter(is_kept).collect()
}

fn data_directory_in(text: &str, file: &Path) -> Option<PathBuf> {
    path_in(text, file, "data", "directory")
}

fn admin_socket_in(text: &str, file: &Path) -> Option<PathBuf> {
    let default = || Some(AdminConfig::default().socket_path(&data_directory_in(text, file)?));
    path_in(text, file, "admin", "socket").or_else(default)
}

/// The value of one key, as a path relative to `file`. An error before the section's header can hide the section from
/// the parser, so the text from that header on is parsed too.
fn path_in(text: &str, file: &Path, section: &str, key: &str) -> Option<PathBuf> {
    let header = format!("[{section}]");
    let from_header = text
        .match_indices(&header)
        .filter(|(at, _)| *at == 0 || text[..*at].ends_with('\n'))
        .map(|(at, _)| &text[at..]);
    std::iter::once(text).chain(from_header).find_map(|text| {
        let (document, _) = DeTable::parse_recoverable(text);
        let section = document.get_ref().get(section)?.get_ref().as_table()?;
        let value: &DeValue<'_> = section.get(key)?.get_ref();
        let path = value.as_str().filter(|value| !value.is_empty())?;
        Some(file.parent().unwrap_or(Path::new(".")).join(path))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_first_existing_default_path_or_lists_all() {
        let directory = tempfile::tempdir().unwrap();
        let [local, system] = ["local", "system"].map(|name| format!("{}/{name}", directory.path().display()));
        let find = || first_existing(&[&local, &system]);
        let message = find().unwrap_err().message;
        for place in ["--config", VARIABLE, &local, &system] {
            assert!(message.contains(place), "{message}");
        }
        std::fs::write(&system, "").unwrap();
        assert_eq!(find().unwrap(), Path::new(&system));
        std::os::unix::fs::symlink("missing", &local).unwrap();
        assert_eq!(find().unwrap(), Path::new(&local));
    }

    /// Regression: the error advised removing `[gateway]`, as a key of a later release.
    #[test]
    fn a_gateways_file_is_named_as_such() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, expected) in [("[gateway]\n", "it is a gateway's file"), ("[later]\n", "unknown field")] {
            std::fs::write(&file, text).unwrap();
            let message = load_node(file.path()).unwrap_err().message;
            assert!(message.contains(expected), "{message}");
        }
    }

    /// Regression: a halt was needed while the file was being edited, but the command required a
    /// valid file.
    #[test]
    fn finds_socket_in_broken_file() {
        let good = "[data]\ndirectory = \"data\"\n[network]\nlisten = \"127.0.0.1:0\"\n";
        let at = |text: &str| admin_socket_in(text, Path::new("/etc/venue/venue.toml"));
        let usual = Some(PathBuf::from("/etc/venue/data/admin.sock"));
        assert_eq!(at(good), usual);
        for broken in [
            "speed = 1\n",
            "[[session]]\nid = \n",
            "[[session]\nid = 1\n",
            "[capacity]\nfirms_max = 1__0\nsessions_max = \"\n",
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

    /// Regression: each command parsed the 20,000 instruments of the file first, only to find the socket.
    #[test]
    fn definitions_are_not_parsed() {
        let instrument = "[[instrument]]\nid = 1\n[instrument.schedule]\ntrading = \"09:30\"\n";
        let text = format!("[data]\na = 1\n{instrument}[admin]\nb = 2\n[[session]]\nid = 1\n");
        assert_eq!(without_definitions(&text), "[data]\na = 1\n[admin]\nb = 2\n");
    }
}
