//! Builds other versions of the binary, and upgrades a cluster between each of them and this one
//! (tools/cli/tests/processes/upgrades/releases.rs, tools/checks/trials/upgrade_trial.py and distance_trial.py).

use crate::cargo::{host, release_binary, target_dir};
use crate::interop::interop_python;
use crate::seed::fresh_seed;
use crate::transcript::{Transcript, expected_skips};
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use xshell::{Shell, cmd};

const RELEASES: &str = include_str!("../releases.txt");
/// Enables the feature `future` of the state machine, and adds an admin command for its record.
const TRIAL_PATCH: &str = "engine/core/next-release/trial.patch";

pub fn ci(sh: &Shell) -> Result<()> {
    previous_minor_release(RELEASES, env!("CARGO_PKG_VERSION"))?;
    Ok(cmd!(sh, "git apply --check {TRIAL_PATCH}").run()?)
}

pub fn nightly(sh: &Shell) -> Result<()> {
    test(sh, &build(sh, "HEAD", Some(TRIAL_PATCH))?, "the_trial_build")?;
    let (binary, commit) = build_previous_release(sh)?;
    test(sh, &binary, "a_release")?;
    trial(sh, "upgrade", &binary, commit)?;
    bypassed_links(sh, &binary)
}

/// The trial of kernel bypass between voters, with a rolling upgrade from `earlier`.
fn bypassed_links(sh: &Shell, earlier: &Path) -> Result<()> {
    let lockstep = release_binary(sh)?;
    let output = target_dir(sh).join("trials/upgrade_to_bypass");
    let seed = fresh_seed()?.to_string();
    let command = cmd!(sh, "timeout 1800 python3 tools/checks/trials/trial.py {lockstep} {output} bypassed_links");
    Transcript::of(command.args(["--seed", &seed, "--earlier"]).arg(earlier))?.check_skips(&[])
}

pub fn distance(sh: &Shell) -> Result<()> {
    let (binary, commit) = build_previous_release(sh)?;
    trial(sh, "distance", &binary, commit)
}

/// Returns the binary and the commit of the previous minor release.
fn build_previous_release(sh: &Shell) -> Result<(PathBuf, &'static str)> {
    let (version, commit) = previous_minor_release(RELEASES, env!("CARGO_PKG_VERSION"))?;
    let binary = cached_build(sh, commit)?;
    let printed = cmd!(sh, "{binary} --version").read()?;
    ensure!(
        printed.split(' ').nth(1) == Some(version),
        "commit {commit} is not release {version}: it prints {printed}"
    );
    Ok((binary, commit))
}

/// Runs a trial with the binary of an earlier commit, and with its Python package for the example wallet.
fn trial(sh: &Shell, name: &str, earlier: &Path, commit: &str) -> Result<()> {
    let temporary = sh.create_temp_dir()?;
    let package = temporary.path();
    let archive = package.join("tar");
    cmd!(sh, "git archive --output {archive} {commit}:net/python").run()?;
    cmd!(sh, "tar --extract --file {archive} --directory {package}").run()?;
    let python = interop_python(sh)?;
    let lockstep = release_binary(sh)?;
    let output = target_dir(sh).join("trials").join(name);
    let seed = fresh_seed()?.to_string();
    let script = format!("tools/checks/trials/{name}_trial.py");
    let command = cmd!(sh, "timeout 1800 {python} {script} {lockstep} {output} --earlier {earlier} --seed {seed}");
    Transcript::of(command.arg("--earlier-python").arg(package))?.check_skips(&[])
}

/// The version and the commit of the last release in the list.
pub fn last_release() -> Result<Option<(&'static str, &'static str)>> {
    Ok(releases(RELEASES)?.pop())
}

/// The version and the commit of the latest patch release of the minor release before `this_version`.
fn previous_minor_release<'a>(text: &'a str, this_version: &str) -> Result<(&'a str, &'a str)> {
    let [major, minor, _] = numbers(this_version)?;
    let mut earlier = Vec::new();
    for release in releases(text)? {
        let version = numbers(release.0)?;
        if version < [major, minor, 0] {
            earlier.push((version, release));
        }
    }
    match earlier.into_iter().max() {
        // The first release of a major version follows whichever release was the latest.
        Some((version, release)) if minor == 0 || version[..2] == [major, minor - 1] => Ok(release),
        _ => anyhow::bail!("tools/checks/xtask/releases.txt lacks the minor release before {this_version}"),
    }
}

fn numbers(version: &str) -> Result<[u16; 3]> {
    let numbers: Option<Vec<u16>> = version.trim_end_matches("-dev").split('.').map(|it| it.parse().ok()).collect();
    numbers.and_then(|it| it.try_into().ok()).with_context(|| format!("{version} is not a version X.Y.Z"))
}

/// The version and the commit of each release.
fn releases<'a>(text: &'a str) -> Result<Vec<(&'a str, &'a str)>> {
    let is_id = |id: &str| id.len() == 40 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    let parse = |line: &'a str| {
        let release = line.split_once(' ').filter(|(_, commit)| is_id(commit));
        release.with_context(|| {
            format!("tools/checks/xtask/releases.txt: expected `VERSION COMMIT`, with 40 digits: {line}")
        })
    };
    let lines = text.lines().filter(|it| !it.is_empty() && !it.starts_with('#'));
    lines.map(parse).collect()
}

/// Builds a commit, unless an earlier run has kept its binary.
fn cached_build(sh: &Shell, commit: &str) -> Result<PathBuf> {
    let directory = sh.create_dir(target_dir(sh).join("releases").join(commit))?;
    let binary = directory.join("lockstep");
    if !binary.exists() {
        // An interrupted copy must not count as the binary.
        let partial = directory.join("partial");
        sh.copy_file(build(sh, commit, None)?, &partial)?;
        std::fs::rename(partial, &binary)?;
    }
    Ok(binary)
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
    fn the_latest_patch_of_the_previous_minor_release_is_chosen() {
        let id = "a".repeat(40);
        let versions = ["0.2.0", "0.3.0", "0.3.10", "0.4.0", "0.3.9", "0.2.1"];
        let text = String::from_iter(versions.map(|version| format!("# comment\n{version} {id}\n")));
        for (this, previous) in [("0.4.0-dev", "0.3.10"), ("0.4.1", "0.3.10"), ("0.5.0", "0.4.0"), ("1.0.0", "0.4.0")] {
            assert_eq!(previous_minor_release(&text, this).unwrap(), (previous, &*id), "{this}");
        }
        assert!(previous_minor_release(&text, "0.6.0-dev").is_err());
    }

    #[test]
    fn a_later_version_needs_the_full_id_of_a_release() {
        assert!(previous_minor_release("# comment\n", "0.2.0-dev").is_err());
        assert!(previous_minor_release("0.1.0 abc123\n", "0.2.0-dev").is_err());
    }
}
