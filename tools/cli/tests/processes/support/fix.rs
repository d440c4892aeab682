//! A FIX translator as a child process, and its clients.

use crate::support::fixture::{Fixture, plan};
use crate::support::process::binary;
use crate::support::raw::{Raw, order};
use crate::venue::VenueOptions;
use lockstep_fix::testing::{Client, Received, connect};
use lockstep_fix::time::{Now, format_timestamp};
use lockstep_record::Side;
use lockstep_runtime::process::signals;
use lockstep_venue_runner::child::{Running, WithDeadline};
use lockstep_venue_runner::process::{VenueProcess, free_addresses};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

/// A translator whose addresses stay the same across restarts.
pub struct Translator {
    pub address: SocketAddr,
    metrics: SocketAddr,
    pub config: PathBuf,
    pub process: Running,
}

impl Translator {
    /// `more` has further lines of the configuration. The default timeouts could expire on a loaded host.
    pub fn start_with(directory: &Path, gateway: SocketAddr, more: &str) -> Self {
        let [address, metrics] = free_addresses(2).expect("addresses")[..] else { unreachable!() };
        let mut text = format!("listen = \"{address}\"\nmetrics_listen = \"{metrics}\"\ngateways = [\"{gateway}\"]\n");
        for key in ["gateway_timeout", "stall_timeout", "stale_after"].iter().filter(|key| !more.contains(*key)) {
            text += &format!("{key} = \"10m\"\n");
        }
        let config = directory.join("fix.toml");
        fs::write(&config, text + more).expect("a writable directory");
        Self { address, metrics, process: spawn(&config), config }
    }

    pub fn stop(&mut self) {
        signals::terminate(self.process.id()).expect("a signal");
        let output = self.process.finish().expect("an exit");
        assert!(output.status.success(), "{output:?}");
    }

    pub fn kill(&mut self) {
        signals::kill(self.process.id()).expect("a signal");
        self.process.finish().expect("an exit");
    }

    /// After [`Self::stop`] or [`Self::kill`].
    pub fn restart(&mut self) {
        self.process = spawn(&self.config);
    }

    /// `name` has no prefix. A metric without a sample is 0.
    pub fn metric(&self, name: &str) -> u64 {
        let mut stream = connect(self.metrics);
        let mut text = String::new();
        stream.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").expect("a request");
        stream.read_to_string(&mut text).expect("a response");
        let value = text.lines().find_map(|line| line.strip_prefix(&format!("lockstep_fix_{name} ")));
        value.map_or(0, |value| value.parse().expect("a number"))
    }
}

fn spawn(config: &Path) -> Running {
    let mut command = Command::new(binary());
    let mut process = command.args(["fix", "--end-with-parent", "--config"]).arg(config).start().expect("a process");
    process.wait_for_line("fix: listening on ").expect("it listens");
    process
}

/// A single node with a translator directly in front of it.
pub struct Setup {
    pub translator: Translator,
    pub venue: VenueProcess,
    pub fixture: Fixture,
}

impl Setup {
    pub fn new(more: &str) -> Self {
        let (fixture, venue) = Fixture::serving(fixed_address(plan()));
        Self { translator: Translator::start_with(&fixture.directory.path, venue.address, more), venue, fixture }
    }

    pub fn password(&self) -> &str {
        &self.fixture.directory.password
    }

    pub fn connect(&self, user: &str) -> Client {
        Client::connect(self.translator.address, user)
    }

    pub fn log_on(&self, user: &str) -> Client {
        let mut client = self.connect(user);
        client.log_on(self.password()).assert_has("35=A|34=1");
        client
    }

    pub fn log_on_again(&self, client: &mut Client) -> Received {
        client.reconnect(self.translator.address);
        client.log_on(self.password())
    }

    /// Fills the order of [`buy`] from an OUCH session.
    pub fn sell(&self) {
        let mut seller = Raw::logged_in(self.venue.address, &self.fixture.directory, 4, 0);
        seller.message(&order(1, Side::Sell, 10_000));
        seller.receive_for(b'E', 1);
    }
}

pub fn fixed_address(plan: VenueOptions) -> VenueOptions {
    VenueOptions { listen: free_addresses(1).expect("an address")[0].to_string(), ..plan }
}

/// Enters an order for 100 AAPL at 1, and returns its acknowledgement.
#[track_caller]
pub fn buy(client: &mut Client<impl Read + Write>, id: &str) -> Received {
    let time = format_timestamp(Now::read().unix_ns);
    client.send(&format!("35=D|11={id}|55=AAPL|54=1|38=100|40=2|44=1|60={}", time.escape_ascii()));
    client.receive().assert_has(&format!("35=8|150=0|11={id}")).clone()
}

#[track_caller]
pub fn assert_logout(message: &Received, text: &str) {
    assert!(message.assert_has("35=5").get(58).is_some_and(|it| it.contains(text)), "{message}");
}

fn tls_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/processes/support/fix_tls").join(name)
}

pub fn tls_settings() -> String {
    format!("[tls]\ncertificate = {:?}\nkey = {:?}", tls_file("certificate.pem"), tls_file("key.pem"))
}

pub fn tls_client(setup: &Setup, user: &str) -> Client<rustls::StreamOwned<rustls::ClientConnection, TcpStream>> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(tls_file("certificate.pem")).expect("PEM")).expect("a certificate");
    let config = rustls::ClientConfig::builder_with_provider(Arc::new(rustls_graviola::default_provider()));
    let config = config.with_safe_default_protocol_versions().expect("versions").with_root_certificates(roots);
    let tls = rustls::ClientConnection::new(Arc::new(config.with_no_client_auth()), "localhost".try_into().unwrap());
    Client::over(rustls::StreamOwned::new(tls.expect("a client"), connect(setup.translator.address)), user)
}
