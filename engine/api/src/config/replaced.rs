//! Keys of earlier versions and common mistakes, with the text that says what to write instead.

/// Old keys, each with the advice that is added to its error message.
const REPLACED: &[(&str, &str)] = &[
    ("auction_duration_ms", "auction_duration = \"30s\""),
    ("auction_random_end_ms", "auction_random_end = \"5s\""),
    ("indication_interval_ms", "indication_interval = \"1s\""),
    ("pre_open_ms", "pre_open = \"08:00\""),
    ("opening_auction_ms", "opening_auction = \"08:50\""),
    ("trading_ms", "trading = \"09:00\""),
    ("closing_auction_ms", "closing_auction = \"17:30\""),
    ("closed_ms", "closed = \"17:35\""),
    ("login_timeout_ms", "login_timeout = \"30s\""),
    ("heartbeat_ms", "heartbeat = \"1s\""),
    ("peer_timeout_ms", "peer_timeout = \"15s\""),
    ("failure_period_ms", "failure_period = \"3s\""),
    ("login_period_ms", "login_period = \"500ms\""),
    ("every_seconds", "every = \"5m\""),
    ("keep_seconds", "keep_for = \"1h\""),
    ("random_end_ms", "random_end = \"30s\""),
    ("utc_offset_minutes", "time_zone = \"Europe/Zurich\""),
    ("close_at_minutes", "close_at = \"17:30\""),
    ("close_at_seconds", "close_at = \"17:30:05\""),
];

/// Adds advice to the parser's message if a key was replaced or brackets are missing.
pub(super) fn explained(problem: String) -> String {
    let unknown = problem.split_once("unknown field `");
    let key = unknown.and_then(|(_, rest)| Some(rest.split_once('`')?.0));
    if problem.contains("invalid type: map, expected a sequence")
        && let Some((_, rest)) = problem.split_once("| [")
        && let Some((section, _)) = rest.split_once(']')
    {
        return format!("{problem}there may be several of them: write [[{section}]]\n");
    }
    match REPLACED.iter().find(|(old, _)| Some(*old) == key) {
        Some((old, advice)) => format!("{problem}`{old}` was replaced: {advice}\n"),
        None => problem,
    }
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    /// Story: "invalid type: map, expected a sequence" did not tell an operator what was wrong.
    #[test]
    fn one_missing_pair_of_brackets_is_explained() {
        for section in ["firm", "session", "instrument", "thread"] {
            let text = format!(
                "[data]\ndirectory = \"data\"\n[network]\nlisten = \"127.0.0.1:0\"\n[{section}]\nid = 1\n"
            );
            let problem = Config::parse(&text).unwrap_err();
            let advice = format!("write [[{section}]]");
            assert!(problem.contains(&advice), "{problem}");
        }
    }
}
