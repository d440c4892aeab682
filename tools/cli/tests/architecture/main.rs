//! Checks the rules of docs/ARCHITECTURE.md that neither the compiler nor clippy can express: dependencies between
//! crates and modules, features, where unsafe code may be, and that the binary is static.
//!
//! Bans of functions and types are in `engine/core/clippy.toml` and `engine/clippy.toml`.

mod folders;
mod imports;
mod letters;
mod links;
mod monitoring;
mod readme;
mod rejects;
mod test_helpers;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().to_path_buf()
}

/// A crate's directory, its name, and the crates of this workspace that it may depend on (without the prefix
/// `lockstep-`).
type Crate = (&'static str, &'static str, &'static str);

/// From the bottom up. `*` allows every crate in an earlier row.
#[rustfmt::skip]
const CRATES: &[Crate] = &[
    ("tools/checks/test-support", "lockstep-test-support",    ""),
    ("engine/random",            "lockstep-random",          ""),
    ("journal/record",           "lockstep-record",          ""),
    ("journal/log",              "lockstep-journal",         "random"),
    ("net/wire",                 "lockstep-wire",            "record"),
    ("net/io",                   "lockstep-net",             "random wire"),
    ("net/xdp",                  "lockstep-xdp",             "random net"),
    ("net/client",               "lockstep-client",          "record wire net"),
    ("engine/prefetch",          "lockstep-prefetch",        ""),
    ("engine/rule",              "lockstep-rule",            "random"),
    ("engine/core",              "lockstep-core",            "prefetch rule random record"),
    ("engine/core/tests/common", "lockstep-testkit-core",    "record core"),
    ("engine/raft",              "lockstep-raft",            "random record"),
    ("engine/feed",              "lockstep-feed",            "record core testkit-core wire"),
    ("engine/runtime",           "lockstep-runtime",         "random record core journal net xdp"),
    ("engine/config",            "lockstep-config",          "record core raft journal wire runtime"),
    ("engine/admin-api",         "lockstep-admin-api",       "record core journal wire runtime config"),
    ("engine/pipeline",          "lockstep-pipeline",        "record core raft journal wire net runtime config admin-api"),
    ("engine/storage",           "lockstep-storage",         "random record core journal wire feed runtime config pipeline"),
    ("engine/cluster",           "lockstep-cluster",         "record core raft journal net runtime config admin-api pipeline storage"),
    ("engine/order-entry",       "lockstep-order-entry",     "record core journal wire net xdp runtime config pipeline storage"),
    ("engine/gateway",           "lockstep-gateway",         "record wire net runtime config pipeline order-entry"),
    ("engine/publisher",         "lockstep-publisher",       "record core journal wire net feed runtime config admin-api pipeline storage order-entry"),
    ("engine/control",           "lockstep-control",         "record rule core raft journal wire net xdp runtime config admin-api pipeline storage cluster order-entry"),
    ("engine/node",              "lockstep-node",            "*"),
    ("engine/gateway-process",   "lockstep-gateway-process", "*"),
    ("engine/sim",               "lockstep-sim",             "*"),
    ("bench/venue-runner",       "lockstep-venue-runner",    "*"),
    ("tools/checks/test-venues", "lockstep-test-venues",     "*"),
    ("bench/load",               "lockstep-bench",           "*"),
    ("bench/cli",                "lockstep-bench-cli",       "*"),
    ("bench/dev",                "lockstep-dev",             "*"),
    ("tools/servers/common",     "lockstep-server-common",   "record wire runtime"),
    ("tools/servers/web",        "lockstep-web",             "record wire net client runtime server-common"),
    ("tools/servers/fix",        "lockstep-fix",             "random record core testkit-core wire client runtime server-common"),
    ("tools/servers/monitor",    "lockstep-monitor",         "record wire net client runtime server-common web config admin-api"),
    ("tools/cli-common",         "lockstep-cli-common",      "record rule runtime config"),
    ("tools/journal-tools",      "lockstep-journal-tools",   "record core journal wire feed runtime config admin-api pipeline storage order-entry control cli-common"),
    ("tools/cli",                "lockstep",                 "*"),
    ("tools/checks/fuzz",        "lockstep-fuzz",            "*"),
    ("tools/checks/xtask",       "xtask",                    ""),
    // Last, so that nothing may depend on it.
    ("engine/core/next-release", "lockstep-core-next-release", "prefetch rule random record core testkit-core"),
];

/// The tests of the `Driver` interface also run on the drivers with kernel bypass, and the core's tests use their
/// support crate.
const UPWARD_IN_TESTS: [(&str, &str); 2] =
    [("lockstep-net", "lockstep-xdp"), ("lockstep-core", "lockstep-testkit-core")];

/// They have no `src`: one is the core's source again, the other its test support.
const TEST_ONLY: [&str; 2] = ["engine/core/next-release", "engine/core/tests/common"];

fn manifest(directory: &str) -> toml::Table {
    let path = root().join(directory).join("Cargo.toml");
    let text = std::fs::read_to_string(&path).unwrap();
    text.parse().unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// Returns the row of [`CRATES`] for each workspace member.
fn members() -> Vec<&'static Crate> {
    let workspace = manifest(".");
    let members = workspace["workspace"]["members"].as_array().unwrap();
    let row = |member: &toml::Value| {
        let row = CRATES.iter().find(|row| member.as_str() == Some(row.0));
        row.unwrap_or_else(|| panic!("workspace member {member} has no row in CRATES"))
    };
    members.iter().map(row).collect()
}

fn dependencies(manifest: &toml::Table, kind: &str) -> Vec<String> {
    let table = manifest.get(kind).and_then(|t| t.as_table());
    table.map(|t| t.keys().cloned().collect()).unwrap_or_default()
}

#[test]
fn crate_dependencies_follow_the_architecture() {
    let row = |name: &str| CRATES.iter().position(|row| row.1 == name);
    let mut arrows = 0;
    for (directory, name, allowed) in members() {
        let manifest = manifest(directory);
        assert_eq!(manifest["package"]["name"].as_str(), Some(*name), "{directory}");
        for kind in ["dependencies", "dev-dependencies", "build-dependencies"] {
            for dependency in dependencies(&manifest, kind) {
                let is_for_any_test = dependency == "lockstep-test-support";
                if kind == "dev-dependencies" && (is_for_any_test || UPWARD_IN_TESTS.contains(&(*name, &*dependency))) {
                    continue;
                }
                if let Some(to) = row(&dependency) {
                    let short = dependency.trim_start_matches("lockstep-");
                    let is_listed = *allowed == "*" || allowed.split(' ').any(|it| it == short);
                    assert!(is_listed && Some(to) < row(name), "{name} -> {dependency}");
                    arrows += 1;
                }
            }
        }
    }
    assert!(arrows >= 10, "only {arrows} dependencies were found: the test no longer parses the manifests");
}

/// Its venues lack the preset's features, so a bench or a demo that used one would show an easier product.
#[test]
fn only_tests_use_the_test_kit() {
    for (directory, name, _) in members() {
        let has_it = dependencies(&manifest(directory), "dependencies").iter().any(|it| it == "lockstep-test-venues");
        assert!(!has_it, "{name} depends on lockstep-test-venues outside its tests");
    }
}

/// The top-level directories with code, from the bottom up.
const TOP_LEVEL: [&str; 5] = ["journal", "net", "engine", "bench", "tools"];

/// Crates whose directory says what they are, although lower directories use them. The first has no dependency, and no
/// binary contains the others.
const OUTSIDE_THE_LINE: [&str; 3] = ["engine/random", "tools/checks/test-support", "tools/checks/test-venues"];

/// Dev-dependencies count too.
#[test]
fn the_top_level_is_one_line_of_dependencies() {
    let level = |directory: &str| {
        let (top, _) = directory.split_once('/').unwrap_or_else(|| panic!("{directory} is itself a crate"));
        TOP_LEVEL.iter().position(|name| *name == top).unwrap_or_else(|| panic!("{top} is not in TOP_LEVEL"))
    };
    let mut crossings = 0;
    for (directory, ..) in members() {
        let manifest = manifest(directory);
        let kinds = ["dependencies", "dev-dependencies", "build-dependencies"];
        for dependency in kinds.iter().flat_map(|kind| dependencies(&manifest, kind)) {
            if let Some((other, ..)) = CRATES.iter().find(|row| row.1 == dependency)
                && !OUTSIDE_THE_LINE.contains(other)
            {
                assert!(level(other) <= level(directory), "{directory} depends on {other}, which is above it");
                crossings += usize::from(level(other) < level(directory));
            }
        }
    }
    assert!(crossings >= 10, "only {crossings} dependencies between directories were found");
}

/// The modules of the core, from the top layer down. A module may import only those after it.
const CORE_LAYERS: &[&str] = &["image", "view", "apply", "matching", "state", "book", "table", "error"];

#[test]
fn core_modules_import_only_lower_layers() {
    const SOURCE: &str = "engine/core/src";
    let layer = |name: &String| CORE_LAYERS.iter().position(|layer| layer == name);
    let mut upward = Vec::new();
    let mut count = 0;
    for (path, text) in sources(SOURCE) {
        let module = module_of(SOURCE, &path);
        if module.is_empty() || is_test(&path) {
            continue;
        }
        let from = layer(&module[0]).unwrap_or_else(|| panic!("{} has no layer", module[0]));
        for import in imports::of(&module, &shipped(&text)) {
            // A name that the crate root re-exports has no layer, and could hide an upward import.
            if import.first().and_then(layer).is_none_or(|to| to < from) {
                upward.push(format!("{}: crate::{}", path.display(), import.join("::")));
            }
            count += 1;
        }
    }
    assert!(count > 100, "only {count} imports were read");
    assert!(upward.is_empty(), "not from a lower layer: {upward:#?}");
}

#[test]
fn no_crate_has_an_import_cycle() {
    let mut cycles = Vec::new();
    let mut files = 0;
    for (directory, ..) in members() {
        if TEST_ONLY.contains(directory) {
            continue;
        }
        let source = format!("{directory}/src");
        let shipped_files = sources(&source).into_iter().filter(|(path, _)| !is_test(path));
        let modules: BTreeMap<_, _> =
            shipped_files.map(|(path, text)| (module_of(&source, &path), shipped(&text))).collect();
        files += modules.len();
        cycles.extend(imports::cyclic(&modules).iter().map(|edge| format!("{directory}: {edge}")));
    }
    assert!(files > 200, "only {files} files were read");
    assert!(cycles.is_empty(), "import cycles: {cycles:#?}");
}

/// rustfmt does not wrap comments. Tables and code blocks cannot be wrapped.
#[test]
fn comments_fit_the_line_width() {
    let mut too_long = Vec::new();
    for (path, text) in TOP_LEVEL.into_iter().flat_map(sources) {
        let mut is_in_block = false;
        for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| line.trim_start().starts_with("//")) {
            let comment = line.trim_start_matches([' ', '/', '!']);
            is_in_block ^= comment.starts_with("```");
            if line.chars().count() > 120 && !is_in_block && !comment.starts_with('|') {
                too_long.push(format!("{}:{number}", path.display()));
            }
        }
    }
    assert!(too_long.is_empty(), "longer than 120 columns: {too_long:#?}");
}

