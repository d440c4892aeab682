//! Finds the tests that do more with `LOCKSTEP_LONG=1`, and runs them.
//!
//! They are found in the sources, so that no list needs an update: a module is long if it mentions
//! `lockstep_testkit_base::sized`, or a helper function that does so directly or through others. Functions are matched
//! by name alone, so in doubt a module runs.

use crate::budget::Budget;
use crate::cargo::{Executable, dev_tests, sim_executable};
use crate::transcript::expected_skips;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use xshell::{Shell, cmd};

/// The part `soak` also runs each ignored test whose reason contains this.
const IGNORED_MARK: &str = "nightly soak";

/// The long integration tests of the engine's crates. They only compute, so they are built with the profile `sim`.
pub fn optimised(sh: &Shell) -> Result<Vec<Tests>> {
    let mut all = Vec::from_iter(find(sh)?.into_iter().filter(|tests| tests.only_computes));
    for tests in &mut all {
        let Executable { name, package, .. } = &tests.executable;
        tests.executable = sim_executable(sh, &package.to_string_lossy(), &format!("--test {name}"))?;
    }
    Ok(all)
}

pub fn differential(sh: &Shell, budget: &mut Budget) -> Result<()> {
    let all = optimised(sh)?;
    let is_core = |tests: &Tests| tests.executable.package.ends_with("engine/core");
    let has_oracle = |tests: &Tests| tests.names.iter().any(|name| name.contains("matches_oracle"));
    ensure!(all.iter().any(|tests| is_core(tests) && has_oracle(tests)), "the oracle's tests were not found");
    run(sh, budget, &all, |tests| {
        // The tests of other crates read this variable too, and would take hours.
        let _operations = is_core(tests).then(|| sh.push_env("LOCKSTEP_OPERATIONS", "1000000"));
        tests.run(sh)
    })
}

pub fn soak(sh: &Shell, budget: &mut Budget) -> Result<()> {
    let all = Vec::from_iter(find(sh)?.into_iter().filter(|tests| !tests.only_computes));
    let _seconds = sh.push_env("LOCKSTEP_SOAK_SECONDS", "300");
    // The whole recorded day.
    let _rows = sh.push_env("LOCKSTEP_FEED_ROWS", "57515");
    let result = run(sh, budget, &all, |tests| tests.run(sh));
    if sh.var_os("LOCKSTEP_TEST_DATA").is_none() {
        budget.coverage += "; NOT the recorded days, which need LOCKSTEP_TEST_DATA";
    }
    result
}

fn run(sh: &Shell, budget: &mut Budget, all: &[Tests], run: impl Fn(&Tests) -> Result<()>) -> Result<()> {
    let _long = sh.push_env("LOCKSTEP_LONG", "1");
    let result = budget.run_units("executables", all, |tests, _| run(tests));
    budget.coverage += &format!(", {} tests", all.iter().map(|tests| tests.names.len()).sum::<usize>());
    result
}

/// The long tests of one executable.
pub struct Tests {
    executable: Executable,
    /// Not empty.
    names: Vec<String>,
    only_computes: bool,
}

impl Tests {
    fn of(sh: &Shell, executable: Executable) -> Result<Option<Self>> {
        let sources = Source::all_of(sh, &executable)?;
        let uses_sized = sources.iter().any(|source| {
            source.code.contains("lockstep_testkit_base") && words(&source.code).any(|word| word == "sized")
        });
        let marked = Vec::from_iter(sources.iter().flat_map(Source::marked_tests));
        // This also passes over the executables without a test harness, which cannot list their tests.
        if !uses_sized && marked.is_empty() {
            return Ok(None);
        }
        let mut names = Vec::new();
        let ignored = list(sh, &executable, &["--ignored"])?;
        if uses_sized {
            names = long_tests(&sources, list(sh, &executable, &[])?);
            names.retain(|name| !ignored.contains(name));
        }
        names.extend(ignored.into_iter().filter(|name| marked.iter().any(|it| name.split("::").last() == Some(*it))));
        ensure!(!names.is_empty(), "the sources of {executable} have long tests, but none of its tests was chosen");
        let root = &sources[0].path;
        let is_integration_test = root.iter().any(|name| name == "tests") && root.iter().all(|name| name != "src");
        let only_computes = root.starts_with("engine") && is_integration_test;
        Ok(Some(Self { executable, names, only_computes }))
    }

