//! A test venue: a small configuration without the preset's features, in a directory of its own.

use lockstep_client::request::symbol;
use lockstep_config::{HashCost, hash_password};
use lockstep_runtime::counters::counters_path;
use lockstep_venue_runner::child::WithDeadline;
use lockstep_venue_runner::flow::{Flow, FlowError, Instrument};
use lockstep_venue_runner::model::options::SymbolOptions;
use lockstep_venue_runner::process::{VenueError, VenueProcess, file_error};
use lockstep_venue_runner::time_zone::noon_zone;
use lockstep_wire::soup::{CredentialError, Login, Password};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

/// A thread layout with all agents on one parked thread, for a venue that shares the host's cores with its clients.
pub const ONE_THREAD: &str = "[[thread]]\nidle = \"park\"\n\
    agents = [\"order_entry\", \"sequencer\", \"consensus\", \"journal\", \"engine\", \"stream\"]";

const PASSWORD_LENGTH: usize = 10;
/// A flow's price in the first symbol, and the difference from one symbol to the next, in 1/10,000.
const PRICE: u64 = 1_000_000;
const PRICE_STEP: u64 = 750_000;

/// The values for the configuration.
#[derive(Clone, Debug)]
pub struct VenueOptions {
    /// `durable` or `local`.
    pub policy: &'static str,
    pub sessions: u32,
    pub symbols: Vec<String>,
    /// More lines for `[journal]`, then other tables: layout, day. The default time zone is [`noon_zone`].
    pub more: String,
    /// Start-up prefaults the tables for all orders and price levels.
    pub open_orders_max: u32,
    pub price_levels_max: u32,
    /// More lines for `[capacity]`.
    pub bounds: String,
    /// More lines for `[network]`.
    pub network: String,
    /// More lines for the `[[firm]]`, and for each `[[session]]`.
    pub firm: String,
    pub session: String,
    /// Enables the feed, with these further lines for `[feed]`.
    pub feed: Option<String>,
    /// `feed.listen`. [`VenueProcess::feed`] has the bound address.
    pub feed_listen: String,
    pub allow_volatile: bool,
    pub segment_bytes: u64,
    pub log_buffer_bytes: u64,
    pub listen: String,
    /// Path of the log buffer, instead of the file `log-buffer` in the directory.
    pub log_buffer: Option<PathBuf>,
    /// Whether the node chooses the path of the log buffer.
    pub default_log_buffer: bool,
    /// Hash cost of the password, which is the same for all sessions.
    pub hash_cost: HashCost,
}

impl Default for VenueOptions {
    fn default() -> Self {
        Self {
            policy: "durable",
            sessions: 4,
            symbols: ["AAPL", "MSFT", "AMZN"].map(str::to_owned).into(),
            more: String::new(),
            open_orders_max: 1 << 20,
            price_levels_max: 1 << 18,
            bounds: String::new(),
            network: String::new(),
            firm: String::new(),
            session: String::new(),
            feed: None,
            feed_listen: "127.0.0.1:0".to_owned(),
            allow_volatile: false,
            segment_bytes: 8 << 20,
            log_buffer_bytes: 4 << 20,
            listen: "127.0.0.1:0".to_owned(),
            log_buffer: None,
            default_log_buffer: false,
            hash_cost: HashCost::CHEAP,
        }
    }
}

/// A directory with a configuration. Dropping this value does not remove the directory.
#[derive(Clone, Debug)]
pub struct VenueDir {
    pub path: PathBuf,
    pub password: String,
    password_hash: String,
    pub plan: VenueOptions,
}

impl VenueDir {
    /// Chooses a password and writes the configuration into the existing directory `path`.
    pub fn create(path: &Path, plan: VenueOptions) -> Result<Self, VenueError> {
        let password = random_password()?;
        let checked = Password::new(&password).map_err(|e| VenueError::Password(e.to_string()))?;
        let password_hash = hash_password(&checked, plan.hash_cost).map_err(|e| VenueError::Password(e.to_string()))?;
        let path = path.to_owned();
        let directory = Self { path, password, password_hash, plan };
        directory.write_config()?;
        Ok(directory)
    }

    /// Returns the configuration of this venue for another existing directory.
    pub fn at(&self, path: PathBuf) -> Self {
        Self { path, ..self.clone() }
    }

    pub fn config(&self) -> PathBuf {
        self.path.join("venue.toml")
    }

    /// `data.directory`.
    pub fn data(&self) -> PathBuf {
        self.path.join("data")
    }

    pub fn journal(&self) -> PathBuf {
        self.data().join("journal")
    }

    pub fn admin_socket(&self) -> PathBuf {
        self.data().join("admin.sock")
    }

    /// The metrics file.
    pub fn counters(&self) -> PathBuf {
        let log_buffer = (!self.plan.default_log_buffer).then(|| self.log_buffer());
        counters_path(&self.data(), log_buffer.as_deref())
    }

    /// Standard error of all runs, one after the other.
    pub fn log(&self) -> PathBuf {
        self.path.join("serve.log")
    }

    /// Path of the log buffer.
    pub fn log_buffer(&self) -> PathBuf {
        let log_buffer = self.plan.log_buffer.clone();
        log_buffer.unwrap_or_else(|| self.path.join("log-buffer"))
    }

    /// Writes the configuration for the current options.
    pub fn write_config(&self) -> Result<(), VenueError> {
        fs::write(self.config(), self.text()).map_err(file_error(&self.config(), "write"))
    }

    pub fn user(session: u32) -> String {
        format!("T{session}")
    }

    /// The login of a session (counted from 1), from message `number` on.
    pub fn login(&self, session: u32, number: u64) -> Result<Login, CredentialError> {
        Login::new(&Self::user(session), &self.password, number)
    }

