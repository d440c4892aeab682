//! The venue of `lockstep init --preset continuous` with a backup, for tests that follow the guides.

use crate::support::fixture::Fixture;
use crate::support::process::{shell, succeed};
use crate::support::wait::wait_until;
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::child::WithDeadline;
use std::fs;

pub struct Preset {
    pub fixture: Fixture,
    /// Defines the shell functions `alfa` and `beta`, which are `lockstep order` for each user.
    functions: String,
}

impl Preset {
    /// The node is not started. Its backup is in `copy`, as in docs/how-to/backup.md.
    pub fn new() -> Self {
        let (fixture, users) = Fixture::initialized_with(&["--preset", "continuous"]);
        let address = lockstep_venue_runner::process::free_addresses(1).expect("an address")[0];
        let config = fs::read_to_string(fixture.directory.config()).expect("read");
        let config = config.replace("directory = \"archive\"", "directory = \"copy\"\ncontinuous = true");
        fs::write(fixture.directory.config(), config.replacen("127.0.0.1:0", &address.to_string(), 1)).expect("write");
        let function = |(user, password): (&str, String)| {
            let name = user[..4].to_lowercase();
            format!("{name}() {{ LOCKSTEP_PASSWORD={password} lockstep order --user {user} \"$@\"; }}\n")
        };
        Self { fixture, functions: users.map(function).concat() }
    }

    /// Runs a script that must succeed. Returns its standard output.
    #[track_caller]
    pub fn run(&self, script: &str) -> String {
        let printed = succeed(&mut shell(&(self.functions.clone() + script), &self.fixture.directory.path));
        // A failed test shows the whole session.
        println!("$ {script}\n{printed}");
        printed
    }

    /// Runs a script that must exit with `code`. Returns all its output.
    #[track_caller]
    pub fn exits_with(&self, code: i32, script: &str) -> String {
        let output = shell(&(self.functions.clone() + script), &self.fixture.directory.path).output_in_time();
        let output = output.expect("bash");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(code), "{script}\n{text}");
        text
    }

    pub fn await_backup(&self) {
        let applied = self.fixture.counter(CounterId::AppliedSequence);
        wait_until("the backup has caught up", || self.fixture.counter(CounterId::BackupSequence) >= applied);
    }

    /// Removes all that the stopped node has, except for the backup.
    pub fn lose_disk(&self) {
        fs::remove_dir_all(self.fixture.directory.data()).expect("remove the data");
        let _ = fs::remove_file(self.fixture.directory.log_buffer());
    }
}

/// Checks that `printed` has each line of a guide's `sample`, apart from hashes, times, small numbers and spacing.
/// Three dots in the sample stand for any text.
#[track_caller]
pub fn assert_looks_like(printed: &str, sample: &str) {
    let shape = |line: &str| {
        let is_variable = |word: &str| word.ends_with('Z') || word.len() == 64 || word.parse::<u8>().is_ok();
        Vec::from_iter(
            line.split_whitespace()
                .map(|word| if is_variable(word.trim_end_matches([',', ')', ':'])) { "N" } else { word }),
        )
        .join(" ")
    };
    let printed_shapes = Vec::from_iter(printed.lines().map(shape));
    for line in sample.lines().map(shape) {
        let is_found = printed_shapes.iter().any(|it| line.split('…').all(|part| it.contains(part.trim())));
        assert!(is_found, "the guide has {line:?}, but the output is:\n{printed}");
    }
}
