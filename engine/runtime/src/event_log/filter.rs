//! Log levels from the environment variable `RUST_LOG` (docs/reference/operations.md, "Log levels").

use crate::fatal::{ExitCode, Fatal};
use tracing_subscriber::filter::{LevelFilter, Targets};

/// The target of session and market events, which do not pass through `tracing`.
pub(super) const EVENTS_TARGET: &str = "lockstep_events";

/// Parses the value of `RUST_LOG`.
///
/// Targets that it does not name stay at `info`, so that debugging one module does not hide the warnings of all others.
pub(super) fn parse(text: &str) -> Result<Targets, Fatal> {
    // `Targets` takes an empty directive for the level `error`.
    let directives = text.split(',').map(str::trim).filter(|it| !it.is_empty());
    let directives: Vec<_> = ["info"].into_iter().chain(directives).collect();
    let invalid = |why: String| {
        let what = format!(
            "RUST_LOG={text:?}: {why}; write LEVEL or TARGET=LEVEL, for example RUST_LOG=warn,lockstep_storage=debug"
        );
        Fatal::new(ExitCode::Configuration, what)
    };
    // `Targets` takes a misspelled level for a target.
    let misspelled = directives
        .iter()
        .find(|it| !it.contains('=') && !it.starts_with("lockstep") && it.parse::<LevelFilter>().is_err());
    if let Some(word) = misspelled {
        return Err(invalid(format!("{word:?} is not a level (off, error, warn, info, debug or trace)")));
    }
    let targets = directives.join(",").parse::<Targets>();
    targets.map_err(|error| invalid(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;

    #[test]
    fn targets_that_are_not_named_stay_at_info() {
        const STORAGE: &str = "lockstep_storage::recovery";
        for (text, target, most_verbose) in [
            ("", STORAGE, Some(Level::INFO)),
            ("debug", STORAGE, Some(Level::DEBUG)),
            ("warn", EVENTS_TARGET, Some(Level::WARN)),
            ("off", STORAGE, None),
            ("lockstep_storage", STORAGE, Some(Level::TRACE)),
            ("lockstep_storage=debug,", STORAGE, Some(Level::DEBUG)),
            ("lockstep_storage=debug,", EVENTS_TARGET, Some(Level::INFO)),
            ("error, lockstep_events=info", EVENTS_TARGET, Some(Level::INFO)),
            ("error, lockstep_events=info", STORAGE, Some(Level::ERROR)),
        ] {
            let filter = parse(text).unwrap();
            let levels = [Level::TRACE, Level::DEBUG, Level::INFO, Level::WARN, Level::ERROR];
            let found = levels.into_iter().find(|level| filter.would_enable(target, level));
            assert_eq!(found, most_verbose, "RUST_LOG={text} for {target}");
        }
    }

    #[test]
    fn an_unknown_level_is_a_configuration_error() {
        for text in ["lockstep_storage=loud", "debgu", "lockstep_storage=debug,wran"] {
            let fatal = parse(text).unwrap_err();
            assert_eq!(fatal.code, ExitCode::Configuration);
            assert!(fatal.message.contains(text), "{}", fatal.message);
        }
    }
}
