use super::*;
use clap::Parser;
use lockstep_admin_api::protocol::JoinPeer;
use lockstep_cluster::fencing::{marker, timeline};
use lockstep_config::{feed_directory, stream_directory};
use lockstep_journal::directory::{HardStateFile, JournalMeta, read_meta};
use lockstep_journal::storage::DirectStorage;
use lockstep_runtime::fatal::ExitCode;
use tempfile::TempDir;

const OLD_FILE: &str = r#"# A comment of the operator.
[data]
directory = "data"
log_buffer = "buffer"
[network]
listen = "0.0.0.0:7000"
[archive]
directory = "copy"
[cluster]
node = 3
key_file = "cluster.key"
standbys = [4]
nodes = [
  { node = 3, address = "127.0.0.3:7100", clients = "a3:7000" },
  { node = 4, address = "127.0.0.4:9501", clients = "127.0.0.4:9001" },
]
"#;

#[derive(Parser)]
struct Line {
    #[arg(long, global = true)]
    config: Option<PathBuf>,
    #[command(subcommand)]
    command: Join,
}

#[derive(clap::Subcommand)]
enum Join {
    Join(JoinArguments),
}

/// The feed and the monitor of the copy were on the other node's address, which this host cannot bind.
#[test]
fn a_copied_file_gets_this_hosts_address_for_its_feed_and_monitor() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("venue.toml");
    let listeners = "[feed]\nlisten = '10.0.0.3:9100'\nnetworks = ['10.0.0.8']\n[monitor]\nlisten = '10.0.0.3:9190'\n";
    fs::write(&path, OLD_FILE.replace("127.0.0.", "10.0.0.") + listeners).unwrap();
    let id = Machine::new().view.cluster;
    let line = format!("lockstep join 5 --peers 3=10.0.0.3:7100 --host 10.0.0.5 --cluster-id {id}");
    let Join::Join(arguments) = Line::parse_from(line.split(' ')).command;
    let config = new_file(&arguments, &path, Some(&Config::load(&path).unwrap())).unwrap().config().unwrap();
    let feed = config.feed.unwrap();
    assert_eq!([feed.listen, config.monitor.listen].map(|it| it.to_string()), ["10.0.0.5:9100", "10.0.0.5:9190"]);
    assert_eq!(Vec::from_iter(feed.networks.into_iter().map(String::from)), ["10.0.0.8/32", "10.0.0.5/32"]);
}

/// The machine of node 3, and its cluster after the promotion of node 4.
struct Machine {
    directory: TempDir,
    path: PathBuf,
    old: Config,
    view: JoinView,
}

impl Machine {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("venue.toml");
        fs::write(&path, OLD_FILE).unwrap();
        write_private(&directory.path().join("cluster.key"), &[7; 32]).unwrap();
        let mut old = Config::load(&path).unwrap();
        // The ids of a cluster that began as a single node are not those of its key.
        let cluster = "12".repeat(32);
        old.cluster.join = Some(cluster.parse().unwrap());
        lockstep_node::format_journal(&old).unwrap();
        fs::create_dir(stream_directory(&old)).unwrap();
        fs::create_dir(feed_directory(&old)).unwrap();
        fs::write(directory.path().join("buffer"), "orders").unwrap();
        let view = JoinView {
            cluster,
            timeline: timeline::next_timeline(0, 1 << 60, 1),
            peers: vec![JoinPeer {
                node: 4,
                address: "127.0.0.4:9501".to_owned(),
                clients: "127.0.0.4:9001".to_owned(),
            }],
            settings: vec!["journal.segment_bytes=8MiB".to_owned()],
        };
        Self { directory, path, old, view }
    }

    fn arguments(&self, previous: Option<u64>) -> JoinArguments {
        let line = command_line(5, previous, &self.view);
        let Join::Join(arguments) = Line::parse_from(line.split(' ')).command;
        arguments
    }

    fn join(&self, previous: Option<u64>) -> Result<String, Fatal> {
        prepare(&self.arguments(previous), &self.path, &mut || Ok(()))
    }

    /// Does what `serve` does first. Returns the metadata of the journal, if there is one.
    fn start(&self) -> Option<JournalMeta> {
        let config = Config::load(&self.path).unwrap();
        first_start::create_journal(&config).unwrap();
        read_meta(&DirectStorage::open(&journal_directory(&config)).ok()?).ok()
    }

    #[track_caller]
    fn assert_refused(&self, previous: Option<u64>, reason: &str) {
        let why = self.join(previous).unwrap_err().message;
        assert!(why.contains(reason), "{why}");
        assert_eq!(fs::read_to_string(&self.path).unwrap(), OLD_FILE);
        assert_eq!(set_aside::leftovers(&self.old).len(), 4);
    }
}

