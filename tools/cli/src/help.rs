//! Lists the subcommands in a command's help under headings, by task, with the everyday ones first.
//!
//! clap has only one heading for all subcommands, so the list is rendered here and put into the help's template.

use clap::Command;
use std::fmt::Write;

/// A heading, and the names of its subcommands, separated by spaces.
pub type Group = (&'static str, &'static str);

const TOP: &[Group] = &[
    ("Operate a venue", "admin cluster order doctor counters"),
    ("Try it and set it up", "demo init format join"),
    ("Run a server", "serve gateway feed fix monitor"),
    ("Change the logic or the release", "feature rule upgrade rollback shadow"),
    ("Investigate, recover and measure", "journal snapshot bench"),
];

const ADMIN: &[Group] = &[
    ("Look at the venue", "status show"),
    ("Stop and resume trading", "halt resume disable enable kill disconnect mass-cancel cancel-order break-trade"),
    ("Move funds", "deposit withdraw transfer cancel-transfer set-precision book-difference"),
    ("Define instruments, firms and sessions", "define apply export retire settle set-capacity"),
    ("Manage logins", "issue-key revoke-key hash-password set-grace set-protocol-level"),
    ("Limit risk", "set-limits set-throttle set-protection reset-protection set-position set-rate"),
    ("Run an instrument's market", "set-reference-price start-auction set-schedule close set-state"),
    ("Open and close trading days", "open-day close-day close-day-in keep-day reopen-day"),
    ("Maintain and test a node", "restart bypass capture prepare-load"),
];

const ADMIN_SHOW: &[Group] = &[
    ("The venue", "status day capacity"),
    ("Markets", "instruments instrument book statistics trade"),
    ("Participants", "firms firm sessions session orders balances positions withdrawal"),
    ("This node", "counters bypass restart"),
];

const CLUSTER: &[Group] = &[
    ("Check the cluster", "status digest"),
    ("Make a planned change", "transfer switch-site add replace remove policy"),
    ("Recover from a disaster", "promote recover loss rejoin skip"),
];

const FEATURE: &[Group] = &[
    ("Look at features", "list show history nodes"),
    ("Try a change", "check rehearse"),
    ("Make a change", "activate revert confirm finalise operators"),
];

const JOURNAL: &[Group] = &[
    ("Find out what happened", "trace export replay inspect"),
    ("Check a journal", "verify diff buffers"),
    ("Back up and recover", "archive restore repair"),
];

/// The groups of a command's subcommands. `path` is as in `lockstep admin`. A short list has none.
pub fn groups(path: &str) -> &'static [Group] {
    match path {
        "lockstep" => TOP,
        "lockstep admin" => ADMIN,
        "lockstep admin show" => ADMIN_SHOW,
        "lockstep cluster" => CLUSTER,
        "lockstep feature" => FEATURE,
        "lockstep journal" => JOURNAL,
        _ => &[],
    }
}

/// Gives `command` and all commands below it their grouped help.
pub fn grouped(command: Command, path: &str) -> Command {
    let command = command.mut_subcommands(|below| {
        let path = format!("{path} {}", below.get_name());
        grouped(below, &path)
    });
    if groups(path).is_empty() {
        return command;
    }
    let header = command.get_styles().get_header();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in groups(path) {
        // Writing to a string cannot fail.
        let _ = write!(template, "\n{header}{heading}:{header:#}\n{}", list(&command, names));
    }
    let _ = write!(template, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    command.help_template(template)
}

/// The lines that clap prints for these subcommands.
fn list(command: &Command, names: &str) -> String {
    let subcommands = names.split(' ').filter_map(|name| command.find_subcommand(name));
    let ordered = subcommands.enumerate().map(|(position, it)| it.clone().display_order(position));
    let only_these = Command::new("list").subcommands(ordered).disable_help_subcommand(true);
    only_these.max_term_width(100).help_template("{subcommands}").render_help().ansi().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Arguments;
    use crate::convention::commands;
    use clap::CommandFactory;

    /// A list of this many commands can be read without headings.
    const UNGROUPED_MAX: usize = 8;

    #[test]
    fn every_command_of_a_long_list_is_in_exactly_one_group() {
        for (path, command) in commands() {
            let visible = command.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help");
            let mut visible = Vec::from_iter(visible.map(Command::get_name));
            let mut listed = Vec::from_iter(groups(&path).iter().flat_map(|(_, names)| names.split(' ')));
            if visible.len() > UNGROUPED_MAX || !listed.is_empty() {
                visible.sort_unstable();
                listed.sort_unstable();
                assert_eq!(listed, visible, "put each command of `{path}` into a group in tools/cli/src/help.rs");
            }
        }
    }

    #[test]
    fn the_help_begins_with_the_everyday_commands_and_keeps_the_options() {
        let help = grouped(Arguments::command(), "lockstep").try_get_matches_from(["lockstep", "admin", "--help"]);
        let help = help.unwrap_err().to_string();
        let parts =
            ["Look at the venue:\n  status", "Stop and resume trading:\n  halt", "  capture", "Options:", "--socket"];
        let positions = parts.map(|part| help.find(part).unwrap_or_else(|| panic!("{part:?} is not in {help}")));
        assert!(positions.is_sorted(), "{help}");
    }
}