/// The module that the file `path` defines in the crate whose sources are in `source`.
fn module_of(source: &str, path: &Path) -> imports::ModulePath {
    let path = path.strip_prefix(source).unwrap().with_extension("");
    let names = path.iter().map(|name| name.to_str().unwrap().to_owned());
    names.filter(|name| name != "mod" && name != "lib").collect()
}

#[test]
fn every_dependency_has_its_reason() {
    let reasons = std::fs::read_to_string(root().join("docs/dependencies.md")).unwrap();
    for (directory, ..) in members() {
        let manifest = manifest(directory);
        for kind in ["dependencies", "dev-dependencies"] {
            for dependency in dependencies(&manifest, kind) {
                let ours = CRATES.iter().any(|(_, n, _)| *n == dependency);
                assert!(
                    ours || reasons.contains(&format!("| `{dependency}` |")),
                    "{directory}: {dependency} has no line in docs/dependencies.md"
                );
            }
        }
    }
}

/// Cargo does not discover test files in crates with `autotests = false`. A file that no test
/// binary includes would never run.
#[test]
fn every_test_file_belongs_to_a_test_binary() {
    let mut files = 0;
    for (directory, ..) in members() {
        let manifest = manifest(directory);
        let autotests = manifest["package"].get("autotests");
        if autotests.and_then(|autotests| autotests.as_bool()) != Some(false) {
            continue;
        }
        let tests = root().join(directory).join("tests");
        let binaries = manifest["test"].as_array().unwrap().iter();
        let binaries: Vec<_> = binaries.map(|binary| binary["path"].as_str().unwrap()).collect();
        let texts = binaries.iter().map(|path| std::fs::read_to_string(root().join(directory).join(path)));
        let texts: String = texts.map(|text| text.unwrap()).collect();
        for entry in std::fs::read_dir(&tests).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            if name != "common" && tests.join(&name).join("mod.rs").exists() {
                assert!(texts.contains(&format!("mod {name};")), "{directory}/tests/{name} is in no test binary");
                files += 1;
            }
            let Some(module) = name.strip_suffix(".rs") else {
                continue;
            };
            let is_binary = binaries.contains(&format!("tests/{name}").as_str());
            assert!(
                is_binary || texts.contains(&format!("mod {module};")),
                "{directory}/tests/{name} is in no test binary: add it to tests/main.rs"
            );
            files += 1;
        }
    }
    assert!(files > 20, "only {files} test files were found");
}

