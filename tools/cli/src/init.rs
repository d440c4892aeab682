//! `lockstep init`: writes a complete first configuration with new passwords, for a single node or a cluster.

use crate::config_file::{ConfigFile, DEFAULT_PATHS};
use crate::setup::bootstrap::{self, ClusterArguments};
use crate::setup::node_file::NodeFile;
use crate::setup::written::{Content, Written};
use crate::setup::{self, gateways, system, trading, tuned};
use crate::tuning::host::Host;
use clap::{Args, ValueEnum};
use lockstep_config::Config;
use lockstep_record::PARTITION_MAX;
use lockstep_runtime::fatal::{ExitCode, Fatal};

use std::fmt::Write as _;
use std::fs::OpenOptions;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use toml_edit::DocumentMut;

/// Replaces the example's comment on its passwords.
const PASSWORD_COMMENT: &str =
    "\n# Only password hashes are stored here. `lockstep admin hash-password` reads a password and prints its hash.\n";
/// Replaces the example's comment on its calendar, which is disabled so that the venue can be tried at any hour.
const CALENDAR_COMMENT: &str =
    "\n# Trading hours. Without these keys, the venue trades every day from midnight to midnight UTC.\n";
/// Replaces the example's introduction.
const CLUSTER_COMMENT: &str = "# A node of a cluster, written by `lockstep init`. Start it with `lockstep serve` in this directory.\n\
    # docs/reference/configuration.md lists all settings.\n\n";

#[derive(Args)]
pub struct InitArguments {
    #[command(flatten)]
    config: ConfigFile,
    #[command(flatten)]
    cluster: ClusterArguments,
    /// Configure the packaged systemd service; without --hosts, write /etc/lockstep/venue.toml
    #[arg(long)]
    system: bool,
    /// Pin spinning threads to this host's best cores, and print the kernel parameters and IRQ affinities to set
    ///
    /// If the configuration exists, only its thread entries are replaced. For a cluster, run this on each node's host,
    /// after `init --hosts` or `join --no-start`.
    #[arg(long)]
    tuned: bool,
    /// The clients' NIC, stored as network.interface [default: the one with the listen address]
    #[arg(long, value_name = "NAME", requires = "tuned")]
    interface: Option<String>,
    /// The kind of venue [default: equities]
    #[arg(long, value_name = "KIND", value_enum, conflicts_with = "template")]
    preset: Option<Preset>,
    /// The number of this cluster in a venue of several, 1 to 127; it can never change (docs/how-to/partitions.md)
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(1..=i64::from(PARTITION_MAX)))]
    partition: Option<u8>,
}

impl InitArguments {
    fn has_trading_api(&self) -> bool {
        self.preset == Some(Preset::Continuous)
    }

