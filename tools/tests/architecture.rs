//! Checks the rules of docs/ARCHITECTURE.md: dependencies of crates, what the core must not use, and where unsafe code
//! may be.
//!
//! It also checks that the binary needs no libraries of its host.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .unwrap()
        .to_path_buf()
}

/// A crate's directory, its name, and the crates of this workspace that it may depend on.
type Room = (&'static str, &'static str, &'static [&'static str]);

const ROOMS: &[Room] = &[
    ("engine/prefetch", "lockstep-prefetch", &[]),
    ("journal/random", "lockstep-random", &[]),
    ("journal/record", "lockstep-record", &[]),
    (
        "engine/core",
        "lockstep-core",
        &["lockstep-prefetch", "lockstep-random", "lockstep-record"],
    ),
    (
        "engine/core/future",
        "lockstep-core-future",
        &[
            "lockstep-prefetch",
            "lockstep-random",
            "lockstep-record",
            "lockstep-core",
        ],
    ),
    (
        "engine/group",
        "lockstep-group",
        &["lockstep-random", "lockstep-record"],
    ),
    ("journal/log", "lockstep-journal", &["lockstep-random"]),
    ("net/wire", "lockstep-wire", &["lockstep-record"]),
    (
        "net/io",
        "lockstep-net",
        &["lockstep-random", "lockstep-wire"],
    ),
    (
        "net/client",
        "lockstep-client",
        &["lockstep-record", "lockstep-wire", "lockstep-net"],
    ),
    (
        "engine/feed",
        "lockstep-feed",
        &["lockstep-record", "lockstep-core", "lockstep-wire"],
    ),
    (
        "engine/node",
        "lockstep-node",
        &[
            "lockstep-random",
            "lockstep-record",
            "lockstep-core",
            "lockstep-group",
            "lockstep-journal",
            "lockstep-wire",
            "lockstep-net",
        ],
    ),
    (
        "engine/sim",
        "lockstep-sim",
        &[
            "lockstep-random",
            "lockstep-record",
            "lockstep-core",
            "lockstep-journal",
            "lockstep-wire",
            "lockstep-net",
            "lockstep-client",
            "lockstep-node",
        ],
    ),
    (
        "bench",
        "lockstep-bench",
        &[
            "lockstep-random",
            "lockstep-record",
            "lockstep-core",
            "lockstep-journal",
            "lockstep-wire",
            "lockstep-net",
            "lockstep-client",
            "lockstep-node",
        ],
    ),
    (
        "tools",
        "lockstep",
        &[
            "lockstep-record",
            "lockstep-core",
            "lockstep-feed",
            "lockstep-journal",
            "lockstep-wire",
            "lockstep-net",
            "lockstep-client",
            "lockstep-node",
            "lockstep-sim",
            "lockstep-bench",
        ],
    ),
    ("tools/xtask", "xtask", &[]),
];

fn manifest(folder: &str) -> toml::Table {
    let path = root().join(folder).join("Cargo.toml");
    let text = std::fs::read_to_string(&path).unwrap();
    text.parse()
        .unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// Returns the row of [`ROOMS`] for each workspace member.
fn members() -> Vec<&'static Room> {
    let workspace = manifest(".");
    let members = workspace["workspace"]["members"].as_array().unwrap();
    let row = |member: &toml::Value| {
        let row = ROOMS.iter().find(|row| member.as_str() == Some(row.0));
        row.unwrap_or_else(|| panic!("workspace member {member} has no row in ROOMS"))
    };
    members.iter().map(row).collect()
}

fn dependencies(manifest: &toml::Table, kind: &str) -> Vec<String> {
    let table = manifest.get(kind).and_then(|t| t.as_table());
    table
        .map(|t| t.keys().cloned().collect())
        .unwrap_or_default()
}

#[test]
fn every_arrow_is_allowed() {
    let mut arrows = 0;
    for (folder, name, allowed) in members() {
        let manifest = manifest(folder);
        assert_eq!(
            manifest["package"]["name"].as_str(),
            Some(*name),
            "{folder}"
        );
        for kind in ["dependencies", "dev-dependencies", "build-dependencies"] {
            for dependency in dependencies(&manifest, kind) {
                if ROOMS.iter().any(|(_, n, _)| *n == dependency) {
                    assert!(
                        allowed.contains(&dependency.as_str()),
                        "{name} -> {dependency}"
                    );
                    arrows += 1;
                }
            }
        }
    }
    assert!(
        arrows >= 10,
        "only {arrows} arrows read: the test no longer sees the manifests"
    );
}

