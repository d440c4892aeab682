//! Runs the Python checks that use third-party clients.

use crate::cargo::{release_binary, target_dir};
use crate::transcript::Transcript;
use anyhow::Result;
use std::path::{Path, PathBuf};
use xshell::{Shell, cmd};

/// Installs the third-party clients and our package in a virtual environment, and returns its interpreter.
pub fn interop_python(sh: &Shell) -> Result<PathBuf> {
    let environment = target_dir(sh).join("interop-python");
    let python = environment.join("bin/python");
    cmd!(sh, "python3 -m venv {environment}").run()?;
    cmd!(sh, "{python} -m pip install --quiet --requirement tools/checks/interop/requirements.txt ./net/python")
        .run()?;
    // cryptofeed has no wheel, and compiles faster without optimisation.
    let install = cmd!(sh, "{python} -m pip install --quiet --no-deps --no-build-isolation").env("CFLAGS", "-O0");
    install.args(["--requirement", "tools/checks/interop/requirements-no-deps.txt"]).run()?;
    Ok(python)
}

/// Runs `tools/checks/interop/{script}.py` against the release binary.
pub fn run_interop(sh: &Shell, python: &Path, script: &str, more: &[&str]) -> Result<()> {
    let lockstep = release_binary(sh)?;
    let output = target_dir(sh).join(script);
    let command = cmd!(sh, "timeout 20m {python} tools/checks/interop/{script}.py {lockstep} {output} {more...}");
    Transcript::of(command)?.check_skips(&[])
}