    /// Writes the options that concern a new node's file into it.
    fn configure(&self, file: &mut NodeFile) {
        file.seed_corrections();
        if self.system {
            system::configure(file);
        }
        if let Some(partition) = self.partition {
            file.set("cluster", "partition", i64::from(partition));
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum Preset {
    /// Trading days that open and close, with two stocks
    #[default]
    Equities,
    /// A 24/7 venue whose day rolls, with three funded currency pairs
    Continuous,
}

impl Preset {
    /// The documented example. All its users have the password `test-only`.
    fn example(self) -> &'static str {
        match self {
            Self::Equities => include_str!("../../../docs/reference/venue.toml"),
            Self::Continuous => include_str!("../../../docs/reference/venue-continuous.toml"),
        }
    }
}

pub fn run(arguments: &InitArguments) -> Result<(), Fatal> {
    if !arguments.cluster.hosts.is_empty() {
        return run_for_cluster(arguments);
    }
    let default_path = if arguments.system { system::CONFIG } else { DEFAULT_PATHS[0] };
    let path = arguments.config.named().unwrap_or(default_path.into());
    if !arguments.cluster.gateways.is_empty() {
        // The file exists already, so it is looked up as for any other command.
        let path = if arguments.system { path } else { arguments.config.path().unwrap_or(path) };
        return add_gateways(arguments, &path);
    }
    let host = Host::new("/");
    let interface = arguments.interface.as_deref();
    // A preset or a partition asks for a new file.
    if arguments.tuned && arguments.preset.is_none() && arguments.partition.is_none() && path.exists() {
        let summary = tuned::tune_file(&host, &path, interface)?;
        let next = format!("next:\n  lockstep doctor --config {}", path.display());
        return crate::output::print(&format!("{summary}\n{next}\n"));
    }
    let (mut text, passwords) = configuration(arguments.preset.unwrap_or_default())?;
    let mut file = NodeFile::parse(&text).map_err(|why| Fatal::new(ExitCode::Setup, why))?;
    arguments.configure(&mut file);
    text = file.to_string();
    let mut report = String::new();
    if arguments.tuned {
        let tuned = tuned::tune(&host, &text, interface)?;
        text = tuned.text;
        report = tuned.report + "\nThen check the host with `lockstep doctor`.\n\n";
    }
    create(&path, &text, arguments.system)?;
    let file = path.display();
    let mut next = if arguments.system {
        system::share(&path)?;
        system::NEXT.to_owned()
    } else {
        format!(
            "  lockstep format --config {file}    # creates the journal, once\n  lockstep serve --config {file}     # runs the venue\n"
        )
    };
    let mut written = Written::default();
    written.add(&path, Content::PasswordHashes);
    if let Some(gateway) = gateways::write_first(&path, arguments.has_trading_api(), &mut written)? {
        let fix = gateway.with_file_name("fix.toml");
        let trading = gateway.with_file_name(trading::CONFIG_NAME);
        let gateway = gateway.display();
        next += "and for clients that stay connected through a restart, on port 9002:\n";
        if arguments.system {
            next += system::START_GATEWAY;
        } else {
            let _ = writeln!(next, "  lockstep gateway --config {gateway}");
        }
        next += "and in front of that, for FIX clients, on port 9878:\n";
        if arguments.system {
            next += system::START_FIX;
        } else {
            let _ = writeln!(next, "  lockstep fix --config {}", fix.display());
        }
        if arguments.has_trading_api() {
            next += "and for ccxt, on port 9181 (docs/how-to/trading-api.md):\n";
            if arguments.system {
                next += system::START_FEED;
            } else {
                let _ = writeln!(next, "  lockstep feed --state-file feed.state --trading-api {}", trading.display());
            }
        }
    }
    let passwords = password_list(&passwords);
    crate::output::print(&format!("{written}\n{report}{passwords}\nnext:\n{next}"))
}

/// `--gateways` without `--hosts`.
fn add_gateways(arguments: &InitArguments, path: &Path) -> Result<(), Fatal> {
    if arguments.tuned || arguments.preset.is_some() || arguments.partition.is_some() || !path.exists() {
        let what = format!(
            "--gateways without --hosts only adds gateways to an existing venue: run it without --tuned, --preset and --partition, and \
             name a node's configuration with --config if it is not {}",
            path.display()
        );
        return Err(Fatal::new(ExitCode::Usage, what));
    }
    let config = Config::load(path)?;
    let hosts = &arguments.cluster.gateways;
    crate::output::print(&gateways::add(&config, hosts, Path::new("."))?)
}

fn create(path: &Path, text: &str, is_system: bool) -> Result<(), Fatal> {
    // Only the owner may read the hashes.
    let mut options = OpenOptions::new();
    let file = options.write(true).create_new(true).mode(0o600).open(path);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes())).and_then(|()| setup::sync(path));
    written.map_err(|e| {
        let advice = match e.kind() {
            ErrorKind::AlreadyExists => "name a file that does not exist yet with --config FILE",
            _ if is_system => "install the package, and run this with `sudo -u lockstep`",
            ErrorKind::NotFound => "create its directory first",
            _ => "name a writable path",
        };
        let message = format!("{}: {e}; {advice}", path.display());
        Fatal::new(ExitCode::Usage, message)
    })
}

fn run_for_cluster(arguments: &InitArguments) -> Result<(), Fatal> {
    if arguments.tuned {
        let what = "--tuned reads this host's topology, so it cannot be combined with --hosts: write the cluster without it, \
                    then run `lockstep init --tuned` in each node's directory, on its host";
        return Err(Fatal::new(ExitCode::Usage, what));
    }
    if let Some(path) = arguments.config.named() {
        let what = format!(
            "`init --hosts` writes its directories into the current one, so --config or LOCKSTEP_CONFIG must not be set. To start \
             from that file, use --template {}",
            path.display()
        );
        return Err(Fatal::new(ExitCode::Usage, what));
    }
    let (mut template, passwords) = match &arguments.cluster.template {
        Some(path) => (NodeFile::read(path)?, String::new()),
        None => {
            let (text, passwords) = configuration(arguments.preset.unwrap_or_default())?;
            let sample = text.find("[data]").map_or(&*text, |at| &text[at..]);
            let file = NodeFile::parse(&format!("{CLUSTER_COMMENT}{sample}"));
            let file = file.map_err(|why| Fatal::new(ExitCode::Setup, why))?;
            (file, password_list(&passwords) + "\n")
        }
    };
    arguments.configure(&mut template);
    let mut written = Written::default();
    let next =
        bootstrap::write(&arguments.cluster, &template, arguments.has_trading_api(), Path::new("."), &mut written)?;
    crate::output::print(&format!("{written}\n{passwords}{next}"))
}

fn password_list(passwords: &[(String, String)]) -> String {
    let mut list = "users and passwords (shown only once):\n".to_owned();
    for (user, password) in passwords {
        let _ = writeln!(list, "  {user}  {password}");
    }
    list
}

