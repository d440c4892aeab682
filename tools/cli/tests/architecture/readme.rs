//! Checks the values that the README repeats, and that the tests of its promises exist.

use super::root;

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The default of a key, from the reference page that is generated from the code.
fn default_of(key: &str) -> String {
    let page = read("docs/reference/configuration.md");
    let row = page.lines().find(|line| line.starts_with(&format!("| `{key}` |"))).expect(key);
    row.split('|').nth(3).unwrap().trim_matches([' ', '`', '"']).to_owned()
}

#[test]
fn the_readme_states_the_current_values() {
    let readme = read("README.md");
    let text = Vec::from_iter(readme.split_whitespace()).join(" ");
    let seconds = |key| default_of(key).replace('s', " s");
    for statement in [
        format!("Rust {} or newer", env!("CARGO_PKG_RUST_VERSION")),
        format!("`{}` (default)", default_of("acknowledge.policy")),
        format!("no leader for {}", seconds("gateway.grace")),
    ] {
        assert!(text.contains(&statement), "README.md does not say {statement:?}");
    }
}

/// CI fails with any compiler but the one that recorded the instruction counts, so it proves that this version works.
#[test]
fn ci_and_the_image_use_the_minimum_rust_version() {
    let version = env!("CARGO_PKG_RUST_VERSION");
    for (path, statement) in [
        ("bench/ratchet.txt", format!("compiler rustc {version}.")),
        ("tools/dist/container/Dockerfile", format!("FROM rust:{version}-")),
    ] {
        assert!(read(path).contains(&statement), "{path} does not say {statement:?}");
    }
}

#[test]
fn the_test_of_each_promise_exists() {
    let page = read("docs/design/promises.md");
    let rows = Vec::from_iter(page.lines().filter(|line| line.starts_with('|')).skip(2));
    assert!(rows.len() > 20, "only {} promises were found", rows.len());
    for row in rows {
        assert!(row.contains("[`"), "no test in {row}");
        for link in row.split("[`").skip(1) {
            let (name, rest) = link.split_once("`](../../").expect(row);
            let (path, _) = rest.split_once(')').expect(row);
            let source = read(path);
            // A Rust function or a Python function.
            let definitions = [format!("fn {name}("), format!("def {name}(")];
            assert!(definitions.iter().any(|it| source.contains(it)), "{path} does not define {name}");
        }
    }
}
