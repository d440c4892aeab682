//! Prompts the operator on the terminal. Without a terminal, nothing is confirmed.

use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::io::{BufRead, IsTerminal, Write};

/// Prompts before an irreversible action, which `preview` describes.
pub fn confirm_effect(preview: &str) -> Result<(), Fatal> {
    decide(preview, is_terminal(), prompt_effect)
}

/// Whether the session is interactive.
pub fn is_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

fn decide(preview: &str, is_terminal: bool, prompt_effect: impl FnOnce(&str) -> String) -> Result<(), Fatal> {
    if !is_terminal {
        let what = format!("this cannot be undone: {preview}. Nothing was done; add --yes to confirm");
        return Err(Fatal::new(ExitCode::Usage, what));
    }
    if is_yes(&prompt_effect(preview)) {
        return Ok(());
    }
    Err(Fatal::new(ExitCode::Usage, "nothing was done"))
}

pub fn is_yes(input: &str) -> bool {
    ["y", "yes"].contains(&input.trim().to_ascii_lowercase().as_str())
}

fn prompt_effect(preview: &str) -> String {
    prompt(&format!("This cannot be undone: {preview}.\nProceed? [y/N] "))
}

/// Prompts on the terminal and returns the input. A read error yields an empty string, which does
/// not confirm.
pub fn prompt(message: &str) -> String {
    let mut line = String::new();
    eprint!("{message}");
    let _ = std::io::stderr().flush();
    let _ = std::io::stdin().lock().read_line(&mut line);
    line.trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: `kill --venue`, typed into the wrong window, cancelled every order without a
    /// prompt.
    #[test]
    fn only_a_yes_on_a_terminal_confirms() {
        let never = |_: &str| unreachable!("prompted without a terminal");
        let refused = decide("it cancels 7 orders", false, never).unwrap_err();
        assert_eq!(refused.code, ExitCode::Usage);
        for part in ["7 orders", "--yes", "Nothing was done"] {
            assert!(refused.message.contains(part), "{refused}");
        }
        for input in ["y\n", " YES \n"] {
            assert!(decide("", true, |_| input.to_owned()).is_ok(), "{input:?}");
        }
        for input in ["", "\n", "n\n", "yess\n", "\u{4}"] {
            let refused = decide("", true, |_| input.to_owned()).unwrap_err();
            assert_eq!(refused.code, ExitCode::Usage, "{input:?}");
        }
    }
}