/// The source folder of each crate which has wings, and its wings from top to bottom. A wing may import only wings
/// below it.
const WINGS: &[(&str, &[&str])] = &[
    (
        "engine/core/src",
        &[
            "image", "view", "apply", "rules", "state", "book", "table", "error",
        ],
    ),
    (
        "engine/node/src",
        &[
            "node", "operator", "gateway", "storage", "pipeline", "config", "runtime",
        ],
    ),
];

/// Returns the wings which the file's shipped code imports.
fn imported_wings(text: &str) -> Vec<String> {
    let code = shipped(text);
    let paths = code.split("crate::").skip(1);
    paths
        .map(|path| {
            let end = path.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            assert_ne!(end, Some(0), "write `use crate::wing::…`, one wing a line");
            path[..end.unwrap_or(path.len())].to_owned()
        })
        .collect()
}

#[test]
fn wings_import_only_what_is_below_them() {
    let mut imports = 0;
    for (folder, wings) in WINGS {
        let place = |wing: &str| wings.iter().position(|name| *name == wing);
        for (path, text) in sources(folder) {
            let inside = path.strip_prefix(root().join(folder)).unwrap();
            let first = inside.components().next().unwrap().as_os_str();
            let wing = first.to_str().unwrap().trim_end_matches(".rs").to_owned();
            let is_test = inside.to_str().unwrap().contains("tests");
            if wing == "lib" || is_test {
                continue;
            }
            let from = place(&wing).unwrap_or_else(|| panic!("{wing} is no wing of {folder}"));
            for imported in imported_wings(&text) {
                if let Some(to) = place(&imported) {
                    assert!(from <= to, "{}: {wing} imports {imported}", path.display());
                    imports += 1;
                }
            }
        }
    }
    assert!(imports > 100, "only {imports} imports read");
}

/// A simulated node must do exactly the same when it is run again with the same seed, on one thread. So the code of a
/// node gets its time, its random numbers and its sleeps from outside (decision 0034).
#[test]
fn a_node_has_its_time_and_its_random_numbers_from_outside() {
    const BANNED: &[&str] = &[
        "Instant::now",
        "SystemTime::now",
        "SystemClock",
        "ThisMachine",
        "thread::sleep",
        "thread::Builder",
        "thread::spawn",
        "RandomState",
        "lockstep_journal::random_id",
        "/dev/urandom",
        "BootId::current",
    ];
    // Not part of a simulated node: the operators' sockets, the tools that run beside a node, and the sleep of helper
    // threads.
    const OUTSIDE: &[&str] = &[
        "operator/admin/server.rs",
        "operator/admin/client.rs",
        "operator/run.rs",
        "storage/snapshot/process.rs",
        "storage/snapshot/content.rs",
        "storage/recovery/mod.rs",
    ];
    let mut looked_at = 0;
    for wing in ["operator", "gateway", "storage", "pipeline"] {
        for (path, text) in sources(&format!("engine/node/src/{wing}")) {
            let name = path.to_string_lossy().into_owned();
            if name.contains("tests") || OUTSIDE.iter().any(|outside| name.ends_with(outside)) {
                continue;
            }
            let code = shipped(&text);
            for banned in BANNED {
                assert!(!code.contains(banned), "{name}: {banned}");
            }
            looked_at += 1;
        }
    }
    assert!(looked_at > 50, "only {looked_at} files looked at");
}

#[test]
fn every_dependency_has_its_reason() {
    let reasons = std::fs::read_to_string(root().join("docs/dependencies.md")).unwrap();
    for (folder, ..) in members() {
        let manifest = manifest(folder);
        for kind in ["dependencies", "dev-dependencies"] {
            for dependency in dependencies(&manifest, kind) {
                let ours = ROOMS.iter().any(|(_, n, _)| *n == dependency);
                assert!(
                    ours || reasons.contains(&format!("| `{dependency}` |")),
                    "{folder}: {dependency} has no line in docs/dependencies.md"
                );
            }
        }
    }
}

