//! Runs every command of docs/tutorial/first-venue.md, as a reader would type it.

use crate::common::binary;
use lockstep_testkit::child::WithDeadline;
use std::fmt::Write;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

const TUTORIAL: &str = include_str!("../../../../docs/tutorial/first-venue.md");

/// Returns the text of each fenced block of a language, in order.
pub fn blocks(document: &'static str, language: &str) -> Vec<&'static str> {
    let begin = format!("```{language}\n");
    let parts = document.split(&begin).skip(1);
    parts.map(|part| part.split("```").next().unwrap_or_default()).collect()
}

pub fn free_port() -> String {
    TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a free port").port().to_string()
}

/// Runs blocks of commands as one script, with the venue at `port`. Returns what they printed.
pub fn run_as_written(shell: &[&str], directory: &Path, port: &str) -> String {
    let mut script = "set -e\n".to_owned();
    for line in shell.iter().flat_map(|block| block.lines()) {
        let line = line
            .replace("PASSWORD_OF_ALFA01", "$(awk '/ALFA01/ {print $2}' init.txt)")
            .replace("PASSWORD_OF_BETA01", "$(awk '/BETA01/ {print $2}' init.txt)");
        match line.as_str() {
            // The test keeps the values that the tutorial tells the reader to keep. Port and directory are replaced by
            // those of this machine.
            init if init.starts_with("lockstep init") => {
                let _ = writeln!(script, "{init} | tee init.txt");
                let _ = writeln!(
                    script,
                    "sed -i 's/:9001/:{port}/; s/:9100/:0/; s/^\\[acknowledge\\]/&\\nallow_volatile = true/' venue.toml"
                );
            }
            _ => script += &format!("{line}\n"),
        }
        if line.ends_with('&') {
            script += "trap 'kill -9 %1 2>/dev/null || true' EXIT\n\
                 for i in $(seq 600); do grep -q 'listening on' serve.log && break; sleep 0.1; done\n";
        }
    }
    let path = std::env::var("PATH").unwrap_or_default();
    let bin = binary().parent().expect("a directory").display();
    let output = Command::new("bash")
        .args(["-c", &script])
        .current_dir(directory)
        .env("PATH", format!("{bin}:{path}"))
        .output_in_time()
        .expect("bash");
    let printed = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{printed}\n{errors}");
    printed.into_owned()
}

/// Documented commands go stale unless a test runs them.
#[test]
fn every_command_of_the_tutorial_works_as_written() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let (commands, outputs) = (blocks(TUTORIAL, "sh"), blocks(TUTORIAL, "text"));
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
}
