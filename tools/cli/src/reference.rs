//! Generates the command reference, docs/reference/cli.md, the man pages and the shell completions from the clap
//! command tree.

use crate::help;
use crate::output::{print, write_code};
use clap::builder::StyledStr;
use clap::{Arg, Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;
use lockstep_runtime::fatal::Fatal;
use std::path::{Path, PathBuf};
use std::{fs, io};

const INTRODUCTION: &str = "\
# Command reference

<!-- Generated; do not edit. Regenerate with `cargo run -- reference > docs/reference/cli.md`. -->

These conventions hold for every command ([decision 0068](../decisions/0068-one-command-line-convention.md)):

- The configuration is the file that `--config` names, else `LOCKSTEP_CONFIG`, else `./venue.toml`, else
  `/etc/lockstep/venue.toml`. An explicit `DIR` or `--socket` takes precedence over it. `gateway` reads `./gateway.toml`
  or `/etc/lockstep-gateway/gateway.toml` by default; `monitor` and `counters` accept either kind of file.
- A `DURATION` has a unit (`500ms`, `60s`, `5m`), a `PRICE` is a decimal (`101.25`), and a `SIZE` has a unit (`64MiB`).
- A session is named by its user or its id, a firm by its code or its id. A number without leading zeros is an id.
- The options of a command also apply to its subcommands. Exit codes are in [operations](../reference/operations.md#exit-codes).
";

/// Where each shell looks for completions, below `share`.
const COMPLETIONS: [(Shell, &str, &str); 3] = [
    (Shell::Bash, "bash-completion/completions", "lockstep"),
    (Shell::Zsh, "zsh/vendor-completions", "_lockstep"),
    (Shell::Fish, "fish/vendor_completions.d", "lockstep.fish"),
];

#[derive(Args)]
pub struct ReferenceArguments {
    /// Write man pages and completions for bash, zsh and fish below this directory, laid out as /usr/share
    #[arg(long, value_name = "DIR")]
    share: Option<PathBuf>,
}

pub fn run(arguments: &ReferenceArguments, root: Command) -> Result<(), Fatal> {
    let Some(share) = &arguments.share else {
        return print(&markdown(root));
    };
    write_share(root, share).map_err(|error| {
        let what = format!("cannot write below {}: {error}", share.display());
        Fatal::new(write_code(&error), what)
    })
}

fn write_share(root: Command, share: &Path) -> io::Result<()> {
    let mut root = root.disable_help_subcommand(true);
    root.build();
    for (shell, directory, name) in COMPLETIONS {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut root, "lockstep", &mut script);
        fs::create_dir_all(share.join(directory))?;
        fs::write(share.join(directory).join(name), script)?;
    }
    let pages = share.join("man/man1");
    fs::create_dir_all(&pages)?;
    write_man_pages(&root, &pages)
}

/// One page for each visible command, such as `lockstep-journal-verify.1`.
fn write_man_pages(command: &Command, directory: &Path) -> io::Result<()> {
    let source = concat!("lockstep ", env!("CARGO_PKG_VERSION"));
    // An empty date would shift the other arguments of the title line.
    let page = Man::new(command.clone()).date("\"\"").source(source);
    page.manual("Lockstep Manual").generate_to(directory)?;
    let mut visible = command.get_subcommands().filter(|it| !it.is_hide_set());
    visible.try_for_each(|it| write_man_pages(it, directory))
}

/// The whole page. It includes the commands that `--help` hides.
pub fn markdown(mut root: Command) -> String {
    root.build();
    let mut page = INTRODUCTION.to_owned();
    describe(&root, None, root.get_name(), &mut page);
    page
}

fn describe(command: &Command, parent: Option<&Command>, path: &str, page: &mut String) {
    let level = if path.matches(' ').count() > 1 { "###" } else { "##" };
    let about = sentence(command.get_long_about().or(command.get_about()));
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ");
    *page += &format!("\n{level} {path}\n\n{about}");
    if command.is_hide_set() {
        *page += " Not listed by `--help`.";
    }
    *page += &format!("\n\n`{usage}`\n");

    let is_inherited = |arg: &Arg| {
        let mut above = parent.into_iter().flat_map(Command::get_arguments);
        arg.is_global_set() && above.any(|other| other.get_id() == arg.get_id())
    };
    let is_listed =
        |arg: &&Arg| !is_inherited(arg) && !arg.is_hide_set() && !matches!(arg.get_long(), Some("help" | "version"));
    let mut items: String = command.get_arguments().filter(is_listed).map(item).collect();
    let subcommands = || command.get_subcommands().filter(|c| c.get_name() != "help");
    let link = |name: &str| format!("[`{name}`](#{}-{name})", path.replace(' ', "-"));
    for (heading, names) in help::groups(path) {
        items += &format!("- {heading}: {}\n", Vec::from_iter(names.split(' ').map(link)).join(", "));
    }
    for subcommand in subcommands().filter(|it| help::groups(path).is_empty() || it.is_hide_set()) {
        items += &format!("- {}\n", link(subcommand.get_name()));
    }
    if !items.is_empty() {
        *page += &format!("\n{items}");
    }
    for subcommand in subcommands() {
        let path = format!("{path} {}", subcommand.get_name());
        describe(subcommand, Some(command), &path, page);
    }
}

/// The list item of one argument, with its default and its possible values.
fn item(arg: &Arg) -> String {
    let help = sentence(arg.get_long_help().or(arg.get_help()));
    let mut text = format!("- `{arg}`: {help}");
    if !arg.get_action().takes_values() {
        return text + "\n";
    }
    let defaults = arg.get_default_values().iter();
    let defaults: Vec<_> = defaults.map(|value| value.to_string_lossy()).collect();
    if !defaults.is_empty() {
        text += &format!(" Default: `{}`.", defaults.join(" "));
    }
    for value in arg.get_possible_values().iter().filter(|v| !v.is_hide_set()) {
        text += &format!("\n  - `{}`", value.get_name());
        if value.get_help().is_some() {
            text += &format!(": {}", sentence(value.get_help()));
        }
    }
    text + "\n"
}

/// Help text on one line, with the final full stop that clap removes.
fn sentence(help: Option<&StyledStr>) -> String {
    let help = help.map(StyledStr::to_string).unwrap_or_default();
    // clap removes the full stop of the first paragraph.
    let paragraphs = help.split("\n\n").map(|paragraph| {
        let line = paragraph.split_whitespace().collect::<Vec<_>>().join(" ");
        let stop = if line.ends_with(['.', ':']) { "" } else { "." };
        line + stop
    });
    paragraphs.collect::<Vec<_>>().join(" ")
}
