//! `cargo xtask dist`: the tarball and the Debian package, and their checks (decision 0098).
//!
//! Both packages are made from one staged tree, which is laid out as `/usr`.

use crate::cargo::{host, release_binary, target_dir};
use anyhow::{Context, Result};
use clap::Args;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use xshell::{Shell, cmd};

/// Not below `CARGO_TARGET_DIR`, because the assets in tools/cli/Cargo.toml name these paths.
const OUTPUT: &str = "target/dist";
const STAGE: &str = "target/dist/stage";
const UNITS: [&str; 6] =
    ["lockstep", "lockstep-monitor", "lockstep-feed", "lockstep-gateway", "lockstep-gateway-monitor", "lockstep-fix"];
const DOCS: &str = "share/doc/lockstep";
/// The licence and the notices of the GNU C library that this host links.
const GLIBC_LICENSES: [&str; 2] = ["/usr/share/common-licenses/LGPL-2.1", "/usr/share/doc/libc6-dev/copyright"];

/// Files and directories of the repository, and their paths in the staged tree.
const FILES: &[(&str, &str)] = &[
    ("tools/dist/lockstep-release", "sbin/lockstep-release"),
    ("tools/dist/lockstep-release.8", "share/man/man8/lockstep-release.8"),
    ("tools/dist/systemd/sysusers.conf", "lib/sysusers.d/lockstep.conf"),
    ("tools/dist/systemd/tmpfiles.conf", "lib/tmpfiles.d/lockstep.conf"),
    ("tools/dist/systemd/bypass.conf", "share/lockstep/bypass.conf"),
    ("tools/dist/monitoring/dashboard.json", "share/lockstep/dashboard.json"),
    ("tools/dist/monitoring/alerts.yml", "share/lockstep/alerts.yml"),
    ("tools/dist/monitoring/prometheus.yml", "share/lockstep/prometheus.yml"),
    ("docs", DOCS),
    ("CHANGELOG.md", "share/doc/lockstep/changelog"),
];

#[derive(Args)]
pub struct Arguments {
    /// Package this binary instead of building the release binary
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
}

pub fn run(sh: &Shell, arguments: &Arguments) -> Result<()> {
    let binary = match &arguments.binary {
        Some(path) => std::path::absolute(path)?,
        None => release_binary(sh)?,
    };
    build(sh, &binary)
}

/// The CI step: lintian, and the packages' life cycle on a machine without a running systemd.
pub fn check_package(sh: &Shell) -> Result<()> {
    build(sh, &release_binary(sh)?)?;
    Ok(cmd!(sh, "timeout 10m python3 tools/checks/packaging/check_package.py {OUTPUT}").run()?)
}

/// The CI step: the Compose file's commands, without a container engine.
pub fn check_container(sh: &Shell) -> Result<()> {
    let lockstep = release_binary(sh)?;
    let output = target_dir(sh).join("containers");
    Ok(cmd!(sh, "timeout --signal=KILL 10m python3 tools/checks/packaging/check_container.py {lockstep} {output}")
        .run()?)
}

/// The nightly part: the image and the Compose file with a container engine.
pub fn check_podman(sh: &Shell) -> Result<()> {
    let lockstep = release_binary(sh)?;
    let output = target_dir(sh).join("podman");
    Ok(cmd!(sh, "timeout --signal=KILL 20m python3 -B tools/checks/packaging/check_podman.py {lockstep} {output}")
        .run()?)
}

/// The nightly part: the units under a real systemd.
pub fn check_systemd(sh: &Shell) -> Result<()> {
    build(sh, &release_binary(sh)?)?;
    Ok(cmd!(sh, "timeout 25m python3 tools/checks/packaging/check_systemd.py {OUTPUT}").run()?)
}

/// Writes both packages and `SHA256SUMS` into [`OUTPUT`].
fn build(sh: &Shell, binary: &Path) -> Result<()> {
    // Every file gets the time of the commit, not of the build.
    let time = cmd!(sh, "git log -1 --format=%ct").read()?;
    let _time = sh.push_env("SOURCE_DATE_EPOCH", &time);
    sh.remove_path(OUTPUT)?;
    stage(sh, binary)?;
    let deb = debian_package(sh, &time)?;
    let tarball = tarball(sh, &time)?;
    sh.remove_path(STAGE)?;
    let _output = sh.push_dir(OUTPUT);
    let sums = cmd!(sh, "sha256sum {deb} {tarball}").read()?;
    println!("{OUTPUT}/SHA256SUMS:\n{sums}");
    Ok(sh.write_file("SHA256SUMS", sums + "\n")?)
}

fn stage(sh: &Shell, binary: &Path) -> Result<()> {
    sh.create_dir(format!("{STAGE}/bin"))?;
    // Debug information is most of the file. The symbols stay, for backtraces and perf.
    cmd!(sh, "objcopy --strip-debug {binary} {STAGE}/bin/lockstep").run()?;
    cmd!(sh, "{binary} reference --share {STAGE}/share").run()?;
    for (from, to) in FILES {
        let to = Path::new(STAGE).join(to);
        sh.create_dir(to.parent().context("a staged file has a directory")?)?;
        cmd!(sh, "cp -r {from} {to}").quiet().run()?;
    }
    let units = sh.create_dir(format!("{STAGE}/lib/systemd/system"))?;
    for unit in UNITS {
        sh.copy_file(format!("tools/dist/systemd/{unit}.service"), &units)?;
    }
    let licenses = format!("{STAGE}/{DOCS}/third-party-licenses.txt");
    Ok(sh.write_file(licenses, third_party_licenses(sh)?)?)
}