/// `test = false` and `doctest = false` save a compilation each, but would silently hide a test that is added later.
#[test]
fn no_manifest_hides_a_test() {
    let mut checked = 0;
    // The tests in the source of `future` run in `lockstep-core`.
    for (directory, ..) in members().into_iter().filter(|row| row.0 != "engine/core/next-release") {
        let manifest = manifest(directory);
        let is_off = |key: &str| manifest.get("lib").and_then(|lib| lib.get(key)?.as_bool()) == Some(false);
        let source = if TEST_ONLY.contains(directory) { directory.to_string() } else { format!("{directory}/src") };
        for (path, text) in sources(&source) {
            for (key, has_test) in [("test", text.contains("#[test]")), ("doctest", has_doctest(&text))] {
                assert!(
                    !(is_off(key) && has_test),
                    "{}: remove `{key} = false` from {directory}/Cargo.toml",
                    path.display()
                );
                checked += usize::from(is_off(key));
            }
        }
        // `cargo xtask ci test` names the binary `lockstep`.
        let binaries = manifest.get("bin").and_then(|it| it.as_array()).filter(|_| *directory != "tools/cli");
        for binary in binaries.into_iter().flatten().filter(|it| it.get("test") == Some(&false.into())) {
            let path = root().join(directory).join(binary["path"].as_str().unwrap());
            let has_test = std::fs::read_to_string(&path).unwrap().contains("#[test]");
            assert!(!has_test, "{}: remove `test = false` from {directory}/Cargo.toml", path.display());
        }
    }
    assert!(checked > 100, "only {checked} files were checked");
}

