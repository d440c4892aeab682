//! Builds, and where cargo puts them.

use crate::transcript::Transcript;
use anyhow::{Context, Result};
use serde_json::Value;
use std::fmt;
use std::path::{Path, PathBuf};
use xshell::{Shell, cmd};

/// Cargo's target directory, as an absolute path. Tasks keep their own files there, too.
pub fn target_dir(sh: &Shell) -> PathBuf {
    let directory = sh.var_os("CARGO_TARGET_DIR");
    sh.current_dir().join(directory.unwrap_or("target".into()))
}

/// The target triple of this machine.
pub fn host(sh: &Shell) -> Result<String> {
    Ok(cmd!(sh, "rustc --print host-tuple").read()?)
}

/// The directory with the artifacts of a profile: `debug`, `release` or `sim`.
pub fn profile_dir(sh: &Shell, profile: &str) -> Result<PathBuf> {
    Ok(target_dir(sh).join(host(sh)?).join(profile))
}

/// Builds the shipped binary and returns its path.
pub fn release_binary(sh: &Shell) -> Result<PathBuf> {
    cmd!(sh, "cargo build --release --locked").run()?;
    Ok(profile_dir(sh, "release")?.join("lockstep"))
}

/// Builds `lockstep-dev` with the profile of the shipped binary, and returns its path.
pub fn dev_binary(sh: &Shell) -> Result<PathBuf> {
    // With both packages selected, the two binaries share one build of their dependencies.
    cmd!(sh, "cargo build --release --locked -p lockstep -p lockstep-dev --bin lockstep-dev").run()?;
    Ok(profile_dir(sh, "release")?.join("lockstep-dev"))
}

/// Builds all test executables. With fewer packages, cargo would compile the dependencies again with other features.
pub fn dev_tests(sh: &Shell) -> Result<Vec<Executable>> {
    let is_test = |artifact: &Value| artifact["profile"]["test"] == true;
    let mut all = build(sh, "test --workspace --no-run", is_test)?;
    // The targets of `tools/cli` have `test = false`, so they must be named.
    all.extend(build(sh, "test --package lockstep --no-run --bins --test *", is_test)?);
    Ok(all)
}

/// Builds a target of the package in `directory`, such as `--test machine`, with the profile `sim`. The selected
/// packages are always the same, so that all targets share one build of their dependencies.
pub fn sim_executable(sh: &Shell, directory: &str, target: &str) -> Result<Executable> {
    let arguments = format!("build --profile sim --workspace {target}");
    let executable = build(sh, &arguments, |_| true)?.into_iter().find(|it| it.package.ends_with(directory));
    executable.with_context(|| format!("`cargo {arguments}` built no executable in {directory}"))
}

/// Runs cargo, and returns the executables whose artifact message is wanted.
fn build(sh: &Shell, arguments: &str, is_wanted: impl Fn(&Value) -> bool) -> Result<Vec<Executable>> {
    let arguments = arguments.split(' ');
    let messages = cmd!(sh, "cargo {arguments...} --locked --message-format=json-render-diagnostics").read()?;
    let mut executables = Vec::new();
    for message in messages.lines() {
        let message: Value = serde_json::from_str(message)?;
        if let Some(path) = message["executable"].as_str().filter(|_| is_wanted(&message)) {
            let name = message["target"]["name"].as_str().context("cargo named no target")?.to_owned();
            let manifest = Path::new(message["manifest_path"].as_str().context("cargo named no manifest")?);
            let package = manifest.parent().context("a manifest has a directory")?.to_owned();
            executables.push(Executable { name, package, path: path.into() });
        }
    }
    executables.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(executables)
}

pub struct Executable {
    /// The name of its cargo target.
    pub name: String,
    /// The directory of its package.
    pub package: PathBuf,
    pub path: PathBuf,
}

impl Executable {
    /// Runs tests as `cargo test` does. `--show-output` prints the output of passing tests, where they report a skip.
    pub fn test(&self, sh: &Shell, arguments: &[&str]) -> Result<Transcript> {
        let path = &self.path;
        let _directory = sh.push_dir(&self.package);
        Transcript::of(cmd!(sh, "{path} --show-output {arguments...}").env("CARGO_MANIFEST_DIR", &self.package))
    }
}

impl fmt::Display for Executable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.package.file_name().unwrap_or_default().display(), self.name)
    }
}
