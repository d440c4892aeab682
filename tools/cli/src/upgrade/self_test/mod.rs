//! Runs this binary as a temporary node, gateway and translators, before it serves any client (decision 0144).
//!
//! Followers of the previous release verify how a record is applied, but never see the request from which it was made.
//! So the self-test sends frozen requests, and compares the records in the log. No participant takes part, so none can
//! change the result.

mod samples;
mod translators;

use crate::setup::write_private;
use crate::upgrade::scratch::Scratch;
use lockstep_config::values::api_key;
use lockstep_config::{Config, GatewayConfig, HashCost, hash_password, journal_directory};
use lockstep_journal::directory::read_meta;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::DirectStorage;
use lockstep_record::{Kind, Record, SessionId};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::injected::SELF_TEST_VARIABLE;
use lockstep_runtime::notation::escaped;
use lockstep_runtime::platform::ThisMachine;
use lockstep_venue_runner::process::{VenueError, VenueProcess};
use lockstep_venue_runner::time_zone::noon_zone;
use lockstep_web::trading::{Key, KeyKind, MasterKey};
use lockstep_wire::ouch::outbound;
use lockstep_wire::soup::{FRAME_HEADER_LENGTH, LOGOUT_REQUEST, Password, encode_unsequenced, packet_type};
use samples::Sample;
use std::error::Error;
use std::ffi::OsStr;
use std::fmt::Display;
use std::fs;
use std::io::{self, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// The time limit for all responses to one client.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The session of each client, and its path.
const CLIENTS: [(u32, &str); 2] = [(1, "directly"), (2, "through a gateway")];
/// No generated password is this one, which has letters beyond `f`.
const WRONG_PASSWORD: &str = "wrong";
/// The space for all files of the self-test, with a margin.
const SPACE_BYTES: u64 = 64 << 20;
/// With less space after a failure, something else has filled the file system meanwhile.
const SPACE_LEFT_BYTES_MIN: u64 = 4 << 20;

type Checked<T> = Result<T, Box<dyn Error>>;

/// Which processes of the binary are tested.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    NodeAndGateway,
    WithTranslators,
}

/// Returns the number of samples. Call it on the main thread: the child processes end with the calling one.
pub fn run(scope: Scope) -> Result<u64, Fatal> {
    let samples = samples::all();
    let not_run = |why: &dyn Display| {
        let what = format!("the self-test could not run on this host, so the binary was not judged: {why}");
        Fatal::new(ExitCode::Setup, what)
    };
    let parents = [ThisMachine::shared().memory_directory().to_owned(), std::env::temp_dir()];
    let roomy = Vec::from_iter(parents.iter().filter(|parent| has_space(parent, SPACE_BYTES)).cloned());
    let scratch = Scratch::create(&roomy).map_err(|error| {
        let [memory, temporary] = parents.each_ref().map(|parent| parent.display());
        not_run(&format_args!(
            "it needs a directory with {} MiB free in {memory} or {temporary} ({error})",
            SPACE_BYTES >> 20
        ))
    })?;
    check(scratch.path(), &samples, scope).map_err(|error| {
        let why = escaped(error.to_string().trim().replace('\n', " ").as_str()).into_owned();
        if is_fault_of_host(&*error) || !has_space(scratch.path(), SPACE_LEFT_BYTES_MIN) {
            return not_run(&why);
        }
        Fatal::new(ExitCode::CheckFailed, format!("this binary has failed its self-test: {why}. Do not install it"))
    })?;
    Ok(samples.len() as u64)
}

fn has_space(directory: &Path, bytes: u64) -> bool {
    rustix::fs::statvfs(directory).is_ok_and(|it| it.f_bavail.saturating_mul(it.f_frsize) >= bytes)
}

