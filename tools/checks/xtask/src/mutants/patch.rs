//! The patch of a mutant, and the fields of its header.

use anyhow::{Context, Result, ensure};
use std::fmt;
use std::path::{Path, PathBuf};
use xshell::Shell;

pub const DIRECTORY: &str = "engine/sim/mutants";
/// The limit of one search, unless the patch has a line `Seeds:`.
const SEEDS_MAX: u64 = 500;

#[derive(Debug)]
pub struct Mutant {
    pub name: String,
    pub patch: PathBuf,
    /// The files that the patch changes.
    pub files: Vec<String>,
    /// The invariants that are expected to find the bug.
    pub invariants: Vec<String>,
    pub scenario: String,
    pub seeds_max: u64,
}

impl Mutant {
    /// Reads all mutants, sorted by name.
    pub fn all(sh: &Shell) -> Result<Vec<Self>> {
        let mut patches = sh.read_dir(DIRECTORY)?;
        patches.retain(|path| path.extension().is_some_and(|e| e == "patch"));
        ensure!(!patches.is_empty(), "{DIRECTORY} has no patch");
        let read =
            |patch: &PathBuf| Self::parse(patch, &sh.read_file(patch)?).with_context(|| patch.display().to_string());
        patches.iter().map(read).collect()
    }

    pub fn parse(patch: &Path, text: &str) -> Result<Self> {
        let values = |key| text.lines().filter_map(move |line| line.strip_prefix(key));
        let value = |key| values(key).next().context(format!("no line `{key}`"));
        let name = patch.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        // A change without a switch would be active in the control and in every other mutant.
        let switch = format!("crate::mutant(\"{name}\")");
        for diff in text.split("\n+++ b/").skip(1) {
            let file = diff.lines().next().unwrap_or_default();
            ensure!(diff.contains(&switch), "the change of {file} has no switch: put the bug behind `{switch}`");
        }
        ensure!(
            text.matches("crate::mutant(").count() == text.matches(&switch).count(),
            "a switch has another name than the patch: use `{switch}`"
        );
        Ok(Self {
            name,
            patch: patch.to_owned(),
            files: values("+++ b/").map(str::to_owned).collect(),
            invariants: value("Invariants: ")?.split(", ").map(str::to_owned).collect(),
            scenario: value("Scenario: ")?.to_owned(),
            seeds_max: match values("Seeds: ").next() {
                Some(seeds) => seeds.parse()?,
                None => SEEDS_MAX,
            },
        })
    }
}

impl fmt::Display for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_changed_file_needs_the_switch_of_its_own_mutant() {
        let parse = |second: &str| {
            let first = "Invariants: replay\nScenario: mixed\n+++ b/x.rs\n+crate::mutant(\"a\")\n";
            Mutant::parse(Path::new("a.patch"), &format!("{first}+++ b/y.rs\n+{second}\n")).map_err(|e| e.to_string())
        };
        assert_eq!(parse(r#"crate::mutant("a")"#).unwrap().files, ["x.rs", "y.rs"]);
        assert!(parse("true").unwrap_err().contains("y.rs has no switch"));
        assert!(parse(r#"crate::mutant("a") || crate::mutant("b")"#).unwrap_err().contains("another name"));
    }
}