/// Cargo does not discover test files in these folders by itself. A new file which is not named in any test program
/// would never run.
#[test]
fn every_file_of_tests_belongs_to_a_program() {
    for (folder, ..) in members() {
        let manifest = manifest(folder);
        let looks = manifest["package"].get("autotests");
        if looks.and_then(|looks| looks.as_bool()) != Some(false) {
            continue;
        }
        let tests = root().join(folder).join("tests");
        let programs = manifest["test"].as_array().unwrap().iter();
        let programs: Vec<_> = programs
            .map(|program| program["path"].as_str().unwrap())
            .collect();
        let texts = programs
            .iter()
            .map(|path| std::fs::read_to_string(root().join(folder).join(path)));
        let texts: String = texts.map(|text| text.unwrap()).collect();
        for entry in std::fs::read_dir(&tests).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            let Some(module) = name.strip_suffix(".rs") else {
                continue;
            };
            let is_program = programs.contains(&format!("tests/{name}").as_str());
            assert!(
                is_program || texts.contains(&format!("mod {module};")),
                "{folder}/tests/{name} is in no test program: add it to tests/main.rs"
            );
        }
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
    assert_eq!(
        directories,
        ["bench", "docs", "engine", "journal", "net", "tools"]
    );
}

fn sources(folder: &str) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    let mut todo = vec![root().join(folder)];
    while let Some(dir) = todo.pop() {
        for entry in std::fs::read_dir(&dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                todo.push(path);
            } else if path.extension().is_some_and(|e| e == "rs") {
                let text = std::fs::read_to_string(&path).unwrap();
                found.insert(path, text);
            }
        }
    }
    assert!(!found.is_empty(), "{folder} has no sources");
    found
}

/// Returns the part of the file that ships: without comments and without the test module.
fn shipped(text: &str) -> String {
    let end = text.find("#[cfg(test)]\nmod ").unwrap_or(text.len());
    let lines = text[..end]
        .lines()
        .map(|l| l.split("//").next().unwrap_or(""));
    lines.collect::<Vec<_>>().join("\n")
}

/// The core must not use anything that can make two nodes compute different states.
#[test]
fn the_core_is_pure() {
    const BANNED: &[&str] = &[
        "std::",
        "f32",
        "f64",
        "HashMap",
        "HashSet",
        "SystemTime",
        "Instant",
        "rand::",
        "RandomState",
        "thread",
        "println!",
        "static mut",
        "AtomicU",
        "core::ptr",
        "unsafe {",
    ];
    for folder in ["engine/core/src", "journal/record/src"] {
        for (path, text) in sources(folder) {
            // Oracles and test models may use std, because they are compiled for tests only.
            if path.to_string_lossy().contains("oracle") || path.to_string_lossy().contains("test")
            {
                continue;
            }
            let code = shipped(&text);
            for word in BANNED {
                assert!(!code.contains(word), "{} uses {word}", path.display());
            }
        }
        let root_file = std::fs::read_to_string(root().join(folder).join("lib.rs")).unwrap();
        assert!(root_file.contains("#![no_std]") && root_file.contains("#![forbid(unsafe_code)]"));
    }
}

/// A node writes and reads its files only through the trait `Storage`, so that the simulator can replace the disk by
/// one that fails.
#[test]
fn a_node_uses_files_only_through_storage() {
    const BANNED: &[&str] = &["std::fs", "fs::File", "RoomGauge", ".canonicalize("];
    let mut files = sources("engine/node/src/storage");
    files.extend(
        sources("engine/node/src/operator")
            .into_iter()
            .filter(|(path, _)| path.ends_with("disk_space.rs")),
    );
    assert!(files.len() > 10, "the test no longer sees the files");
    for (path, text) in files {
        let is_test = path.to_string_lossy().contains("test");
        // The keeper reads the key file named in the configuration. That file is not part of the node's data.
        if is_test || path.ends_with("keeper.rs") {
            continue;
        }
        let code = shipped(&text);
        for word in BANNED {
            assert!(!code.contains(word), "{} uses {word}", path.display());
        }
    }
}