/// Whether a doc comment has a code block that is not marked as `text`, or the documentation comes from another file.
fn has_doctest(text: &str) -> bool {
    let mut is_in_block = false;
    let mut follows_blank = false;
    for line in text.lines().map(str::trim_start) {
        let comment = line.strip_prefix("///").or_else(|| line.strip_prefix("//!"));
        let Some(comment) = comment else {
            follows_blank = true;
            continue;
        };
        match comment.trim_start().strip_prefix("```") {
            Some(_) if is_in_block => is_in_block = false,
            Some("text") => is_in_block = true,
            Some(_) => return true,
            // Markdown takes an indented paragraph for a code block.
            None if !is_in_block && follows_blank && comment.starts_with("     ") => return true,
            None => {}
        }
        follows_blank = comment.is_empty();
    }
    text.contains("doc = include_str!")
}

#[test]
fn doctests_are_recognised() {
    assert!(!has_doctest("/// ```text\n///\n///     table\n/// ```\nfn f() {}"));
    for text in ["//! ```\n//! f();\n//! ```", "/// ```text\n/// ```\n    /// ```no_run", "/// Use:\n///\n///     f();"]
    {
        assert!(has_doctest(text), "{text}");
    }
}

/// Files and dot-directories (tool configuration, `.github`) may be added at the top level; other directories may not.
#[test]
fn the_top_level_directories_are_fixed() {
    let entries = std::fs::read_dir(root()).unwrap().map(Result::unwrap);
    let mut directories: Vec<_> = entries
        .filter(|entry| entry.path().is_dir())
        .map(|entry| entry.file_name().into_string().unwrap())
        .filter(|name| !name.starts_with('.') && name != "target")
        .collect();
    directories.sort();
    assert_eq!(directories, ["bench", "docs", "engine", "journal", "net", "tools"]);
}

