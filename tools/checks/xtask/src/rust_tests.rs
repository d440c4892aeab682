//! Runs every Rust test once: first the README's test command, then what that leaves out (decision 0161).

use crate::cargo::{Executable, dev_tests};
use crate::step::check_each;
use crate::transcript::{Transcript, expected_skips};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::path::{Path, PathBuf};
use xshell::{Shell, cmd};

/// How the test harness reports a test with `#[ignore = "depends on the host: …"]`.
const HOST_TEST: &str = " ... ignored, depends on the host";
/// How it reports a test that the README's command leaves out only to save time.
const SLOW_TEST: &str = " ... ignored, slow: CI runs it";

pub fn run(sh: &Shell) -> Result<()> {
    // The output is parsed.
    let _plain = sh.push_env("CARGO_TERM_COLOR", "never");
    let executables = dev_tests(sh)?;
    let metadata = cmd!(sh, "cargo metadata --locked --no-deps --format-version 1").read()?;
    let targets = targets(&serde_json::from_str(&metadata)?).context("cannot parse the output of `cargo metadata`")?;
    check_complete(&targets, &executables)?;

    // --show-output prints the output of passing tests, which is where they report a skip.
    let readme = Transcript::of(cmd!(sh, "cargo test --locked --no-fail-fast -- --show-output"))?;
    readme.check_tests(&[])?;
    let outputs = outputs_by_executable(readme.text());
    for (path, _) in &outputs {
        let is_shared = executables.iter().any(|it| it.path.ends_with(path));
        ensure!(is_shared, "the README's command has compiled {path} a second time");
    }

    // The step `bypass` runs the tests that need this variable.
    let expected = [expected_skips(sh)?, vec!["LOCKSTEP_BYPASS=1"]].concat();
    let rest = check_each(&executables, |tests| match outputs.iter().find(|(path, _)| tests.path.ends_with(path)) {
        Some((_, output)) => run_ignored_tests(sh, tests, output, &expected),
        None => {
            let transcript = tests.test(sh, &[])?;
            transcript.check_skips(&expected)?;
            run_ignored_tests(sh, tests, transcript.text(), &expected)
        }
    });
    rest.and(run_other_doctests(sh, &targets, &readme))
}

/// Runs the tests that `output` reports as ignored because they are slow or depend on the host.
pub fn run_ignored_tests(sh: &Shell, tests: &Executable, output: &str, expected_skips: &[&str]) -> Result<()> {
    let slow = run_named(sh, tests, &marked_tests(output, SLOW_TEST), &[], expected_skips);
    // One at a time, because the child process of one test would briefly hold the file locks of another.
    slow.and(run_named(sh, tests, &marked_tests(output, HOST_TEST), &["--test-threads=1"], expected_skips))
}

fn run_named(sh: &Shell, tests: &Executable, names: &[&str], options: &[&str], expected_skips: &[&str]) -> Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    let transcript = tests.test(sh, &[&["--ignored", "--exact"], options, names].concat())?;
    ensure!(transcript.contains(&format!("ok. {} passed", names.len())), "not all of {names:?} ran");
    transcript.check_skips(expected_skips)
}

fn run_other_doctests(sh: &Shell, targets: &[Target], readme: &Transcript) -> Result<()> {
    let ran = |transcript: &Transcript, target: &Target| transcript.contains(&format!("Doc-tests {}\n", target.name));
    for target in targets.iter().filter(|target| target.has_doctests && !ran(readme, target)) {
        let package = &target.package;
        let transcript = Transcript::of(cmd!(sh, "cargo test-in {package} --doc"))?;
        ensure!(ran(&transcript, target), "the doctests of {package} did not run");
    }
    Ok(())
}

/// A target in a package's manifest.
struct Target {
    package: String,
    directory: PathBuf,
    name: String,
    has_tests: bool,
    has_doctests: bool,
}

fn targets(metadata: &Value) -> Option<Vec<Target>> {
    let mut targets = Vec::new();
    for package in metadata["packages"].as_array()? {
        for target in package["targets"].as_array()? {
            targets.push(Target {
                package: package["name"].as_str()?.to_owned(),
                directory: Path::new(package["manifest_path"].as_str()?).parent()?.to_owned(),
                name: target["name"].as_str()?.to_owned(),
                // `no_manifest_hides_a_test` checks the other targets that have `test = false`.
                has_tests: target["test"] == true || target["kind"][0] == "test" || target["name"] == "lockstep",
                has_doctests: target["doctest"] == true,
            });
        }
    }
    Some(targets)
}

/// Fails if a target with tests has no executable, because then nothing runs it.
fn check_complete(targets: &[Target], executables: &[Executable]) -> Result<()> {
    for Target { package, directory, name, .. } in targets.iter().filter(|target| target.has_tests) {
        let is_built = executables.iter().any(|it| it.package == *directory && it.name == *name);
        ensure!(is_built, "the test target `{name}` of {package} does not run: build it in `dev_tests`");
    }
    Ok(())
}

/// Splits the output of `cargo test` into the path and the output of each executable.
fn outputs_by_executable(output: &str) -> Vec<(&str, &str)> {
    output.split("     Running ").skip(1).filter_map(|part| part.split_once(" (")?.1.split_once(")\n")).collect()
}

fn marked_tests<'a>(output: &'a str, mark: &str) -> Vec<&'a str> {
    output.lines().filter_map(|line| Some(line.split_once(mark)?.0.trim_start_matches("test "))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_test_target_that_is_switched_off_must_still_run() {
        let target = json!({ "name": "slow", "kind": ["test"], "test": false });
        let package = json!({ "name": "a", "manifest_path": "/a/Cargo.toml", "targets": [target] });
        let targets = targets(&json!({ "packages": [package] })).unwrap();
        let built_in = |package: &str| [Executable { name: "slow".into(), package: package.into(), path: "x".into() }];
        assert!(check_complete(&targets, &built_in("/a")).is_ok());
        assert!(check_complete(&targets, &built_in("/b")).is_err());
    }

    #[test]
    fn host_tests_are_found_for_each_executable() {
        let output = "     Running unittests src/lib.rs (target/a-1)\ntest x ... ok\ntest y ... ignored, a child\n     \
                      Running tests/b.rs (target/b-2)\ntest m::z ... ignored, depends on the host: valgrind\n";
        let found =
            outputs_by_executable(output).into_iter().map(|(path, output)| (path, marked_tests(output, HOST_TEST)));
        assert_eq!(Vec::from_iter(found), [("target/a-1", vec![]), ("target/b-2", vec!["m::z"])]);
    }
}