/// Whether a process could not be started, or has exited because it lacks space, memory or another resource.
fn is_fault_of_host(error: &(dyn Error + 'static)) -> bool {
    const CODES: [ExitCode; 4] = [ExitCode::DiskFull, ExitCode::BoundsExceedNode, ExitCode::Setup, ExitCode::Bind];
    match error.downcast_ref() {
        Some(VenueError::Ended { status, .. }) => CODES.iter().any(|code| status.code() == Some(*code as i32)),
        Some(VenueError::File { .. } | VenueError::Process(_)) => true,
        _ => false,
    }
}

fn check(directory: &Path, samples: &[Sample], scope: Scope) -> Checked<()> {
    let (password, api_key) = write_node(directory)?;
    let config = Config::load(&directory.join("venue.toml"))?;
    lockstep_node::format_journal(&config)?;
    let node = start(directory, "serve", "venue.toml")?;
    fs::write(directory.join("gateway.toml"), include_str!("gateway.toml").replace("NODE", &node.address.to_string()))?;
    let relay = start(directory, "gateway", "gateway.toml");
    // The gateway keeps it open, but would leave it behind.
    let _ = fs::remove_file(GatewayConfig::metrics_file_of(&directory.join("gateway.toml")));
    let relay = relay?;
    let journal = journal_directory(&config);
    for ((session, path), process) in CLIENTS.into_iter().zip([&node, &relay]) {
        let login = |password: &str| format!("LT{session:<5}{password:10}{:10}{:>20}", "", 1);
        let check_wrong_password = |when: &str| match log_in(process.address, &login(WRONG_PASSWORD)) {
            Ok(None) => Ok(()),
            Ok(Some(_)) => Err(format!("a wrong password that was sent {path}, {when} the right one, was accepted")),
            Err(error) => Err(format!("a wrong password that was sent {path}: {error}; {}", process.log_tail())),
        };
        check_wrong_password("before")?;
        let responses = exchange(process.address, &login(&password), samples);
        let responses =
            responses.map_err(|error| format!("a client that connects {path}: {error}; {}", process.log_tail()))?;
        compare(samples, &records(&journal, SessionId(session), samples.len())?)
            .map_err(|why| format!("sent {path}, {why}"))?;
        if !responses.contains(&outbound::Accepted::TYPE) || !responses.contains(&outbound::Canceled::TYPE) {
            return Err(format!("an order and its cancel that were sent {path} were not acknowledged").into());
        }
        // The node has cached the right one by now.
        check_wrong_password("after")?;
    }
    if scope == Scope::WithTranslators {
        translators::check_fix(directory, relay.address, &password)?;
        let feed = node.feed().ok_or("the node has no feed")?;
        translators::check_trading_api(directory, relay.address, feed, &api_key)?;
    }
    Ok(())
}

/// Writes the node's configuration and the keys. Returns the password of the sessions, and the key of the trading API.
fn write_node(directory: &Path) -> Checked<(String, Key)> {
    let mut secret = [0; 37];
    getrandom::fill(&mut secret).map_err(io::Error::from)?;
    let (key, password) = secret.split_at(32);
    let password = hex::encode(password);
    let hash = hash_password(&Password::new(&password)?, HashCost::CHEAP)?;
    let master = MasterKey::new(key);
    let api_key = master.derive(KeyKind::Trading, translators::API_USER, translators::PASSPHRASE)?;
    let mark = api_key::hash(&api_key.login.password, master.fingerprint())?;
    let venue = include_str!("venue.toml").replace("ZONE", noon_zone());
    let venue = venue.replace("\"HASH\"", &format!("{hash:?}")).replace("\"KEY_MARK\"", &format!("{mark:?}"));
    fs::write(directory.join("venue.toml"), venue)?;
    fs::create_dir(directory.join("gateway-keys"))?;
    for name in ["gateway.key", "gateway-keys/gateway.key", "trading.key"] {
        write_private(&directory.join(name), key)?;
    }
    Ok((password, api_key))
}

/// Runs this binary as a node or a gateway, until it listens.
fn start(directory: &Path, subcommand: &str, config: &str) -> Checked<VenueProcess> {
    let mut process = spawn(directory, subcommand, &["--config".as_ref(), directory.join(config).as_os_str()])?;
    process.wait_listening()?;
    Ok(process)
}

/// Starts this binary. Its environment is cleared, so that it cannot notify the service manager of the calling process.
fn spawn(directory: &Path, subcommand: &str, arguments: &[&OsStr]) -> Result<VenueProcess, VenueError> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(std::env::args_os().next().unwrap_or_default()).env_clear().env(SELF_TEST_VARIABLE, "1");
    command.args([subcommand, "--end-with-parent"]).args(arguments);
    // A Ctrl-C is for the caller alone.
    command.process_group(0);
    VenueProcess::spawn_logged(&mut command, directory.join(format!("{subcommand}.log")))
}

fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

/// Reads one packet, without its length. Heartbeats must not extend the time limit.
fn receive(reader: &mut impl Read, until: Instant) -> io::Result<Vec<u8>> {
    let mut length = [0; 2];
    reader.read_exact(&mut length)?;
    let mut packet = vec![0; u16::from_be_bytes(length).into()];
    reader.read_exact(&mut packet)?;
    if Instant::now() < until { Ok(packet) } else { Err(io::ErrorKind::TimedOut.into()) }
}

/// Returns the connection, or `None` if the login is rejected.
fn log_in(address: SocketAddr, login: &str) -> io::Result<Option<TcpStream>> {
    let until = Instant::now() + TIMEOUT;
    let mut stream = connect(address)?;
    stream.write_all(&[&(login.len() as u16).to_be_bytes(), login.as_bytes()].concat())?;
    loop {
        let packet = receive(&mut stream, until);
        match packet.map_err(|error| io::Error::other(format!("no response to its login ({error})")))?.first() {
            Some(&packet_type::LOGIN_ACCEPTED) => return Ok(Some(stream)),
            Some(&packet_type::LOGIN_REJECTED) => return Ok(None),
            _ => {}
        }
    }
}

/// Logs in, sends every request, and logs out. Returns the type of each sequenced message.
fn exchange(address: SocketAddr, login: &str, samples: &[Sample]) -> io::Result<Vec<u8>> {
    let until = Instant::now() + TIMEOUT;
    let mut stream = log_in(address, login)?.ok_or_else(|| io::Error::other("its login was rejected"))?;
    let mut reader = BufReader::new(stream.try_clone()?);
    let mut bytes = Vec::new();
    for Sample { request, .. } in samples {
        let mut packet = vec![0; FRAME_HEADER_LENGTH + request.len()];
        encode_unsequenced(request, &mut packet);
        bytes.extend(packet);
    }
    stream.write_all(&[&bytes[..], &LOGOUT_REQUEST].concat())?;
    let mut types = Vec::new();
    loop {
        match receive(&mut reader, until) {
            Ok(packet) => {
                if let [packet_type::SEQUENCED_DATA, message_type, ..] = packet[..] {
                    types.push(message_type);
                }
            }
            // The venue closes the connection after its last response.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(types),
            Err(error) => return Err(error),
        }
    }
}

/// The records of a session's requests, once the journal has `count` of them or the end of its connection.
fn records(journal: &Path, session: SessionId, count: usize) -> Checked<Vec<Vec<u8>>> {
    let storage = DirectStorage::open(journal)?;
    let mut reader = JournalReader::concurrent(storage.clone(), &read_meta(&storage)?, ReadOptions::ALL);
    let until = Instant::now() + TIMEOUT;
    let mut records = Vec::new();
    while Instant::now() < until && records.len() <= count {
        let Some(batch) = reader.next_batch()? else {
            std::thread::sleep(Duration::from_millis(2));
            continue;
        };
        let mut rest = batch.body();
        while let Ok((record, after)) = Record::parse(rest) {
            rest = after;
            match record.header().kind {
                _ if record.header().source.session != session => {}
                Kind::LOGIN => {}
                Kind::LOGOUT | Kind::DISCONNECT => return Ok(records),
                _ => records.push(samples::without_source(record.bytes())),
            }
        }
    }
    Ok(records)
}

fn compare(samples: &[Sample], records: &[Vec<u8>]) -> Result<(), String> {
    for (at, Sample { request, record }) in samples.iter().enumerate() {
        let found = records.get(at);
        if found != Some(record) {
            return Err(format!(
                "the request {} (type {}) has become {}, instead of {}",
                hex::encode(request),
                char::from(request[0]),
                found.map_or("no record".to_owned(), |found| format!("the record {}", hex::encode(found))),
                hex::encode(record),
            ));
        }
    }
    if records.len() > samples.len() {
        Err("the log has more records than there were requests".to_owned())
    } else {
        Ok(())
    }
}
