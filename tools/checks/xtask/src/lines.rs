//! The step `lines`: the lines of Rust in `HEAD` by purpose, with comments and blank lines, and their change.

use crate::upgrade::last_release;
use anyhow::{Result, ensure};
use xshell::{Shell, cmd};

/// Support is the simulator, the fuzz targets, the test kits, the examples and this crate.
const KINDS: [&str; 4] = ["product", "test", "bench", "support"];
const PRODUCT: usize = 0;
const TEST: usize = 1;
const BENCH: usize = 2;
const SUPPORT: usize = 3;

type Counts = [i64; KINDS.len()];

pub fn ci(sh: &Shell) -> Result<()> {
    let chosen = sh.var("LOCKSTEP_BASE").ok();
    let base = chosen.as_deref().unwrap_or("HEAD~");
    let exists = |revision: &str| cmd!(sh, "git cat-file -e {revision}:").output().is_ok();
    ensure!(chosen.is_none() || exists(base), "LOCKSTEP_BASE is `{base}`, which is not a commit of this clone");

    let now = count(sh, "HEAD")?;
    println!("{:<24}{}", "", KINDS.map(|kind| format!("{kind:>9}")).concat());
    println!("{:<24}{}", "HEAD", now.map(|lines| format!("{lines:>9}")).concat());
    for (name, revision) in [(base, base)].into_iter().chain(last_release()?) {
        let changes: String = if exists(revision) {
            now.iter().zip(count(sh, revision)?).map(|(now, before)| format!("{:>+9}", now - before)).collect()
        } else {
            "unknown: a shallow clone needs `git fetch --unshallow`".to_owned()
        };
        println!("since {name:<18.17}{changes}");
    }
    Ok(())
}

fn count(sh: &Shell, revision: &str) -> Result<Counts> {
    let grep =
        cmd!(sh, "git grep --null --text --no-color --no-line-number --no-column ^ {revision} -- *.rs").read()?;
    let lines = grep.lines().filter_map(|line| line.get(revision.len() + 1..)?.split_once('\0'));
    let mut counts = Counts::default();
    for file in Vec::from_iter(lines).chunk_by(|a, b| a.0 == b.0) {
        let tests = inline_test_lines(file.iter().map(|(_, line)| *line));
        counts[TEST] += tests;
        counts[kind(file[0].0)] += file.len() as i64 - tests;
    }
    Ok(counts)
}

/// These rules must also hold for the directories of earlier releases.
fn kind(path: &str) -> usize {
    let is_support =
        ["engine/sim/", "tools/checks/", "/testkit", "bench/harness/", "bench/venue-runner/", "/examples/"];
    if path.contains("/tests/") || path.ends_with("tests.rs") {
        TEST
    } else if is_support.iter().any(|part| path.contains(part)) {
        SUPPORT
    } else if path.starts_with("bench/") {
        BENCH
    } else {
        PRODUCT
    }
}

/// The lines of the blocks `#[cfg(test)] mod … { … }`. rustfmt puts only their last brace in the first column.
fn inline_test_lines<'a>(lines: impl Iterator<Item = &'a str>) -> i64 {
    let mut count = 0;
    let mut previous = "";
    let mut is_inside = false;
    for line in lines {
        let is_for_tests = previous == "#[cfg(test)]" || previous.starts_with("#[cfg(all(test");
        if is_inside {
            count += 1;
            is_inside = line != "}";
        } else if is_for_tests && line.contains("mod ") && line.ends_with('{') {
            count += 2;
            is_inside = true;
        }
        previous = line;
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_inline_test_modules_count_as_tests() {
        let text = "#[cfg(test)]\nmod a;\nmod b {\n}\n#[cfg(test)]\npub mod c {\n    fn d() {\n    }\n}\nfn e() {\n}";
        assert_eq!(inline_test_lines(text.lines()), 5);
    }

    #[test]
    fn paths_of_both_layouts_have_the_same_kind() {
        for (paths, expected) in [
            (["tools/src/main.rs", "tools/cli/src/main.rs"], PRODUCT),
            (["bench/tests/a.rs", "bench/load/src/book/tests.rs"], TEST),
            (["bench/src/lib.rs", "bench/load/src/lib.rs"], BENCH),
            (["tools/testkit/src/lib.rs", "tools/checks/test-venues/src/lib.rs"], SUPPORT),
        ] {
            assert_eq!(paths.map(kind), [expected; 2], "{paths:?}");
        }
    }
}