/// The licence texts of the C library and the crates in the binary, and of the console's libraries, each distinct text
/// once.
fn third_party_licenses(sh: &Shell) -> Result<String> {
    let host = host(sh)?;
    let linked =
        cmd!(sh, "cargo tree --locked --package lockstep --edges normal,no-proc-macro --prefix none").read()?;
    let metadata = cmd!(sh, "cargo metadata --locked --format-version 1 --filter-platform {host}");
    let metadata: Value = serde_json::from_str(&metadata.read()?)?;
    let format = "--showformat=${Version}";
    let glibc = cmd!(sh, "dpkg-query --show {format} libc6-dev").read()?;
    let mut page = format!(
        "The binary is statically linked with the unmodified GNU C library {glibc} (LGPL-2.1-or-later), whose source is at\n\
         https://snapshot.debian.org/package/glibc/. To link Lockstep with another version of it, build Lockstep from its source.\n\n\
         It also contains the Rust standard library (MIT OR Apache-2.0) and these crates:\n\n"
    );
    let mut texts = BTreeMap::<String, Vec<String>>::new();
    for file in GLIBC_LICENSES {
        texts.insert(sh.read_file(file)?, vec!["the GNU C library".to_owned()]);
    }
    for package in metadata["packages"].as_array().context("no packages")? {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        let name = format!("{} v{}", field("name"), field("version"));
        let is_linked = linked.lines().any(|line| line.trim_end_matches(" (*)") == name);
        if !is_linked {
            continue;
        }
        page += &format!("{name}: {}\n", field("license"));
        for file in license_files(sh, &Path::new(field("manifest_path")).with_file_name(""))? {
            texts.entry(sh.read_file(file)?).or_default().push(name.clone());
        }
    }
    for file in license_files(sh, Path::new("tools/servers/monitor/assets"))? {
        texts.entry(sh.read_file(file)?).or_default().push("the web console".to_owned());
    }
    for (text, users) in texts {
        page += &format!("\n======== {}\n\n{text}", users.join(", "));
    }
    Ok(page)
}

fn license_files(sh: &Shell, directory: &Path) -> Result<Vec<String>> {
    let pattern = r".*/[^/]*\(licen[cs]e\|copying\|notice\)[^/]*";
    let found = cmd!(sh, "find {directory} -maxdepth 2 -type f -iregex {pattern} ! -name *.rs").read()?;
    Ok(found.lines().map(str::to_owned).collect())
}

/// A pre-release sorts before its release, and by the time of its commit, so that apt upgrades between builds.
fn debian_version(version: &str, time: &str) -> String {
    match version.split_once('-') {
        Some((release, pre)) => format!("{release}~{pre}.{time}-1"),
        None => format!("{version}-1"),
    }
}

/// Returns the file's name.
fn debian_package(sh: &Shell, time: &str) -> Result<String> {
    let version = debian_version(env!("CARGO_PKG_VERSION"), time);
    let date = cmd!(sh, "date --utc --rfc-email --date=@{time}").read()?;
    let entry = format!(
        "lockstep ({version}) unstable; urgency=medium\n\n  * See changelog.gz.\n\n \
         -- The Lockstep authors <maintainers@lockstep.example>  {date}\n"
    );
    let changelog = format!("{OUTPUT}/changelog.Debian.gz");
    sh.write_file(&changelog, cmd!(sh, "gzip -9n").stdin(entry).output()?.stdout)?;
    let architecture = cmd!(sh, "dpkg --print-architecture").read()?;
    let name = format!("lockstep_{version}_{architecture}.deb");
    let options = ["--no-build", "--no-strip", "--no-dbgsym", "--fast", "--compress-type=gz", "--compress-system"];
    cmd!(
        sh,
        "cargo deb --quiet --locked --package lockstep {options...} --deb-version {version} --output {OUTPUT}/{name}"
    )
    .run()?;
    sh.remove_path(changelog)?;
    Ok(name)
}

/// Changes the staged tree for `/usr/local`, and returns the file's name.
fn tarball(sh: &Shell, time: &str) -> Result<String> {
    for unit in UNITS {
        let path = format!("{STAGE}/lib/systemd/system/{unit}.service");
        sh.write_file(&path, sh.read_file(&path)?.replace("/usr/", "/usr/local/"))?;
    }
    for license in ["LICENSE-APACHE", "LICENSE-MIT"] {
        sh.copy_file(license, format!("{STAGE}/{DOCS}"))?;
    }
    let zsh = format!("{STAGE}/share/zsh");
    cmd!(sh, "mv {zsh}/vendor-completions {zsh}/site-functions").quiet().run()?;
    let version = env!("CARGO_PKG_VERSION");
    let name = format!("lockstep-{version}-{}-linux", std::env::consts::ARCH);
    let options = ["--sort=name", "--owner=0", "--group=0", "--mode=a+rX,go-w"];
    cmd!(
        sh,
        "tar -C {OUTPUT} {options...} --mtime=@{time} --transform=s/^stage/{name}/ -czf {OUTPUT}/{name}.tar.gz stage"
    )
    .run()?;
    Ok(name + ".tar.gz")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pre_release_has_a_tilde_and_the_time() {
        assert_eq!(debian_version("0.1.0-dev", "17"), "0.1.0~dev.17-1");
        assert_eq!(debian_version("0.1.0", "17"), "0.1.0-1");
    }
}