/// The simulator must test the same code that ships. So no crate may be compiled differently for the simulator.
///
/// `cfg(feature = "future")` is allowed in the state machine: lockstep-core has no such feature, so it is never on there. Only
/// lockstep-core-future has it, the same source as a later release, on which nothing but its own tests depends.
#[test]
fn no_crate_is_built_differently_for_the_simulator() {
    let mut read = 0;
    for (folder, ..) in members() {
        if *folder == "engine/core/future" {
            continue;
        }
        let manifest = manifest(folder);
        assert!(
            !manifest.contains_key("features"),
            "{folder} has features: the simulator could switch one on"
        );
        for (path, text) in sources(folder) {
            if path.components().any(|part| part.as_os_str() == "tests") {
                continue;
            }
            let mut code = shipped(&text);
            if *folder == "engine/core" {
                code = code.replace(r#"cfg(feature = "future")"#, "");
            }
            for word in [
                "cfg(feature",
                "cfg(sim",
                "cfg(any(feature",
                "cfg(not(feature",
            ] {
                assert!(!code.contains(word), "{} has {word}", path.display());
            }
            read += 1;
        }
    }
    assert!(read > 300, "only {read} files were read");
}

/// Unsafe code is allowed only in leaf modules which say so in their header, and each unsafe block needs a `SAFETY`
/// comment.
#[test]
fn unsafe_code_is_only_in_named_leaf_modules() {
    let mut blocks = 0;
    for (folder, ..) in members() {
        for (path, text) in sources(folder) {
            let code = shipped(&text);
            let word = "unsafe"; // written apart, or this file would count itself
            let uses = code.matches(&format!("{word} {{")).count()
                + code.matches(&format!("{word} impl")).count();
            if uses == 0 {
                continue;
            }
            blocks += uses;
            // Tests may allow unsafe code in place, for example for a counting allocator. Shipped files must say so in
            // their header.
            let is_test = path.components().any(|c| c.as_os_str() == "tests");
            let named = text.contains("#![allow(unsafe_code)]")
                || is_test && text.contains("#[allow(unsafe_code");
            assert!(
                named,
                "{} has unsafe code but does not say so at its top",
                path.display()
            );
            assert!(
                text.matches("SAFETY:").count() >= uses,
                "{}: a block without SAFETY",
                path.display()
            );
        }
    }
    assert!(blocks > 0, "the test no longer sees unsafe blocks");
}

/// The binary is static: it has no interpreter (PT_INTERP) and needs no libraries (DT_NEEDED).
#[test]
fn the_binary_is_static() {
    let bytes = std::fs::read(env!("CARGO_BIN_EXE_lockstep")).unwrap();
    assert_eq!(&bytes[0..4], b"\x7fELF");
    let u16_at = |at: usize| u16::from_le_bytes(bytes[at..at + 2].try_into().unwrap());
    let u32_at = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap());
    let u64_at = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap()) as usize;
    let (table, size, count) = (u64_at(32), usize::from(u16_at(54)), usize::from(u16_at(56)));
    assert!(count > 0);
    const PT_DYNAMIC: u32 = 2;
    const PT_INTERP: u32 = 3;
    const DT_NEEDED: usize = 1;
    for i in 0..count {
        let header = table + i * size;
        assert_ne!(
            u32_at(header),
            PT_INTERP,
            "the binary asks for a dynamic loader"
        );
        if u32_at(header) == PT_DYNAMIC {
            let (offset, length) = (u64_at(header + 8), u64_at(header + 32));
            for entry in (offset..offset + length).step_by(16) {
                assert_ne!(
                    u64_at(entry),
                    DT_NEEDED,
                    "the binary needs a shared library"
                );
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
    let lock: toml::Table = std::fs::read_to_string(root().join("Cargo.lock"))
        .unwrap()
        .parse()
        .unwrap();
    let packages = lock["package"].as_array().unwrap();
    let dependants: Vec<_> = packages
        .iter()
        .filter(|p| {
            let wanted = p.get("dependencies").and_then(|d| d.as_array());
            wanted.is_some_and(|d| {
                d.iter().any(|d| {
                    d.as_str()
                        .is_some_and(|d| d.split(' ').next() == Some("rkyv"))
                })
            })
        })
        .map(|p| p["name"].as_str().unwrap())
        .collect();
    assert_eq!(dependants, ["lockstep-record"]);
}
