//! Checks that a folder can be taken in at a glance, and that none hides a file from the compiler.

use super::{members, sources};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// About 20 names can be read at a glance.
const MODULES_MAX: usize = 21;

fn all_sources() -> BTreeMap<PathBuf, String> {
    members().into_iter().flat_map(|(directory, ..)| sources(directory)).collect()
}

/// Whether the file describes its folder, and so is no module in it.
fn is_folder_root(path: &Path) -> bool {
    ["lib.rs", "main.rs", "mod.rs"].iter().any(|name| path.ends_with(name))
}

#[test]
fn no_folder_has_too_many_modules() {
    let mut folders: BTreeMap<PathBuf, BTreeSet<PathBuf>> = BTreeMap::new();
    for file in all_sources().keys() {
        for entry in file.ancestors().filter(|entry| !is_folder_root(entry)) {
            if let Some(folder) = entry.parent() {
                // `a.rs` and `a/` are one module.
                folders.entry(folder.to_owned()).or_default().insert(entry.with_extension(""));
            }
        }
    }
    assert!(folders.len() > 100, "only {} folders were read", folders.len());
    folders.retain(|_, modules| modules.len() > MODULES_MAX);
    assert!(folders.is_empty(), "more than {MODULES_MAX} modules; group them by subject: {:?}", folders.keys());
}

/// The tests in a file that no `mod` declares would silently never run.
#[test]
fn every_test_file_beside_a_mod_rs_is_declared_there() {
    let files = all_sources();
    let mut checked = 0;
    for (path, text) in &files {
        let is_integration_test = path.iter().any(|name| name == "tests") && text.contains("#[test]");
        if !is_integration_test || is_folder_root(path) {
            continue;
        }
        if let Some(parent) = files.get(&path.with_file_name("mod.rs")) {
            let declaration = format!("mod {};", path.file_stem().unwrap().display());
            assert!(parent.contains(&declaration), "{}: add `{declaration}` to mod.rs", path.display());
            checked += 1;
        }
    }
    assert!(checked > 100, "only {checked} files were checked");
}
