//! Finds import cycles among the modules of a crate.
//!
//! Sibling modules, each taken with its descendants, must form an acyclic graph. A module and its own descendants may
//! import each other: that is how the methods of one type are spread over files.

use std::collections::{BTreeMap, BTreeSet};

/// A path below the crate root.
pub type ModulePath = Vec<String>;

/// Flattens a use tree: `a::{b, c::d}` gives `a::b` and `a::c::d`.
fn flatten(tree: &str) -> Vec<ModulePath> {
    let mut paths = Vec::new();
    let mut path = Vec::new();
    let mut prefixes = vec![0];
    for piece in format!("{tree},").split_inclusive(['{', '}', ',']) {
        let (names, delimiter) = piece.split_at(piece.len() - 1);
        let names = names.split("::").filter_map(|name| name.split_whitespace().next());
        path.extend(names.map(str::to_owned));
        if delimiter == "{" {
            prefixes.push(path.len());
            continue;
        }
        if path.len() > prefixes[prefixes.len() - 1] {
            paths.push(path.clone());
        }
        if delimiter == "}" {
            prefixes.pop();
        }
        path.truncate(prefixes[prefixes.len() - 1]);
    }
    paths
}

/// Returns the paths in the `use` declarations of `code`, and those written inline from `crate::` or `super::`.
fn paths_in(code: &str) -> Vec<ModulePath> {
    let mut paths = Vec::new();
    for statement in code.split(';') {
        let line_start = |at: usize| statement[..at].rsplit('\n').next().unwrap().trim();
        let mut uses = statement.match_indices("use ");
        let is_declaration = |at| ["", "pub", "pub(crate)", "pub(super)"].contains(&line_start(at));
        // A continuation line of a string may begin with "use", too.
        match uses.find(|(at, _)| is_declaration(*at) && !statement[*at..].contains('"')) {
            Some((at, _)) => paths.extend(flatten(&statement[at + "use ".len()..])),
            None => {
                let words = statement.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
                let inline = words.filter(|word| word.starts_with("crate::") || word.starts_with("super::"));
                paths.extend(inline.flat_map(flatten));
            }
        }
    }
    paths
}

/// Makes `path`, as written in `module`, absolute. A path into another crate gives one that names no module.
fn absolute(module: &[String], path: &[String]) -> ModulePath {
    let mut absolute = module.to_vec();
    for name in path {
        match name.as_str() {
            "crate" => absolute.clear(),
            "super" => drop(absolute.pop()),
            "self" => {}
            _ => absolute.push(name.clone()),
        }
    }
    absolute
}

/// Returns the absolute paths that `code`, the code of `module`, imports.
pub fn of(module: &[String], code: &str) -> Vec<ModulePath> {
    paths_in(code).iter().map(|path| absolute(module, path)).collect()
}

/// Returns each import `a -> b` that is part of a cycle. `modules` has the code of each module, without comments and
/// tests.
pub fn cyclic(modules: &BTreeMap<ModulePath, String>) -> Vec<String> {
    let imports: BTreeMap<&ModulePath, Vec<ModulePath>> =
        modules.iter().map(|(module, code)| (module, of(module, code))).collect();
    let mut edges = BTreeSet::new();
    for (from, paths) in &imports {
        for path in paths {
            // An item that an ancestor imports or re-exports belongs to the module that it comes from.
            let Some((name, parent)) = path.split_last() else {
                continue;
            };
            let reexports = imports.get(&parent.to_vec()).filter(|_| !modules.contains_key(path));
            let to = reexports.and_then(|all| all.iter().find(|it| it.last() == Some(name))).unwrap_or(path);
            let depth = from.iter().zip(to).take_while(|(a, b)| a == b).count() + 1;
            if depth <= from.len().min(to.len()) && modules.contains_key(&to[..depth]) {
                edges.insert((from[..depth].join("::"), to[..depth].join("::")));
            }
        }
    }
    // An edge that starts at a source or ends at a sink is on no cycle.
    loop {
        let before = edges.clone();
        edges.retain(|(from, to)| before.iter().any(|e| e.1 == *from) && before.iter().any(|e| e.0 == *to));
        if edges == before {
            return edges.iter().map(|(from, to)| format!("{from} -> {to}")).collect();
        }
    }
}

#[test]
fn finds_a_cycle_through_a_reexport_and_a_descendant() {
    let crate_with = |c: &str| {
        let files = [
            ("", "mod a;\npub use a::{Thing, inner::Other};"),
            ("a", "use super::Root;"),
            ("a::inner", "use super::Thing;\nuse crate::{\n    b::{self, X as Y},\n};"),
            ("b", "fn f() { super::c::g(); }"),
            ("c", c),
        ];
        cyclic(&files.map(|(module, code)| (flatten(module).concat(), code.to_owned())).into())
    };
    assert_eq!(crate_with("use crate::Root;"), [""; 0]);
    assert_eq!(crate_with("use crate::Thing;"), ["a -> b", "b -> c", "c -> a"]);
}
