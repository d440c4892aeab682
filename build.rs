//! The build script of the binaries `lockstep` and `lockstep-dev`. It passes them their version, commit (`unknown`
//! without git), build profile and target CPU. No library has it, so a new commit compiles none again.

use std::process::Command;

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

/// The `target-cpu` given to rustc, or `baseline` if there is none.
fn target_cpu() -> String {
    let flags = std::env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let mut flags = flags.split('\u{1f}').rev();
    let named = flags.find_map(|flag| flag.trim_start_matches("-C").strip_prefix("target-cpu="));
    named.unwrap_or("baseline").to_owned()
}

/// The profile's directory name, from `target/HOST/PROFILE/build/…/out`. Cargo's `PROFILE`
/// variable is only ever `debug` or `release`.
fn profile() -> String {
    let out = std::env::var("OUT_DIR").unwrap_or_default();
    let build = std::path::Path::new(&out).ancestors().find(|directory| directory.ends_with("build"));
    let name = build.and_then(|build| build.parent()?.file_name());
    name.map_or("unknown".into(), |name| name.to_string_lossy().into_owned())
}

fn main() {
    let commit = git(&["rev-parse", "--short=12", "HEAD"]);
    println!("cargo::rerun-if-changed=../../build.rs");
    if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"]) {
        println!("cargo::rerun-if-changed={log}");
    }
    let commit = commit.unwrap_or_else(|| "unknown".to_owned());
    println!("cargo::rustc-env=LOCKSTEP_COMMIT={commit}");
    let profile = profile();
    println!("cargo::rustc-env=LOCKSTEP_PROFILE={profile}");
    println!("cargo::rustc-env=LOCKSTEP_VERSION={} (commit {commit}, profile {profile})", env!("CARGO_PKG_VERSION"));
    println!("cargo::rustc-env=LOCKSTEP_TARGET_CPU={}", target_cpu());
}
