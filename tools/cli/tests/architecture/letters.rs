//! A protocol letter is written only where a constant, a variant or a message type is defined.
//!
//! Tests keep their literals, as an independent statement of the specifications.

use super::{is_test, members, shipped, sources};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Whether `before`, a line up to a literal, is like `const BUY: u8 = `, `Live = ` or `Trade / TradeView = `.
fn is_definition(before: &str) -> bool {
    let is_constant = before.split_whitespace().any(|word| word == "const");
    let is_type = before.trim_start().starts_with(char::is_uppercase) && !before.contains("=>");
    before.ends_with(" = ") && (is_constant || is_type)
}

/// Whether the literal between `before` and `after` is a place in the alphabet: an offset, or a bound of a range.
fn is_alphabet(before: &str, after: &str) -> bool {
    after.starts_with(" + ") || before.ends_with(" - ") || after.starts_with("..") || before.ends_with("..=")
}

/// Whether the line uses a byte or a byte string of one upper-case letter without naming it.
fn has_bare_letter(line: &str) -> bool {
    line.as_bytes().windows(4).enumerate().any(|(at, literal)| {
        if !matches!(literal, [b'b', b'\'', b'A'..=b'Z', b'\''] | [b'b', b'"', b'A'..=b'Z', b'"']) {
            return false;
        }
        let (before, after) = (&line[..at], &line[at + literal.len()..]);
        !is_definition(before) && !is_alphabet(before, after)
    })
}

/// Whether the `mod.rs` beside the file declares it for tests only.
fn is_test_module(path: &Path, files: &BTreeMap<PathBuf, String>) -> bool {
    let declaration = format!("#[cfg(test)]\nmod {};", path.file_stem().unwrap().to_str().unwrap());
    files.get(&path.with_file_name("mod.rs")).is_some_and(|parent| parent.contains(&declaration))
}

#[test]
fn protocol_letters_have_names() {
    let files: BTreeMap<_, _> = members().into_iter().flat_map(|row| sources(row.0)).collect();
    let mut bare = Vec::new();
    let mut read = 0;
    for (path, text) in &files {
        if is_test(path) || is_test_module(path, &files) {
            continue;
        }
        for line in shipped(text).lines().filter(|line| has_bare_letter(line)) {
            bare.push(format!("{}: {}", path.display(), line.trim()));
        }
        read += 1;
    }
    assert!(read > 300, "only {read} files were read");
    assert!(bare.is_empty(), "use a name, as in `ouch` and `codes` of lockstep-record, or in lockstep-wire: {bare:#?}");
}

#[test]
fn a_use_of_a_letter_differs_from_its_definition() {
    let uses = [
        "side: b'B',",
        "let side = b'B';",
        "if side == b'B' {",
        "Buy => side = b'B',",
        "b\"A\" => log_on(),",
        "const ORDER: Order = Order { side: b'B' };",
    ];
    for line in uses {
        assert!(has_bare_letter(line), "{line}");
    }
    let definitions = ["pub const BUY: u8 = b'B';", "    Live = b'L',", "Trade / TradeView = b'P', 44 bytes {"];
    let text = ["b'A' + digit", "letter @ b'B'..=b'Z' => letter - b'A',", "[b' ', b'0']", "*b\"ACME\""];
    for line in definitions.into_iter().chain(text) {
        assert!(!has_bare_letter(line), "{line}");
    }
}
