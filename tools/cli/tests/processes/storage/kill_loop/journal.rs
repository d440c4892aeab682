//! Checks the journal of a killed venue with the shipped tools.

use crate::support::process::run;
use crate::venue::VenueDir;
use lockstep_client::Trader;
use serde_json::Value;

/// What the journal tools report about a journal.
#[derive(Clone, Debug, Default)]
pub struct JournalReport {
    pub hash: String,
    pub sequence: u64,
    /// Number of snapshots. Each one was loaded successfully.
    pub snapshots: u64,
    /// For each session, the number of the next message of its stream.
    pub next_numbers: Vec<(u32, u64)>,
}

fn tool(directory: &VenueDir, command: &str, more: &[&str]) -> Result<Value, String> {
    let data = directory.data();
    let log_buffer = directory.log_buffer();
    let mut arguments = vec!["journal", command, data.to_str().expect("UTF-8"), "--json"];
    // A clean stop removes the log buffer.
    if log_buffer.exists() {
        arguments.extend(["--log-buffer", log_buffer.to_str().expect("UTF-8")]);
    }
    arguments.extend(more);
    let output = run(&arguments);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        let complaint = String::from_utf8_lossy(&output.stderr).into_owned();
        return Err(format!("{command}: {:?}: {complaint} {text}", output.status.code()));
    }
    serde_json::from_str(&text).map_err(|error| format!("{command}: {error}: {text}"))
}

/// Verifies the journal (all checksums and the hash chain) and replays it (all state digests).
pub fn check_journal(directory: &VenueDir) -> Result<JournalReport, String> {
    let verified = tool(directory, "verify", &[])?;
    let replayed = tool(directory, "replay", &["--show=sessions"])?;
    if verified["damage"] != 0 || verified["last_sequence"] != replayed["sequence"] {
        return Err(format!("verify and replay disagree: {verified} {replayed}"));
    }
    let sessions = replayed["sessions"].as_array().cloned().unwrap_or_default();
    let number = |value: &Value| value.as_u64().ok_or_else(|| format!("{replayed}"));
    let next_numbers = sessions.iter().map(|s| Ok((number(&s["session"])? as u32, number(&s["next_outbound"])?)));
    Ok(JournalReport {
        hash: replayed["state_hash"].as_str().unwrap_or_default().to_owned(),
        sequence: number(&replayed["sequence"])?,
        snapshots: number(&verified["snapshots"])?,
        next_numbers: next_numbers.collect::<Result<_, String>>()?,
    })
}

/// Compares what the clients received with the journal. Returns a description of the first message that a client
/// received and the journal does not contain, or `None`. The first trader has session 1.
pub fn missing<'a>(traders: impl Iterator<Item = &'a Trader>, report: &JournalReport) -> Option<String> {
    let traders = (1..).zip(traders);
    traders.filter(|(_, trader)| trader.history().count() > 0).find_map(|(session, trader)| {
        let received = trader.history().next_number();
        let known = report.next_numbers.iter().find(|(id, _)| *id == session);
        let known = known.map_or(0, |(_, next)| *next);
        (known < received)
            .then(|| format!("session T{session} expects message {received} next, but the journal has {known}"))
    })
}

/// Truncates the log before the record `sequence`. This simulates a venue that acknowledges a request before
/// it writes it.
pub fn truncate_before(directory: &VenueDir, sequence: u64) {
    let listing = |sequence: u64| -> u64 {
        // Cuts at the start of the batch that contains this sequence.
        let refused = tool(directory, "repair", &["--dry-run", "--cut-at", &sequence.to_string()]);
        match refused {
            Ok(_) => sequence,
            Err(error) => {
                let begin = error.split("in the middle of a batch, ").nth(1);
                let begin = begin.and_then(|rest| rest.split(' ').next());
                begin.and_then(|text| text.parse().ok()).expect("an error that names the batch boundary")
            }
        }
    };
    let at = listing(sequence);
    tool(directory, "repair", &["--yes", "--cut-at", &at.to_string()]).expect("a cut");
}