/// Returns the Rust files below `directory`. Their paths are relative to the repository, so that no check depends on
/// where it was cloned.
fn sources(directory: &str) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    let mut todo = vec![root().join(directory)];
    while let Some(dir) = todo.pop() {
        for entry in std::fs::read_dir(&dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() && !path.ends_with("target") {
                todo.push(path);
            } else if path.extension().is_some_and(|e| e == "rs") {
                let text = std::fs::read_to_string(&path).unwrap();
                found.insert(path.strip_prefix(root()).unwrap().to_owned(), text);
            }
        }
    }
    assert!(!found.is_empty(), "{directory} has no sources");
    found
}

/// Whether the file is `tests.rs` or `NAME_tests.rs`, or lies in a directory `tests`.
fn is_test(path: &Path) -> bool {
    let module = path.with_extension("");
    let mut names = module.iter().map(|name| name.to_str().unwrap());
    names.any(|name| name == "tests" || name.ends_with("_tests"))
}

/// Returns the file without comment lines and inline test modules. Relies on rustfmt: a top-level module ends with the
/// first unindented `}`.
fn shipped(text: &str) -> String {
    let mut code = Vec::new();
    let mut previous = "";
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if previous == "#[cfg(test)]" && line.contains("mod ") && line.ends_with('{') {
            let end = lines.find(|line| *line == "}");
            assert!(end.is_some(), "`{line}` has no end");
        } else if !line.trim_start().starts_with("//") {
            code.push(line);
        }
        previous = line;
    }
    code.join("\n")
}

/// The checks once stopped at a file's first test module, so they saw 20 of the 646 lines of one module. They
/// also cut lines at a `//` inside a string.
#[test]
fn code_after_a_test_module_is_checked() {
    let text = "#[cfg(test)]\nmod tests;\nfirst();\n// comment\n\
                #[cfg(test)]\nmod inline {\n    fn test() {\n    }\n}\nsecond(\"//\", third);";
    assert_eq!(shipped(text), "#[cfg(test)]\nmod tests;\nfirst();\n#[cfg(test)]\nsecond(\"//\", third);");
}

/// The core must not use anything that can make two nodes compute different states. The compiler and clippy enforce
/// that, as long as the conditions checked here hold.
#[test]
fn the_core_is_pure() {
    const REVIEWED: &[&str] = &["rkyv", "ruint", "sha2", "thiserror"];
    for directory in ["engine/core", "journal/record"] {
        let files = sources(&format!("{directory}/src"));
        let root_file = &files[&Path::new(directory).join("src/lib.rs")];
        for attribute in ["#![no_std]", "#![forbid(unsafe_code)]"] {
            let is_set = root_file.lines().any(|line| line == attribute);
            assert!(is_set, "{directory} does not set {attribute}");
        }
        for (path, text) in &files {
            let links_std = text.contains("extern crate std");
            assert!(!links_std, "{} links std", path.display());
        }
        let bans = root().join(directory).join("clippy.toml");
        assert!(bans.is_file(), "{} is missing", bans.display());
        for dependency in dependencies(&manifest(directory), "dependencies") {
            assert!(
                dependency.starts_with("lockstep-") || REVIEWED.contains(&dependency.as_str()),
                "{directory}: check that {dependency} is deterministic, then add it to this test"
            );
        }
    }
}

