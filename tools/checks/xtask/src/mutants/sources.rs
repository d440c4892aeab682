//! The copy of the sources that has all mutants.

use super::patch::{DIRECTORY, Mutant};
use crate::step::check_each;
use anyhow::{Context, Result, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use xshell::{Shell, cmd};

/// The content of each file, by its path from the repository's root.
pub struct Sources(BTreeMap<PathBuf, Vec<u8>>);

impl Sources {
    /// Reads the working tree, with uncommitted changes and without ignored files.
    pub fn read(sh: &Shell) -> Result<Self> {
        let mut files = BTreeMap::new();
        for file in cmd!(sh, "git ls-files -z --cached --others --exclude-standard").read()?.split_terminator('\0') {
            // Git still lists a file whose deletion is not staged.
            if sh.current_dir().join(file).is_file() {
                files.insert(file.into(), sh.read_binary_file(file)?);
            }
        }
        Ok(Self(files))
    }

    /// Applies all patches, one on top of the other.
    pub fn patch(&mut self, sh: &Shell, mutants: &[Mutant]) -> Result<()> {
        let temporary = sh.create_temp_dir()?;
        let _directory = sh.push_dir(sh.create_dir(temporary.path().join("sources"))?);
        // Git must not find a repository above the copy.
        let _variable = sh.push_env("GIT_CEILING_DIRECTORIES", temporary.path());
        let changed = BTreeSet::from_iter(mutants.iter().flat_map(|mutant| &mutant.files).map(Path::new));
        for (path, content) in self.0.iter().filter(|(path, _)| changed.contains(path.as_path())) {
            sh.write_file(path, content)?;
        }
        check_each(mutants, |mutant| {
            let patch = &mutant.patch;
            let output = cmd!(sh, "git apply -C1 {patch}").ignore_status().output()?;
            ensure!(
                output.status.success(),
                "the code has changed, or an earlier patch changes the same lines: refresh the patch \
                 (docs/design/simulator.md#mutants)\n{}",
                String::from_utf8_lossy(&output.stderr)
            );
            Ok(())
        })?;
        for path in changed {
            self.0.insert(path.to_owned(), sh.read_binary_file(path)?);
        }
        Ok(())
    }

    /// Defines `crate::mutant` in each crate that a patch changes. `copy` is where the sources will be built.
    pub fn add_switch(&mut self, mutants: &[Mutant], copy: &Path) -> Result<()> {
        let mut roots = BTreeSet::new();
        for file in mutants.iter().flat_map(|mutant| &mutant.files) {
            let mut candidates = Path::new(file).ancestors().map(|directory| directory.join("lib.rs"));
            let root = candidates.find(|root| self.0.contains_key(root));
            roots.insert(root.with_context(|| format!("a mutant changes {file}, which is not part of a library"))?);
        }
        // The path is absolute, because the switch uses it to find the patches at run time.
        let switch = copy.join(DIRECTORY).join("switch.rs");
        let items = format!("\n#[path = {switch:?}]\nmod mutant_switch;\nuse mutant_switch::mutant;\n");
        for root in roots {
            self.0.entry(root).or_default().extend(items.bytes());
        }
        Ok(())
    }

    /// Makes `copy` contain exactly these files. Those with the right content keep their modification time, by which
    /// cargo decides what to compile again.
    pub fn sync(&self, sh: &Shell, copy: &Path) -> Result<()> {
        self.remove_others(&sh.create_dir(copy)?, Path::new(""))?;
        for (path, content) in &self.0 {
            let path = copy.join(path);
            if !fs::read(&path).is_ok_and(|old| old == *content) {
                sh.write_file(path, content)?;
            }
        }
        Ok(())
    }

    /// Removes the files below `directory` of the copy that are not sources, and the directories that become empty.
    fn remove_others(&self, copy: &Path, directory: &Path) -> Result<()> {
        for entry in fs::read_dir(copy.join(directory))? {
            let entry = entry?;
            let path = directory.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                self.remove_others(copy, &path)?;
                if fs::read_dir(entry.path())?.next().is_none() {
                    fs::remove_dir(entry.path())?;
                }
            } else if !self.0.contains_key(&path) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::SystemTime;

    fn sources(files: &[(&str, &str)]) -> Sources {
        Sources(files.iter().map(|&(path, content)| (path.into(), content.into())).collect())
    }

    #[test]
    fn a_sync_writes_only_changed_files_and_removes_deleted_ones() {
        let sh = Shell::new().unwrap();
        let temporary = sh.create_temp_dir().unwrap();
        let copy = temporary.path();
        sources(&[("a/same", "1"), ("a/changed", "1"), ("b/deleted", "1")]).sync(&sh, copy).unwrap();
        fs::File::open(copy.join("a/same")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();

        sources(&[("a/same", "1"), ("a/changed", "2")]).sync(&sh, copy).unwrap();
        assert_eq!(copy.join("a/same").metadata().unwrap().modified().unwrap(), SystemTime::UNIX_EPOCH);
        assert_eq!(sh.read_file(copy.join("a/changed")).unwrap(), "2");
        assert!(!copy.join("b").exists());
    }
}