    /// Runs `binary serve` and waits until it listens.
    pub fn start(&self, binary: &Path) -> Result<VenueProcess, VenueError> {
        let mut process = self.spawn(binary, &[])?;
        process.wait_listening()?;
        Ok(process)
    }

    /// Runs `binary serve` without waiting.
    pub fn spawn(&self, binary: &Path, arguments: &[&str]) -> Result<VenueProcess, VenueError> {
        self.spawn_command(Command::new(binary), arguments)
    }

    /// As [`Self::spawn`]. `command` is the binary, or a wrapper that executes it, such as `setpriv … lockstep`.
    pub fn spawn_command(&self, mut command: Command, arguments: &[&str]) -> Result<VenueProcess, VenueError> {
        command.args(["serve", "--end-with-parent", "--config"]);
        command.arg(self.config()).args(arguments);
        VenueProcess::spawn_logged(&mut command, self.log())
    }

    /// Creates a trader for every session. None is connected yet.
    pub fn flow(&self, seed: u64) -> Result<Flow, FlowError> {
        self.flow_of_first(self.plan.sessions, seed)
    }

    /// Creates traders for the first `sessions` sessions.
    pub fn flow_of_first(&self, sessions: u32, seed: u64) -> Result<Flow, FlowError> {
        let logins = (1..=sessions).map(|session| self.login(session, 1)).collect::<Result<Vec<_>, _>>()?;
        let instrument = |(at, text): (u64, &String)| Instrument {
            model: SymbolOptions::new(symbol(text).unwrap_or([b' '; 8]), PRICE + PRICE_STEP * at),
            unit: 1,
        };
        Flow::new(&logins, &Vec::from_iter((0..).zip(&self.plan.symbols).map(instrument)), seed)
    }

    fn text(&self) -> String {
        let plan = &self.plan;
        let mut text = String::new();
        let log_buffer = if plan.default_log_buffer {
            String::new()
        } else {
            format!("log_buffer = {:?}", self.log_buffer().display().to_string())
        };
        // Writing to a string cannot fail.
        let _ = write!(
            text,
            "[data]\ndirectory = \"data\"\n{log_buffer}\n\n\
             [acknowledge]\npolicy = \"{policy}\"\nallow_volatile = {volatile}\n\n\
             [network]\nlisten = \"{listen}\"\n{network}\n\n\
             [capacity]\nopen_orders_max = {orders}\nprice_levels_max = {levels}\n{bounds}\n\n\
             [journal]\nsegment_bytes = {segment}\nlog_buffer_bytes = {ring}\n\n{more}\n\n\
             [[firm]]\nid = 1\ncode = \"DEMO\"\n{firm}",
            log_buffer = log_buffer,
            policy = plan.policy,
            volatile = plan.allow_volatile,
            listen = plan.listen,
            network = plan.network,
            segment = plan.segment_bytes,
            ring = plan.log_buffer_bytes,
            orders = plan.open_orders_max,
            levels = plan.price_levels_max,
            bounds = plan.bounds,
            more = with_zone(&plan.more, noon_zone()),
            firm = plan.firm,
        );
        if let Some(feed) = &plan.feed {
            let _ = write!(text, "\n[feed]\nlisten = \"{}\"\n{feed}\n", plan.feed_listen);
        }
        for session in 1..=plan.sessions {
            let _ = write!(
                text,
                "\n[[session]]\nid = {session}\nuser = \"{user}\"\nfirm = \"DEMO\"\n\
                 password_argon2id = \"{hash}\"\n{more}",
                user = Self::user(session),
                hash = self.password_hash,
                more = plan.session,
            );
        }
        for (id, symbol) in (1..).zip(&plan.symbols) {
            let _ = write!(text, "\n[[instrument]]\nid = {id}\nsymbol = \"{symbol}\"\n");
        }
        text
    }
}

/// A random password. There are 32 letters and digits, so that each has the same probability for a random byte.
fn random_password() -> io::Result<String> {
    const LETTERS: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
    let mut bytes = [0; PASSWORD_LENGTH];
    getrandom::fill(&mut bytes).map_err(io::Error::from)?;
    Ok(bytes.iter().map(|byte| char::from(LETTERS[usize::from(byte % 32)])).collect())
}

/// Runs `binary format` to create the venue's journal.
pub fn format(binary: &Path, directory: &VenueDir) -> Result<(), VenueError> {
    let output = Command::new(binary).args(["format", "--config"]).arg(directory.config()).output_in_time()?;
    if output.status.success() {
        return Ok(());
    }
    let log = String::from_utf8_lossy(&output.stderr).into_owned();
    Err(VenueError::Format { status: output.status, log })
}

/// Sets `day.time_zone` in these tables of a configuration, unless they set it already.
fn with_zone(tables: &str, zone: &str) -> String {
    if tables.contains("time_zone") {
        return tables.to_owned();
    }
    let (before, after) = tables.split_once("[day]\n").unwrap_or((tables, ""));
    format!("{before}\n[day]\ntime_zone = \"{zone}\"\n{after}")
}

#[cfg(test)]
mod tests {
    use super::with_zone;

    #[test]
    fn the_zone_joins_an_existing_calendar() {
        assert_eq!(with_zone("[a]", "Z"), "[a]\n[day]\ntime_zone = \"Z\"\n");
        assert_eq!(with_zone("[day]\nb = 1", "Z"), "\n[day]\ntime_zone = \"Z\"\nb = 1");
        assert_eq!(with_zone("[day]\ntime_zone = \"UTC\"", "Z"), "[day]\ntime_zone = \"UTC\"");
    }
}
