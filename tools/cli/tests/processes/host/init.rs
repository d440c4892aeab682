//! Compares the files that `lockstep init` lists with those that it has created, and cuts the power after it.

use crate::support::process::{shell, succeed};
use lockstep_venue_runner::child::WithDeadline;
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
        let is_key = Path::new(name).extension().is_some_and(|it| it == "key" || it == "token");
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
    check("", "lockstep init --system --preset continuous --hosts 10.0.0.1,10.0.0.2 --gateways 10.0.0.8");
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

/// Mounts a new file system at `before`, which writes only what is synced.
const MOUNT: &str = "truncate -s 32M disk.image
    mkfs.ext4 -q -F -E lazy_itable_init=0,lazy_journal_init=0 disk.image
    mkdir before after
    mount -o loop,commit=600 disk.image before
    mkdir -p before/etc/lockstep{,-gateway,-fix,-feed}
    sync --file-system before";

/// Mounts at `after` what a power loss would leave of `before`, and compares their contents and modes.
const CUT: &str = "touch before/unsynced
    cp disk.image cut.image
    mount -o loop cut.image after
    rm before/unsynced
    if [ -e after/unsynced ]; then echo 'the cut has lost nothing' >&2; exit 1; fi
    diff --recursive --brief before after >&2
    modes() { find $1 -printf '%P %m\\n' | sort; }
    diff <(modes before) <(modes after) >&2";

/// Regression: a single node's `venue.toml` was empty, although the node had acknowledged orders. The packaged
/// services could no longer read their files.
#[test]
fn a_power_loss_after_init_loses_nothing_of_its_files() {
    let run = |script: &str| {
        let directory = tempfile::tempdir().expect("temporary directory");
        let mut command = shell(r#"unshare --mount bash -e -c "$SCRIPT""#, directory.path());
        command.env("SCRIPT", script).output_in_time().expect("bash runs")
    };
    let probe = run(MOUNT);
    if !probe.status.success() {
        println!("SKIP: a small disk cannot be mounted here: {}", String::from_utf8_lossy(&probe.stderr).trim());
        return;
    }
    for init in [
        "lockstep init --preset continuous",
        "lockstep init && lockstep init --gateways 10.0.0.8",
        "lockstep init --preset continuous --hosts a,b,c --standbys d",
        "unshare --mount sh -c 'mount --bind etc /etc && lockstep init --system --preset continuous'",
    ] {
        let output = run(&format!("{MOUNT}\n(cd before && {init})\n{CUT}"));
        assert!(output.status.success(), "{init}: {}", String::from_utf8_lossy(&output.stderr));
    }
}
