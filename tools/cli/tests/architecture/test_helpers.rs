//! Helpers that several test files need belong in `support`, so that a file with tests can be read or deleted alone.

use super::imports::{self, ModulePath};
use super::{module_of, sources};
use std::collections::BTreeMap;

/// Returns `importer -> module` for each import from another file or directory that has tests. A module may import from
/// its own descendants.
fn imports_from_tests(modules: &BTreeMap<ModulePath, String>) -> Vec<String> {
    let mut found = Vec::new();
    for (importer, code) in modules {
        for path in imports::of(importer, code) {
            let shared = importer.iter().zip(&path).take_while(|(a, b)| a == b).count();
            if shared == importer.len() || shared == path.len() {
                continue;
            }
            let imported = &path[..=shared];
            if modules.iter().any(|(module, code)| module.starts_with(imported) && code.contains("#[test]")) {
                found.push(format!("{} -> {}", importer.join("::"), imported.join("::")));
            }
        }
    }
    found
}

#[test]
fn no_file_imports_from_a_file_with_tests() {
    for directory in ["engine/node/tests", "tools/cli/tests/journal_tools", "tools/cli/tests/processes"] {
        let modules = sources(directory).into_iter().map(|(path, text)| (module_of(directory, &path), text));
        let found = imports_from_tests(&modules.collect());
        assert!(found.is_empty(), "move the imported helpers to {directory}/support: {found:#?}");
    }
}

#[test]
fn an_import_from_tests_is_found_in_any_directory() {
    let found_in = |code: &str| {
        let files = [("a::x", code), ("a::y", "#[test]"), ("b::z", "#[test]"), ("support::z", "")];
        let modules = files
            .map(|(module, code)| (module.split("::").map(str::to_owned).collect::<ModulePath>(), code.to_owned()));
        imports_from_tests(&modules.into())
    };
    assert_eq!(found_in("use crate::support::z::helper;\nuse std::io;"), [""; 0]);
    assert_eq!(found_in("use super::y::helper;"), ["a::x -> a::y"]);
    assert_eq!(found_in("use crate::{b::z, support};"), ["a::x -> b"]);
    assert_eq!(found_in("fn f() { super::super::b::z::helper(); }"), ["a::x -> b"]);
}
