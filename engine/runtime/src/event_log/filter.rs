//! Log levels from the environment variable `RUST_LOG` (docs/operations.md, "Log levels").

use crate::fatal::{ExitCode, Fatal};
use tracing_subscriber::filter::Targets;

/// The target of session and market events, which do not pass through `tracing`.
pub(super) const EVENTS_TARGET: &str = "lockstep_events";

/// Parses the value of `RUST_LOG`.
///
/// Targets that it does not name stay at `info`, so that debugging one module, or a typo, does not hide the warnings of all
/// others.
pub(super) fn parse(text: &str) -> Result<Targets, Fatal> {
    // `Targets` takes an empty directive for the level `error`.
    let directives = text.split(',').map(str::trim).filter(|it| !it.is_empty());
    let directives: Vec<_> = ["info"].into_iter().chain(directives).collect();
    directives.join(",").parse().map_err(|error| {
        let what = format!("RUST_LOG={text:?}: {error}; write LEVEL or TARGET=LEVEL, for example RUST_LOG=warn,lockstep_storage=debug");
        Fatal::new(ExitCode::Configuration, what)
    })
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
            ("debgu", STORAGE, Some(Level::INFO)),
            ("lockstep_storage=debug,", STORAGE, Some(Level::DEBUG)),
            ("lockstep_storage=debug,", EVENTS_TARGET, Some(Level::INFO)),
            (
                "error, lockstep_events=info",
                EVENTS_TARGET,
                Some(Level::INFO),
            ),
            ("error, lockstep_events=info", STORAGE, Some(Level::ERROR)),
        ] {
            let filter = parse(text).unwrap();
            let levels = [
                Level::TRACE,
                Level::DEBUG,
                Level::INFO,
                Level::WARN,
                Level::ERROR,
            ];
            let found = levels
                .into_iter()
                .find(|level| filter.would_enable(target, level));
            assert_eq!(found, most_verbose, "RUST_LOG={text} for {target}");
        }
    }

    #[test]
    fn an_unknown_level_is_a_configuration_error() {
        let fatal = parse("lockstep_storage=loud").unwrap_err();
        assert_eq!(fatal.code, ExitCode::Configuration);
        assert!(
            fatal.message.contains("lockstep_storage=loud"),
            "{}",
            fatal.message
        );
    }
}