/// Returns the example with a new password for each user, and those passwords.
fn configuration(preset: Preset) -> Result<(String, Vec<(String, String)>), Fatal> {
    let malformed = || Fatal::new(ExitCode::Setup, "the built-in example configuration is malformed");
    let mut document: DocumentMut = preset.example().parse().map_err(|_| malformed())?;
    if preset == Preset::Equities {
        let day = document["day"].as_table_mut().ok_or_else(malformed)?;
        day.decor_mut().set_prefix(CALENDAR_COMMENT);
        for (mut key, _) in day.iter_mut() {
            // The prefix is written verbatim, so this comments out the line.
            key.leaf_decor_mut().set_prefix("#");
        }
    }
    let sessions = document["session"].as_array_of_tables_mut().ok_or_else(malformed)?;
    let mut passwords = Vec::new();
    for session in sessions.iter_mut() {
        if passwords.is_empty() {
            session.decor_mut().set_prefix(PASSWORD_COMMENT);
        }
        let (chosen, hash) = crate::password::generate()?;
        session["password_argon2id"] = toml_edit::value(hash);
        let user = session["user"].as_str().ok_or_else(malformed)?;
        passwords.push((user.to_owned(), chosen));
    }
    Ok((document.to_string(), passwords))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINIMAL: &str = "[data]\ndirectory = \"d\"\n[network]\nlisten = \"127.0.0.1:0\"";

    #[test]
    fn the_continuous_preset_never_closes_and_deletes_no_archive() {
        let (text, passwords) = configuration(Preset::Continuous).unwrap();
        let config = Config::parse(&text).unwrap();
        assert!(config.day.never_closes() && !text.contains("test-only"), "{text}");
        assert_eq!((config.instruments.len(), passwords.len()), (3, 2));
        assert_eq!(config.archive.keep_days, 0);
    }

    /// Regression: the presets left corrections off, so a new venue rejected orders without a reason.
    #[test]
    fn a_new_venue_has_every_correction_unless_its_template_says_otherwise() {
        let corrections = Vec::from_iter(lockstep_core::Feature::corrections().map(|feature| feature.name));
        for preset in Preset::value_variants() {
            assert_eq!(Config::parse(preset.example()).unwrap().seed.features, corrections);
        }
        let seeded = |template: &str| {
            let mut file = NodeFile::parse(template).unwrap();
            file.seed_corrections();
            file.config().unwrap().seed.features
        };
        assert_eq!(seeded(MINIMAL), corrections);
        assert_eq!(seeded(&format!("{MINIMAL}\n[seed]\nfeatures = [\"rules\"]")), ["rules"]);
    }

    /// Regression: one market sell gave away 9.995 BTC at a cent each.
    #[test]
    fn every_pair_of_the_continuous_preset_has_a_price_band_from_its_first_order() {
        let document: DocumentMut = Preset::Continuous.example().parse().unwrap();
        for pair in document["instrument"].as_array_of_tables().unwrap() {
            assert!(pair.contains_key("static_collar") && pair.contains_key("initial_reference_price"), "{pair}");
            assert_eq!(pair["collar_action"].as_str(), Some("reprice"));
        }
    }

    /// Regression: one session's orders filled the table of price levels, and the orders of all other firms were
    /// rejected. A limit for each session of the preset was not enough, because later sessions had none.
    #[test]
    fn no_firm_of_a_preset_can_fill_a_shared_table() {
        for preset in Preset::value_variants() {
            let config = Config::parse(preset.example()).unwrap();
            // Each order may need a price level of its own.
            let shared = config.capacity.open_orders_max.min(config.capacity.price_levels_max);
            let limit = config.firm_defaults.open_orders_max.unwrap_or(0);
            assert!((1..=shared / 20).contains(&limit), "{limit} of {shared}");
        }
    }

    /// Regression: 27 customers with 120 USD each used all price levels, and orders that never traded used all
    /// positions.
    #[test]
    fn the_continuous_preset_has_no_table_that_runs_out_before_its_orders() {
        let capacity = Config::parse(Preset::Continuous.example()).unwrap().capacity;
        assert_eq!((capacity.price_levels_max, capacity.positions_max()), (capacity.open_orders_max, 0));
    }

    #[test]
    fn generates_valid_configuration_with_unique_passwords() {
        let (text, passwords) = configuration(Preset::Equities).unwrap();
        let config = Config::parse(&text).unwrap();
        assert_eq!(config.sessions.len(), passwords.len());
        assert!(!text.contains("test-only"), "{text}");
        assert!(text.contains(CALENDAR_COMMENT) && text.contains(PASSWORD_COMMENT));
        assert_eq!(config.day, Config::parse(MINIMAL).unwrap().day, "open at any hour");
        let mut all: Vec<_> = passwords.into_iter().map(|(_, password)| password).collect();
        all.extend(configuration(Preset::Equities).unwrap().1.into_iter().map(|(_, p)| p));
        let count = all.len();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), count, "duplicate password");
    }
}
