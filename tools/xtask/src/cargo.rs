//! Builds, and where cargo puts them.

use anyhow::Result;
use std::path::PathBuf;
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
