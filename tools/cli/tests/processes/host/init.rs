//! Compares the files that `lockstep init` lists with those that it has created.

use crate::support::process::{shell, succeed};
use lockstep_testkit::child::WithDeadline;
use std::collections::BTreeSet;
use std::path::Path;

/// Runs `before` and then `init` in an empty directory. A listed path in /etc refers to its subdirectory `etc`.
#[track_caller]
fn check(before: &str, init: &str) {
    let directory = tempfile::tempdir().expect("temporary directory");
    let run = |script| succeed(&mut shell(script, directory.path()));
    let files = || BTreeSet::from_iter(run("find . -type f -printf '%P\\n'").lines().map(str::to_owned));
    run(before);
    let existing = files();
    let printed = run(init);
    let mut listed = Vec::new();
    for line in printed.lines().skip(1).take_while(|line| !line.is_empty()) {
        let name = line.split_whitespace().next().expect("a path").trim_start_matches('/');
        let bytes = std::fs::read(directory.path().join(name)).unwrap_or_else(|why| panic!("{name}: {why}"));
        let is_key = Path::new(name).extension().is_some_and(|it| it == "key");
        let has_hashes = String::from_utf8_lossy(&bytes).contains("$argon2id$");
        assert_eq!(line.contains("secret"), is_key || has_hashes, "{line}");
        listed.push(name.to_owned());
    }
    listed.sort();
    assert_eq!(listed, Vec::from_iter(&files() - &existing), "{printed}");
}

/// Regression: it omitted `trading.toml` and two keys, named a `fix.toml` that it had only kept, and listed no files
/// for a cluster.
#[test]
fn init_lists_exactly_the_files_that_it_wrote_and_marks_the_secrets() {
    check("", "lockstep init --preset continuous");
    check("touch fix.toml trading.key", "lockstep init --preset continuous");
    check("touch gateway.toml", "lockstep init");
    check("mkdir a", "lockstep init --config a/b.toml");
    check("lockstep init", "lockstep init --gateways 10.0.0.8,10.0.0.9");
    check("", "lockstep init --preset continuous --hosts a,b,c --standbys d --gateways e,f");
    check("lockstep init", "lockstep init --system --hosts a --template venue.toml");
}

#[test]
fn init_lists_the_files_of_the_packaged_services() {
    if !shell("unshare --mount true", Path::new("/")).output_in_time().expect("bash runs").status.success() {
        println!("SKIP: this host does not allow mount namespaces");
        return;
    }
    check(
        "mkdir -p etc/lockstep{,-gateway,-fix,-feed}",
        "unshare --mount sh -c 'mount --bind etc /etc && lockstep init --system --preset continuous'",
    );
}