/// Crashes before each step in turn, lets a supervisor start the node, and repeats the command.
#[test]
fn interrupted_join_resumes() {
    for crashes_at in 0.. {
        let machine = Machine::new();
        let old = machine.start().unwrap();
        let mut steps = 0..crashes_at;
        let first = prepare(&machine.arguments(Some(3)), &machine.path, &mut || {
            let crash = Fatal::new(ExitCode::Io, "a power cut");
            steps.next().map(drop).ok_or(crash)
        });
        if first.is_err() {
            let found = machine.start();
            assert!(found.is_none_or(|it| it == old), "node 3 got a new journal");
        }
        machine.join(Some(3)).unwrap();
        let new = machine.start().unwrap();
        assert_ne!(new.journal_id, old.journal_id);
        assert_eq!((new.cluster_id, new.timeline_id), (old.cluster_id, old.timeline_id));
        assert_eq!(new.segment_data_length, 8 << 20);
        for kept in ["data/journal", "data/streams", "data/feed", "buffer", "venue.toml"] {
            let kept = machine.directory.path().join(format!("{kept}.aside-3"));
            assert!(kept.exists(), "{kept:?} after crash {crashes_at}");
        }
        let config = Config::load(&machine.path).unwrap();
        let this = config.cluster.this_node().unwrap();
        assert_eq!((this.node, config.cluster.previous_node), (5, Some(3)));
        assert_eq!(this.address.to_string(), "127.0.0.3:7100");
        assert_eq!(config.network.listen, machine.old.network.listen);
        assert!(config.archive.directory.unwrap().ends_with("copy/node-5"));
        let text = fs::read_to_string(&machine.path).unwrap();
        assert!(text.starts_with("# A comment of the operator."), "{text}");
        if first.is_ok() {
            assert_eq!(crashes_at, 7, "a step was not tried");
            return;
        }
    }
}

/// Regression: the old node ran again after an interrupted command. The next one overwrote the log buffer that was set
/// aside, and then failed for ever on the streams.
#[test]
fn nothing_that_was_set_aside_is_overwritten() {
    let machine = Machine::new();
    let at = |name| machine.directory.path().join(name);
    fs::write(at("buffer.aside-3"), "earlier orders").unwrap();
    fs::create_dir_all(at("data/streams.aside-3/day")).unwrap();
    machine.join(Some(3)).unwrap();
    assert_eq!(fs::read(at("buffer.aside-3")).unwrap(), b"earlier orders");
    assert_eq!(fs::read(at("buffer.aside-3.again")).unwrap(), b"orders");
}

/// The command may stay in a unit file. It must not give a node that has voted an empty journal.
#[test]
fn repeated_join_does_not_replace_a_lost_journal() {
    let machine = Machine::new();
    machine.join(Some(3)).unwrap();
    assert!(machine.start().is_some());
    fs::remove_dir_all(&machine.old.data.directory).unwrap();
    machine.join(Some(3)).unwrap();
    assert_eq!(machine.start(), None);
}

#[test]
fn a_journal_that_may_be_needed_is_not_set_aside() {
    let mut machine = Machine::new();
    machine.assert_refused(None, "belongs to node 3");
    machine.assert_refused(Some(2), "belongs to node 3");
    machine.view.peers[0].node = 3;
    machine.assert_refused(Some(3), "which is a member");
    machine.view.peers[0].node = 4;
    let cluster = std::mem::replace(&mut machine.view.cluster, "34".repeat(32));
    machine.assert_refused(Some(3), "another cluster");
    machine.view.cluster = cluster;

    let key = machine.directory.path().join("cluster.key");
    fs::remove_file(&key).unwrap();
    machine.assert_refused(Some(3), "a copy of the cluster's key");
    write_private(&key, &[7; 32]).unwrap();

    // Both nodes were promoted, and each lists the other one as fenced.
    let journal = journal_directory(&machine.old);
    let storage = DirectStorage::open(&journal).unwrap();
    let mut file = HardStateFile::open(&storage, &read_meta(&storage).unwrap()).unwrap();
    let mut state = *file.state();
    state.membership.voters[0] = 3;
    state.membership.timeline_id = timeline::next_timeline(0, 1 << 60, 2);
    file.store(&state).unwrap();
    machine.assert_refused(Some(3), "may be the only valid one");
    fs::write(journal.join(marker::NAME), "").unwrap();
    machine.join(Some(3)).unwrap();
}

#[test]
fn a_file_that_was_copied_from_a_peer_gets_new_addresses() {
    let machine = Machine::new();
    fs::remove_dir_all(&machine.old.data.directory).unwrap();
    fs::remove_file(machine.directory.path().join("buffer")).unwrap();
    fs::write(&machine.path, OLD_FILE.replace("\nnode = 3", "\nnode = 4")).unwrap();
    machine.join(None).unwrap();
    let config = Config::load(&machine.path).unwrap();
    let this = config.cluster.this_node().unwrap();
    assert_eq!(this.address.to_string(), "127.0.0.4:9502");
    assert_eq!(config.network.listen.to_string(), "127.0.0.4:7000");
}
