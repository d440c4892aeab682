//! Runs tests and checks their output for skips: a test that the host cannot run prints `SKIP: reason` and passes.

use anyhow::{Context, Result, ensure};
use std::io::{BufRead, BufReader};
use std::process::Command;
use xshell::{Cmd, Shell};

/// The number of lines of its output that the error of a failed command has.
const ERROR_LINES: usize = 15;

/// The standard output and standard error of a command that succeeded.
pub struct Transcript(String);

impl Transcript {
    /// Runs the command, and prints its output as it arrives.
    pub fn of(command: Cmd<'_>) -> Result<Self> {
        let shown = command.to_string();
        println!("$ {shown}");
        let (reader, writer) = std::io::pipe()?;
        // The temporary `Command` owns our write ends, which must be closed for the reader to see the end.
        let mut child = Command::from(command)
            .stdout(writer.try_clone()?)
            .stderr(writer)
            .spawn()
            .with_context(|| format!("cannot start `{shown}`"))?;
        let mut text = String::new();
        for line in BufReader::new(reader).split(b'\n') {
            let line = String::from_utf8_lossy(&line?).into_owned() + "\n";
            print!("{line}");
            text += &line;
        }
        let status = child.wait()?;
        ensure!(status.success(), "`{shown}` ended with {status}:\n{}", cause_of_failure(&text));
        Ok(Self(text))
    }

    pub fn text(&self) -> &str {
        &self.0
    }

    pub fn contains(&self, text: &str) -> bool {
        self.0.contains(text)
    }

    /// Fails if the output has a skip whose reason contains none of `expected` or of `LOCKSTEP_EXPECTED_SKIPS`.
    pub fn check_skips(&self, expected: &[&str]) -> Result<()> {
        let allowed = std::env::var("LOCKSTEP_EXPECTED_SKIPS").unwrap_or_default();
        let allowed = allowed.split(';').filter(|reason| !reason.is_empty());
        let expected: Vec<_> = allowed.chain(expected.iter().copied()).collect();
        let is_skip = |line: &&str| line.starts_with("SKIP") || line.contains("SKIP:");
        let (known, mut unexpected): (Vec<_>, Vec<_>) =
            self.0.lines().filter(is_skip).partition(|line| expected.iter().any(|reason| line.contains(reason)));
        println!("skips: {} expected, {} unexpected", known.len(), unexpected.len());
        unexpected.sort_unstable();
        unexpected.dedup();
        ensure!(
            unexpected.is_empty(),
            "unexpected skips. Run as root, after .ci/install; if this host cannot run the tests, name the reasons in LOCKSTEP_EXPECTED_SKIPS:\n{}",
            unexpected.join("\n")
        );
        Ok(())
    }

    /// As [`Self::check_skips`], for `cargo test`: also fails if no test ran, as after a filter has become stale.
    pub fn check_tests(&self, expected_skips: &[&str]) -> Result<()> {
        ensure!(self.has_tests(), "no test ran");
        self.check_skips(expected_skips)
    }

    pub fn has_tests(&self) -> bool {
        let mut passed = self.0.lines().filter_map(|line| line.strip_prefix("test result: ok. "));
        passed.any(|counts| !counts.starts_with("0 "))
    }
}

/// The skips that this host explains: an older kernel, or no recorded market data.
pub fn expected_skips(sh: &Shell) -> Result<Vec<&'static str>> {
    let release = sh.read_file("/proc/sys/kernel/osrelease")?;
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse::<u32>);
    let (Some(Ok(major)), Some(Ok(minor))) = (numbers.next(), numbers.next()) else {
        anyhow::bail!("cannot parse the kernel release `{release}`");
    };
    let mut skips = skips_of_kernel((major, minor));
    if sh.var_os("LOCKSTEP_TEST_DATA").is_none() {
        skips.push("LOCKSTEP_TEST_DATA is not set");
    }
    Ok(skips)
}

/// The skips of tests that need a later kernel than `version`.
pub fn skips_of_kernel(version: (u32, u32)) -> Vec<&'static str> {
    let skips = [((6, 6), "from Linux 6.6 on"), ((6, 9), "from Linux 6.9 on"), ((6, 15), "older than 6.15")];
    let skips = skips.into_iter().filter(|(needed, _)| version < *needed);
    skips.map(|(_, reason)| reason).collect()
}

/// The failed tests, each with the start of its panic message, and otherwise the last lines of `output`.
fn cause_of_failure(output: &str) -> String {
    let lines = Vec::from_iter(output.lines());
    let failed =
        Vec::from_iter(lines.iter().filter_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED")));
    if failed.is_empty() {
        return lines[lines.len().saturating_sub(ERROR_LINES)..].join("\n");
    }
    let mut cause = Vec::new();
    for name in &failed {
        let panic = lines.iter().skip_while(|line| !line.starts_with(&format!("thread '{name}'")));
        let message = panic.take_while(|line| !line.starts_with("stack backtrace")).take(ERROR_LINES / failed.len());
        cause.push(format!("test {name} failed"));
        cause.extend(message.map(|line| format!("  {line:.400}")));
    }
    cause.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use xshell::{Shell, cmd};

    fn run(script: &str) -> Result<Transcript> {
        let sh = Shell::new()?;
        Transcript::of(cmd!(sh, "sh -c").arg(script))
    }

    #[test]
    fn a_failed_command_is_an_error() {
        assert!(run("exit 3").is_err());
    }

    /// A run failed in one of 3,000 tests, and the end of its log, which was all that remained, did not say in which.
    #[test]
    fn the_error_names_a_failed_test_and_its_panic() {
        let output = "test a::b ... FAILED\nthread 'a::b' (7) panicked at b.rs:1:\nno leader\nstack backtrace:\n";
        assert_eq!(
            cause_of_failure(&(output.to_owned() + &"test c ... ok\n".repeat(100))),
            "test a::b failed\n  thread 'a::b' (7) panicked at b.rs:1:\n  no leader"
        );
    }

    #[test]
    fn only_expected_skips_pass() {
        // Not through `run`, whose output would look like a skip of this test.
        let transcript = Transcript("SKIP: no IPv6\ntest a ... SKIP: not root\n".to_owned());
        assert!(transcript.check_skips(&["IPv6", "root"]).is_ok());
        assert!(transcript.check_skips(&["IPv6"]).is_err());
        assert!(transcript.check_skips(&["root"]).is_err());
    }

    #[test]
    fn both_streams_are_recorded() {
        assert_eq!(run("echo out; echo err >&2").unwrap().0, "out\nerr\n");
    }

    #[test]
    fn a_run_without_tests_fails() {
        let check = |passed| Transcript(format!("test result: ok. {passed} passed;")).check_tests(&[]);
        assert!(check(0).is_err());
        assert!(check(10).is_ok());
    }
}
