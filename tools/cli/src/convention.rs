//! Tests that every command follows the command-line convention (decision 0068), and that docs/reference/cli.md is
//! current.

use crate::{Arguments, reference};
use clap::{Arg, Command, CommandFactory};
use std::any::TypeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Flags that have a synonym, and the flag to use.
const SYNONYMS: [(&str, &str); 9] = [
    ("count", "limit"),
    ("directory", "dir"),
    ("for", "duration"),
    ("output", "out"),
    ("rows-max", "limit"),
    ("tick", "tick-size"),
    ("ticks", "duration"),
    ("time-from", "from-time"),
    ("to", "out or --until"),
];
/// A unit belongs in the value, not in the name.
const UNITS: [&str; 7] = ["ns", "us", "ms", "seconds", "minutes", "bytes", "percent"];
/// Words for which the project has a standard term.
const PARAPHRASES: [&str; 9] =
    ["answer", "floor", "folder", "helper", "member", "members", "program", "proofs", "trouble"];

/// Every command with its path, such as `lockstep journal verify`.
pub fn commands() -> Vec<(String, Command)> {
    let mut root = Arguments::command();
    root.build();
    let mut pending = vec![(root.get_name().to_owned(), root)];
    let mut all = Vec::new();
    while let Some((path, command)) = pending.pop() {
        let below = command.get_subcommands().filter(|c| c.get_name() != "help");
        pending.extend(below.map(|c| (format!("{path} {}", c.get_name()), c.clone())));
        all.push((path, command));
    }
    assert!(all.len() > 80, "only {} commands were found", all.len());
    all
}

/// Runs `check` on every argument of every command, and reports all violations at once.
#[track_caller]
fn check_arguments(check: impl Fn(&Arg) -> Option<String>) {
    let mut violations = String::new();
    for (path, command) in commands() {
        for arg in command.get_arguments() {
            if let Some(violation) = check(arg) {
                violations += &format!("{path} {arg}: {violation}\n");
            }
        }
    }
    assert!(violations.is_empty(), "\n{violations}");
}

/// The value names, such as `DIR`; empty for a switch.
fn value_name(arg: &Arg) -> String {
    let names = arg.get_value_names().filter(|_| arg.get_action().takes_values());
    let names: Vec<_> = names.unwrap_or_default().iter().map(|name| name.as_str()).collect();
    names.join(" ")
}

fn first_of<'a>(words: &[&'a str], name: &str) -> Option<&'a str> {
    let name = name.to_lowercase();
    let is_part = |word: &&str| name.split(['-', '_', ' ']).any(|part| part == *word);
    words.iter().copied().find(is_part)
}

fn accepts(arg: &Arg, text: &str) -> bool {
    let value = Arg::new("value").value_parser(arg.get_value_parser().clone());
    let command = Command::new("test").arg(value);
    command.try_get_matches_from(["test", text]).is_ok()
}

#[test]
fn everything_has_help() {
    for (path, command) in commands() {
        assert!(command.get_about().is_some(), "{path} has no help");
    }
    check_arguments(|arg| arg.get_help().is_none().then(|| "has no help".to_owned()));
}

#[test]
fn names_use_standard_terms() {
    for (path, command) in commands() {
        assert_eq!(first_of(&PARAPHRASES, command.get_name()), None, "{path}");
    }
    check_arguments(|arg| {
        let long = arg.get_long().unwrap_or_default();
        if let Some((_, standard)) = SYNONYMS.iter().find(|(synonym, _)| *synonym == long) {
            return Some(format!("use --{standard}"));
        }
        let names = format!("{long} {}", value_name(arg));
        let unit = first_of(&UNITS, long).or(first_of(&["seconds", "ms"], &names));
        let unit = unit.map(|unit| format!("put the unit `{unit}` in the value"));
        unit.or(first_of(&PARAPHRASES, &names).map(|word| format!("`{word}` is a paraphrase")))
    });
}

#[test]
fn each_flag_has_one_arity_and_one_value_name() {
    let mut forms = BTreeMap::<_, BTreeMap<_, BTreeSet<_>>>::new();
    for (path, command) in commands() {
        for arg in command.get_arguments() {
            if let Some(long) = arg.get_long() {
                let form = format!("{} x{}", value_name(arg), arg.get_num_args().unwrap());
                let of_flag = forms.entry(long.to_owned()).or_default();
                of_flag.entry(form).or_default().insert(path.clone());
            }
        }
    }
    forms.retain(|_, of_flag| of_flag.len() > 1);
    assert!(forms.is_empty(), "{forms:#?}");
}

#[test]
fn values_have_one_notation() {
    check_arguments(|arg| {
        let name = value_name(arg);
        let id = arg.get_id().as_str();
        let is_duration = arg.get_value_parser().type_id() == TypeId::of::<Duration>()
            || first_of(&["duration", "timeout", "interval"], id).is_some();
        let is_valid = match name.as_str() {
            // Each argument has its own range.
            "DURATION" => (accepts(arg, "60s") || accepts(arg, "1ms")) && !accepts(arg, "60"),
            "PRICE" => accepts(arg, "101.25"),
            "SIZE" => accepts(arg, "64MiB"),
            _ => !is_duration && id != "price" && id != "tick_size",
        };
        let rule = "write a DURATION as 60s, a PRICE as 101.25 and a SIZE as 64MiB, under these value names";
        (!is_valid).then(|| rule.to_owned())
    });
}

fn assert_parses(line: &str) {
    if let Err(error) = Arguments::command().try_get_matches_from(line.split_whitespace()) {
        panic!("{line}: {error}");
    }
}

#[test]
fn commands_of_the_alert_runbook_parse() {
    let runbook = include_str!("../../../docs/reference/alerts.md");
    let code = runbook.split('`').skip(1).step_by(2);
    let lines: Vec<_> = code.filter(|code| code.starts_with("lockstep ")).collect();
    assert!(lines.len() > 20, "only {} commands were found", lines.len());
    lines.into_iter().for_each(assert_parses);
}

#[test]
fn commands_of_the_readme_parse() {
    let lines = Vec::from_iter(include_str!("../../../README.md").lines().filter(|line| line.starts_with("lockstep ")));
    assert!(lines.len() >= 8, "{lines:?}");
    lines.iter().filter_map(|line| line.split('#').next()).for_each(assert_parses);
}

#[test]
fn first_steps_of_the_main_help_parse() {
    let lines = Vec::from_iter(crate::FIRST_STEPS.lines().filter_map(|line| line.strip_prefix("  ")));
    assert!(lines.len() >= 5, "{lines:?}");
    lines.iter().filter_map(|line| line.split("  ").next()).for_each(assert_parses);
}

#[test]
fn command_reference_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cli.md");
    let generated = reference::markdown(Arguments::command());
    if std::env::var_os("LOCKSTEP_BLESS").is_some() {
        std::fs::write(path, &generated).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == generated,
        "docs/reference/cli.md is stale: run `cargo run -- reference > docs/reference/cli.md`, or this test with LOCKSTEP_BLESS=1"
    );
}
