//! The table of last runs in docs/design/testing.md, and whether a conditional part must run again.

use anyhow::Result;
use std::fmt;
use xshell::{Shell, cmd};

pub const PAGE: &str = "docs/design/testing.md";

/// The commit in the last row of `part`, if that run passed without exception.
pub fn passed_at<'a>(table: &'a str, part: &str) -> Option<&'a str> {
    let start = format!("| `{part}` | ");
    let mut rows = table.lines().rev().filter_map(|line| line.strip_prefix(&start)?.strip_suffix(" |"));
    let [commit, _length, result] = Vec::from_iter(rows.next()?.split(" | "))[..] else {
        return None;
    };
    let has_passed_fully = result == "passed" || result.starts_with("passed; ran ");
    if has_passed_fully { Some(commit) } else { None }
}

/// What a conditional part tests that no other check does.
pub struct Covered {
    /// Git pathspecs.
    pub paths: &'static [&'static str],
    /// Dependencies, whose versions in `Cargo.lock` are compared.
    pub crates: &'static [&'static str],
}

#[derive(Debug, PartialEq)]
pub enum Status {
    NoPassingRun,
    /// The clone is shallow, or the run was of a rebased commit or a dirty tree.
    UnknownCommit(String),
    Changed {
        commit: String,
        what: Vec<String>,
    },
    Unchanged(String),
}

impl Covered {
    /// Compares the working tree with the commit at which `part` passed.
    pub fn status(&self, sh: &Shell, part: &str) -> Result<Status> {
        let Some(commit) = passed_at(&sh.read_file(PAGE)?, part).map(str::to_owned) else {
            return Ok(Status::NoPassingRun);
        };
        let Ok(old_lock) = cmd!(sh, "git show {commit}:Cargo.lock").ignore_stderr().read() else {
            return Ok(Status::UnknownCommit(commit));
        };
        let paths = self.paths;
        let changed = cmd!(sh, "git diff --name-only {commit} -- {paths...}").read()?;
        let untracked = cmd!(sh, "git ls-files --others --exclude-standard -- {paths...}").read()?;
        let lock = sh.read_file("Cargo.lock")?;
        let updated = self.crates.iter().copied().filter(|name| versions(&old_lock, name) != versions(&lock, name));
        let what = Vec::from_iter(changed.lines().chain(untracked.lines()).chain(updated).map(str::to_owned));
        Ok(if what.is_empty() { Status::Unchanged(commit) } else { Status::Changed { commit, what } })
    }
}

/// The version lines of crate `name` in a lock file, where the version is on the line after the name.
pub fn versions<'a>(lock: &'a str, name: &str) -> Vec<&'a str> {
    lock.split(&format!("\nname = \"{name}\"\n")).skip(1).filter_map(|rest| rest.lines().next()).collect()
}

impl Status {
    pub fn is_due(&self) -> bool {
        !matches!(self, Self::Unchanged(_))
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoPassingRun => write!(f, "{PAGE} records no passing run"),
            Self::UnknownCommit(commit) => write!(f, "it passed at {commit}, which is not a commit of this clone"),
            Self::Changed { commit, what } => write!(f, "changed since it passed at {commit}: {}", what.join(", ")),
            Self::Unchanged(commit) => write!(f, "nothing that it covers has changed since it passed at {commit}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_row_of_a_part_counts_and_only_if_it_passed_fully() {
        let table = "| `a` | what it proves |\n| `a` | 1 | 9 s | FAILED |\n| `a` | 2 | 9 s | passed; ran 3 of 3 |\n\
            | `b` | 1 | 9 s | passed |\n| `b` | 2 | 9 s | passed but for one test |\n| `c` | | | not run |";
        assert_eq!(["a", "b", "c", "d"].map(|part| passed_at(table, part)), [Some("2"), None, None, None]);
    }

    #[test]
    fn a_part_is_due_unless_what_it_covers_is_known_to_be_unchanged() -> Result<()> {
        let sh = Shell::new()?;
        // The unit tests need only a Rust toolchain.
        if cmd!(sh, "git --version").output().is_err() {
            println!("SKIP: git is not installed");
            return Ok(());
        }
        let directory = sh.create_temp_dir()?;
        sh.change_dir(directory.path());
        // In a Git hook, these name the project's repository.
        sh.set_var("GIT_DIR", directory.path().join(".git"));
        sh.set_var("GIT_INDEX_FILE", directory.path().join(".git/index"));
        sh.set_var("GIT_WORK_TREE", directory.path());
        sh.set_var("GIT_CONFIG_GLOBAL", "/dev/null");
        let lock = |used: u8, other: u8| {
            let text = format!("\nname = \"used\"\nversion = \"{used}\"\n\nname = \"other\"\nversion = \"{other}\"\n");
            sh.write_file("Cargo.lock", text)
        };
        let commit_all = || {
            cmd!(sh, "git add --all").output()?;
            cmd!(sh, "git -c user.name=test -c user.email=test@example.com commit --message test").output()
        };
        let record = |commit: &str, result: &str| sh.write_file(PAGE, format!("| `a` | {commit} | 1 s | {result} |"));
        let status = || Covered { paths: &["covered"], crates: &["used"] }.status(&sh, "a");
        cmd!(sh, "git init").output()?;
        sh.write_file("covered/old", "1")?;
        lock(1, 1)?;
        commit_all()?;
        let commit = cmd!(sh, "git rev-parse --short HEAD").read()?;

        record(&commit, "FAILED")?;
        assert_eq!(status()?, Status::NoPassingRun);
        for unknown in ["0123abcd".to_owned(), format!("{commit}-dirty")] {
            record(&unknown, "passed")?;
            assert_eq!(status()?, Status::UnknownCommit(unknown));
        }

        record(&commit, "passed")?;
        sh.write_file("elsewhere", "1")?;
        lock(1, 2)?;
        commit_all()?;
        assert!(!status()?.is_due());

        sh.write_file("covered/old", "2")?;
        commit_all()?;
        sh.write_file("covered/new", "1")?;
        lock(2, 2)?;
        let what = ["covered/old", "covered/new", "used"].map(str::to_owned).to_vec();
        assert_eq!(status()?, Status::Changed { commit, what });
        assert!(status()?.is_due());
        Ok(())
    }
}