/// The simulator must test the same code that ships. So no crate may be compiled differently for the simulator.
///
/// `cfg(feature = "future")` is allowed in the state machine: lockstep-core has no such feature, so it is never on
/// there. Only lockstep-core-next-release has it, the same source as a later release, on which nothing but its own
/// tests depends.
///
/// The feature `schema` may only implement `JsonSchema`, which no shipped code calls.
#[test]
fn no_crate_is_built_differently_for_the_simulator() {
    let mut read = 0;
    // No crate may depend on the fuzz targets, whose feature only adds libFuzzer.
    for (directory, ..) in members().into_iter().filter(|row| row.0 != "tools/checks/fuzz") {
        if TEST_ONLY.contains(directory) {
            continue;
        }
        let manifest = manifest(directory);
        let has_schemas = ["engine/runtime", "engine/config"].contains(directory);
        let allowed: &[&str] = if has_schemas { &["schema"] } else { &[] };
        assert_eq!(dependencies(&manifest, "features"), allowed, "{directory}: the simulator could enable a feature");
        for (path, text) in sources(&format!("{directory}/src")) {
            let mut code = text.replace(r#"any(test, feature = "schema")"#, r#"feature = "schema""#);
            if *directory == "engine/core" {
                code = code.replace(r#"(feature = "future")"#, "");
            }
            for allowed in [
                r#"(feature = "schema", derive(schemars::JsonSchema))"#,
                r#"(feature = "schema", schemars("#,
                "(feature = \"schema\")]\nimpl schemars::JsonSchema for",
                "(feature = \"schema\")]\nimpl<U: Unit> schemars::JsonSchema for",
                "(feature = \"schema\")]\nuse ",
            ] {
                code = code.replace(allowed, "");
            }
            for word in ["(feature = \"", ", feature = \"", "cfg(sim", "cfg!(sim"] {
                assert!(!code.contains(word), "{} has {word}", path.display());
            }
            read += 1;
        }
    }
    assert!(read > 300, "only {read} files were read");
}

/// The modules, other than tests, that have unsafe code. Look for a safe call in `rustix` before you add one (decision
/// 0066).
const UNSAFE_MODULES: &[&str] = &[
    "bench/dev/src/ticks.rs",
    "bench/dev/src/wire/tap.rs",
    "bench/load/src/measure/system_calls.rs",
    "engine/prefetch/src/lib.rs",
    "engine/runtime/src/allocation/mod.rs",
    "engine/runtime/src/counters/mapping.rs",
    "engine/runtime/src/process/mlock.rs",
    "engine/runtime/src/process/quick_close.rs",
    "engine/runtime/src/process/signals.rs",
    "engine/runtime/src/ring.rs",
    "journal/log/src/host/os.rs",
    "journal/log/src/log_buffer/mapping.rs",
    "journal/log/src/storage/bytes.rs",
    "journal/log/src/storage/lane.rs",
    "journal/log/src/storage/sigbus.rs",
    "journal/log/src/storage/uring.rs",
    "net/io/src/connection/pool.rs",
    "net/io/src/drivers/uring/mod.rs",
    "net/io/src/drivers/uring/ring.rs",
    "net/io/src/kernel/sockopt.rs",
    "net/io/src/wait/interests.rs",
    "net/xdp/src/kernel/bpf.rs",
    "net/xdp/src/kernel/nic.rs",
    "net/xdp/src/kernel/queue.rs",
    "net/xdp/src/watcher.rs",
    "net/xdp/src/wire.rs",
    "tools/checks/test-support/src/lib.rs",
];

/// The workspace's lints deny unsafe code and unsafe blocks without a `SAFETY` comment. A module that needs unsafe code
/// allows it in its own header, and does not inherit the permission from a parent.
#[test]
fn unsafe_code_is_only_in_named_leaf_modules() {
    let lints = &manifest(".")["workspace"]["lints"];
    assert_eq!(lints["rust"]["unsafe_code"].as_str(), Some("deny"));
    let undocumented = &lints["clippy"]["undocumented_unsafe_blocks"];
    assert_eq!(undocumented.as_str(), Some("deny"));
    // Assembled at run time, so that this file does not match.
    let forms = ["{", "impl", "fn", "extern", "trait"].map(|form| format!("unsafe {form}"));
    let mut modules = std::collections::BTreeSet::new();
    for (directory, ..) in members() {
        let manifest = manifest(directory);
        let inherits = manifest.get("lints").and_then(|it| it.get("workspace"));
        assert!(inherits.is_some(), "{directory} does not inherit the workspace's lints");
        for (path, text) in sources(directory) {
            let mut code = text.lines().filter(|l| !l.trim_start().starts_with("//"));
            if !code.any(|line| forms.iter().any(|form| line.contains(form))) {
                continue;
            }
            if !is_test(&path) {
                modules.insert(path.display().to_string());
            }
            // Tests may allow unsafe code in place, for example for a counting allocator.
            let named = text.lines().any(|line| line == "#![allow(unsafe_code)]")
                || is_test(&path) && text.contains("#[allow(unsafe_code");
            assert!(named, "{} has unsafe code but no #![allow(unsafe_code)]", path.display());
        }
    }
    assert_eq!(Vec::from_iter(modules), UNSAFE_MODULES);
}

/// The binary is static: it has no interpreter (PT_INTERP) and needs no libraries (DT_NEEDED).
#[test]
fn the_binary_is_static() {
    let bytes = std::fs::read(env!("CARGO_BIN_EXE_lockstep")).unwrap();
    assert_eq!(&bytes[0..4], b"\x7fELF");
    let u16_at = |at: usize| u16::from_le_bytes(bytes[at..at + 2].try_into().unwrap());
    let u32_at = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap());
    let u64_at = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap()) as usize;
    let table = u64_at(32);
    let size = usize::from(u16_at(54));
    let count = usize::from(u16_at(56));
    assert!(count > 0);
    const PT_DYNAMIC: u32 = 2;
    const PT_INTERP: u32 = 3;
    const DT_NEEDED: usize = 1;
    for i in 0..count {
        let header = table + i * size;
        assert_ne!(u32_at(header), PT_INTERP, "the binary needs a dynamic loader");
        if u32_at(header) == PT_DYNAMIC {
            let offset = u64_at(header + 8);
            let length = u64_at(header + 32);
            for entry in (offset..offset + length).step_by(16) {
                assert_ne!(u64_at(entry), DT_NEEDED, "the binary needs a shared library");
            }
        }
    }
}

/// The disk format is that of rkyv. So its version is pinned, and no other crate in the dependency graph may use it:
/// another user could enable features that change the format.
#[test]
fn rkyv_is_pinned_and_used_by_one_crate_only() {
    let workspace = manifest(".");
    let rkyv = &workspace["workspace"]["dependencies"]["rkyv"];
    assert!(rkyv["version"].as_str().unwrap().starts_with('='));
    assert_eq!(rkyv["default-features"].as_bool(), Some(false));
    let lock: toml::Table = std::fs::read_to_string(root().join("Cargo.lock")).unwrap().parse().unwrap();
    let packages = lock["package"].as_array().unwrap();
    let dependants: Vec<_> = packages
        .iter()
        .filter(|p| {
            let wanted = p.get("dependencies").and_then(|d| d.as_array());
            wanted.is_some_and(|d| d.iter().any(|d| d.as_str().is_some_and(|d| d.split(' ').next() == Some("rkyv"))))
        })
        .map(|p| p["name"].as_str().unwrap())
        .collect();
    assert_eq!(dependants, ["lockstep-record"]);
}
