//! Builds other versions of the binary, and upgrades a cluster between each of them and this one
//! (tools/cli/tests/processes/releases.rs, tools/checks/trials/upgrade_trial.py).

use crate::cargo::{host, release_binary, target_dir};
use crate::seed::fresh_seed;
use crate::transcript::{Transcript, expected_skips};
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use xshell::{Shell, cmd};

const RELEASES: &str = include_str!("../releases.txt");
/// Enables the feature `future` of the state machine, and adds an admin command for its record.
const TRIAL_PATCH: &str = "engine/core/future/trial.patch";

pub fn ci(sh: &Shell) -> Result<()> {
    releases(RELEASES, env!("CARGO_PKG_VERSION"))?;
    Ok(cmd!(sh, "git apply --check {TRIAL_PATCH}").run()?)
}

pub fn nightly(sh: &Shell) -> Result<()> {
    test(sh, &build(sh, "HEAD", Some(TRIAL_PATCH))?, "the_trial_build")?;
    let releases = releases(RELEASES, env!("CARGO_PKG_VERSION"))?;
    println!("{} earlier releases", releases.len());
    for (version, commit) in releases {
        let binary = build(sh, commit, None)?;
        let printed = cmd!(sh, "{binary} --version").read()?;
        ensure!(
            printed.split(' ').nth(1) == Some(version),
            "commit {commit} is not release {version}: it prints {printed}"
        );
        test(sh, &binary, "a_release")?;
        // The first release has neither FIX nor funded accounts.
        if version != "0.1.0" {
            trial(sh, &binary)?;
        }
    }
    Ok(())
}

fn trial(sh: &Shell, earlier: &Path) -> Result<()> {
    let lockstep = release_binary(sh)?;
    let output = target_dir(sh).join("trials/upgrade");
    let seed = fresh_seed()?.to_string();
    let script = "tools/checks/trials/upgrade_trial.py";
    let command = cmd!(sh, "timeout 1800 python3 {script} {lockstep} {output} --earlier {earlier} --seed {seed}");
    Transcript::of(command)?.check_skips(&[])
}

/// Its version and its commit.
pub fn last_release() -> Result<Option<(&'static str, &'static str)>> {
    Ok(releases(RELEASES, env!("CARGO_PKG_VERSION"))?.pop())
}

/// The version and the commit of each release. The list is empty until the commit after the first release.
fn releases<'a>(text: &'a str, this_version: &str) -> Result<Vec<(&'a str, &'a str)>> {
    let is_id = |id: &str| id.len() == 40 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    let parse = |line: &'a str| {
        let release = line.split_once(' ').filter(|(_, commit)| is_id(commit));
        release.with_context(|| {
            format!("tools/checks/xtask/releases.txt: expected `VERSION COMMIT`, with 40 digits: {line}")
        })
    };
    let lines = text.lines().filter(|it| !it.is_empty() && !it.starts_with('#'));
    let releases: Vec<_> = lines.map(parse).collect::<Result<_>>()?;
    ensure!(
        !releases.is_empty() || this_version.trim_end_matches("-dev") == "0.1.0",
        "tools/checks/xtask/releases.txt lacks the commit of release 0.1.0"
    );
    Ok(releases)
}

/// Builds a commit in a temporary copy. The next call overwrites the binary.
///
/// The target directory is not the workspace's, where a later build would reuse these artifacts.
fn build(sh: &Shell, commit: &str, patch: Option<&str>) -> Result<PathBuf> {
    let temporary = sh.create_temp_dir()?;
    let target = target_dir(sh).join("upgrade");
    let archive = temporary.path().join("tar");
    let sources = temporary.path().join("sources");
    let archived = cmd!(sh, "git archive --output {archive} {commit}").run();
    archived.context("a shallow clone needs `git fetch --unshallow`")?;
    let _directory = sh.push_dir(sh.create_dir(sources)?);
    let _variables = [
        sh.push_env("CARGO_TARGET_DIR", &target),
        sh.push_env("CARGO_BUILD_BUILD_DIR", &target),
        // Git must not find a repository above the copy.
        sh.push_env("GIT_CEILING_DIRECTORIES", temporary.path()),
    ];
    // With the commit's modification times, cargo would find the artifacts of another commit fresh.
    cmd!(sh, "tar --extract --touch --file {archive}").run()?;
    if let Some(patch) = patch {
        cmd!(sh, "git apply {patch}").run()?;
    }
    cmd!(sh, "cargo build --locked --package lockstep").run()?;
    Ok(target.join(host(sh)?).join("debug/lockstep"))
}

fn test(sh: &Shell, other: &Path, name: &str) -> Result<()> {
    let command =
        cmd!(sh, "cargo test --workspace --locked --test processes -- --show-output --ignored releases::{name}");
    Transcript::of(command.env("LOCKSTEP_OTHER_BINARY", other))?.check_tests(&expected_skips(sh)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_version_needs_the_full_id_of_a_release() {
        let id = "a".repeat(40);
        let text = format!("# comment\n0.1.0 {id}\n");
        assert_eq!(releases(&text, "0.2.0-dev").unwrap(), [("0.1.0", &*id)]);
        assert!(releases("# comment\n", "0.1.0").unwrap().is_empty());
        assert!(releases("# comment\n", "0.1.0-dev").unwrap().is_empty());
        assert!(releases("# comment\n", "0.2.0-dev").is_err());
        assert!(releases("0.1.0 abc123\n", "0.2.0-dev").is_err());
    }
}
