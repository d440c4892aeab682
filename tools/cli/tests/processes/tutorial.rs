//! Runs every command of docs/tutorial/first-venue.md, as a reader would type it.

use crate::support::guides::{blocks, free_port, run_as_written};
use crate::support::process::{shell, succeed};

const TUTORIAL: &str = include_str!("../../../../docs/tutorial/first-venue.md");
const README: &str = include_str!("../../../../README.md");

/// Documented commands go stale unless a test runs them.
#[test]
fn every_command_of_the_tutorial_works_as_written() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let commands = blocks(TUTORIAL, "sh");
    let outputs = blocks(TUTORIAL, "text");
    assert!(commands.len() >= 7 && outputs.len() >= 2);
    let printed = run_as_written(&commands, directory.path(), &free_port());
    for expected in outputs.into_iter().chain(["BTC-USD is halted", "stopped cleanly"]) {
        assert!(printed.contains(expected), "no {expected:?} in\n{printed}");
    }
    let day_order = printed.matches("249000.00").count();
    assert_eq!(day_order, 1, "the day order is listed after the roll:\n{printed}");
    let hashes: Vec<_> = printed.split(|c: char| !c.is_ascii_hexdigit()).filter(|word| word.len() == 64).collect();
    assert!(
        hashes.len() >= 2 && hashes.iter().all(|hash| *hash == hashes[0]),
        "the replay's hash is not the venue's: {hashes:?}\n{printed}"
    );

    // The README sends its reader to this venue to try the journal tools.
    let tools = blocks(README, "sh").into_iter().find(|block| block.starts_with("lockstep journal"));
    let printed = succeed(&mut shell(tools.expect("the README's commands"), directory.path()));
    assert!(printed.contains("250000.01") && directory.path().join("audit/trades.csv").exists(), "{printed}");
}