    fn run(&self, sh: &Shell) -> Result<()> {
        let names = self.names.iter().map(String::as_str);
        let arguments = Vec::from_iter(["--include-ignored", "--exact"].into_iter().chain(names));
        // `cargo xtask ci bypass` runs the tests that need this variable.
        let expected = [expected_skips(sh)?, vec!["LOCKSTEP_BYPASS=1"]].concat();
        self.executable.test(sh, &arguments)?.check_tests(&expected)
    }
}

impl fmt::Display for Tests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.executable.fmt(f)
    }
}

fn find(sh: &Shell) -> Result<Vec<Tests>> {
    let users = cmd!(sh, "cargo tree --locked --workspace --edges normal --invert lockstep-testkit-base").read()?;
    ensure!(
        users.lines().count() == 1,
        "lockstep-testkit-base may only be a dev-dependency, because no library is searched for `sized`:\n{users}"
    );
    dev_tests(sh)?.into_iter().filter_map(|executable| Tests::of(sh, executable).transpose()).collect()
}

fn list(sh: &Shell, executable: &Executable, options: &[&str]) -> Result<Vec<String>> {
    let list = sh.cmd(&executable.path).arg("--list").args(options).read()?;
    Ok(list.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

/// Those of `tests` that are in a long module. The first of `sources` is the crate root.
fn long_tests(sources: &[Source], mut tests: Vec<String>) -> Vec<String> {
    let is_in = |test: &str, source: &Source| test.split("::").any(|name| name == source.module());
    let has_tests = |source: &Source| tests.iter().any(|test| is_in(test, source));
    let mut helpers = BTreeSet::from(["sized"]);
    loop {
        let count = helpers.len();
        for source in sources {
            // The private functions of a module with tests serve only those.
            let exports_all = !has_tests(source);
            let exported = source.long_functions(&helpers).into_iter().filter(|it| it.is_public || exports_all);
            helpers.extend(exported.map(|function| function.name));
        }
        if helpers.len() == count {
            break;
        }
    }
    let long = Vec::from_iter(sources.iter().filter(|source| words(&source.code).any(|word| helpers.contains(word))));
    // Tests in the crate root, in a renamed module or in a macro; or a use outside any function, as in a static.
    let cannot_be_traced = |source: &Source| {
        !has_tests(source) && (source.code.contains("#[test]") || source.long_functions(&helpers).is_empty())
    };
    if !long.iter().any(|source| cannot_be_traced(source)) {
        tests.retain(|test| long.iter().any(|source| is_in(test, source)));
    }
    tests
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_')
}

/// A Rust file, formatted by rustfmt.
struct Source {
    path: PathBuf,
    /// Without comment lines and `mod NAME;`.
    code: String,
}

struct Function<'a> {
    name: &'a str,
    is_public: bool,
    lines: Vec<&'a str>,
}

impl Source {
    /// Reads the files that rustc's dependency file names, the crate root first.
    fn all_of(sh: &Shell, executable: &Executable) -> Result<Vec<Self>> {
        let rules = sh.read_file(executable.path.with_extension("d"))?;
        let (_, paths) = rules.lines().next().and_then(|rule| rule.split_once(": ")).context("an empty .d file")?;
        let paths = paths.split(' ').filter(|path| path.ends_with(".rs"));
        paths.map(|path| Ok(Self::new(Path::new(path), &sh.read_file(path)?))).collect()
    }

    fn new(path: &Path, text: &str) -> Self {
        let is_declaration = |line: &str| line.ends_with(';') && line.trim_start_matches("pub ").starts_with("mod ");
        let code = text.lines().filter(|line| !line.trim_start().starts_with("//") && !is_declaration(line));
        Self { path: path.to_owned(), code: Vec::from_iter(code).join("\n") }
    }

    fn module(&self) -> &str {
        let mut names = self.path.iter().rev().filter_map(|name| name.to_str());
        names.find(|name| *name != "mod.rs").unwrap_or_default().trim_end_matches(".rs")
    }

    fn functions(&self) -> Vec<Function<'_>> {
        let lines = Vec::from_iter(self.code.lines());
        let mut functions = Vec::new();
        for (at, line) in lines.iter().enumerate() {
            let Some(name) = words(line).skip_while(|word| *word != "fn").nth(1) else {
                continue;
            };
            let end = " ".repeat(line.len() - line.trim_start().len()) + "}";
            let lines = lines[at..].iter().copied().take_while(|line| *line != end).collect();
            // A line with the type `fn(…)` has no name, or that of a parameter's type.
            if line.contains(&format!("fn {name}")) && !name.is_empty() {
                functions.push(Function { name, is_public: line.trim_start().starts_with("pub"), lines });
            }
        }
        functions
    }

    /// The functions that mention one of `helpers`, directly or through others of this file.
    fn long_functions<'a>(&'a self, helpers: &BTreeSet<&'a str>) -> Vec<Function<'a>> {
        let mut names = helpers.clone();
        let mut long = Vec::new();
        let mut others = self.functions();
        loop {
            let count = long.len();
            let is_long = |it: &mut Function<'_>| it.lines.iter().flat_map(|it| words(it)).any(|it| names.contains(it));
            long.extend(others.extract_if(.., is_long));
            if long.len() == count {
                return long;
            }
            names.extend(long.iter().map(|function| function.name));
        }
    }

    /// The names of the functions that are ignored with [`IGNORED_MARK`].
    fn marked_tests(&self) -> Vec<&str> {
        let mut names = Vec::new();
        let mut lines = self.code.lines().map(str::trim_start);
        while lines.any(|line| line.starts_with("#[ignore") && line.contains(IGNORED_MARK)) {
            names.extend(lines.find_map(|line| words(line).skip_while(|word| *word != "fn").nth(1)));
        }
        names
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUPPORT: &str = "use base::sized;\n\
        impl Venue {\n    pub fn fill(&self) {\n        rows();\n    }\n\n    pub fn stop(&self) {\n    }\n}\n\
        fn rows() -> u32 {\n    sized(1, 2)\n}";

    /// The crate has a test in each of the modules `a`, `b` and `c`, and one in its root.
    fn chosen(files: &[(&str, &str)]) -> Vec<String> {
        let sources = Vec::from_iter(files.iter().map(|(path, text)| Source::new(Path::new(path), text)));
        long_tests(&sources, ["a::test", "b::inner::test", "c::test", "test"].map(str::to_owned).to_vec())
    }

    #[test]
    fn a_module_is_long_if_it_reaches_sized_through_any_number_of_helpers() {
        let files = [
            ("tests/main.rs", "mod a;\nmod fill;"),
            ("tests/a.rs", "fn test() {\n    shared();\n}"),
            ("tests/b/mod.rs", "pub fn shared() {\n    venue.fill();\n}\nfn run() {\n    shared();\n}"),
            ("tests/c.rs", "// Not sized.\nfn test() {\n    venue.stop();\n    run();\n}"),
            ("tests/support.rs", SUPPORT),
        ];
        assert_eq!(chosen(&files), ["a::test", "b::inner::test"]);
    }

    #[test]
    fn a_use_that_cannot_be_traced_chooses_every_test() {
        assert_eq!(chosen(&[("tests/main.rs", "#[test]\nfn test() {\n    sized(1, 2);\n}")]).len(), 4);
        assert_eq!(chosen(&[("tests/support.rs", "static ROWS: Lazy = Lazy::new(|| sized(1, 2));")]).len(), 4);
    }

    #[test]
    fn only_ignored_tests_with_the_mark_are_found() {
        let test = |reason: &str, name: &str| format!("#[ignore = \"{reason}\"]\n#[test]\nfn {name}() {{\n}}\n");
        let text = test("a child process", "child") + &test("slow: `cargo xtask nightly soak` runs it", "slow");
        assert_eq!(Source::new(Path::new("a.rs"), &text).marked_tests(), ["slow"]);
    }
}
