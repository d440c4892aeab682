//! Fault injection: turns a debug build into a release whose order entry is wrong. No other build has this module.

use std::borrow::Cow;
use std::sync::OnceLock;

static FAULT: OnceLock<String> = OnceLock::new();

/// The price in an Enter Order message.
const PRICE: std::ops::Range<usize> = 18..26;

/// Selects the fault that follows `faulty-release-` in the path with which the process was started, if any.
pub fn select(path: &str) {
    if let Some((_, fault)) = path.rsplit_once("/faulty-release-") {
        let _ = FAULT.set(fault.to_owned());
    }
}

/// The message as this release reads it.
pub(crate) fn misread(message: &[u8]) -> Cow<'_, [u8]> {
    let mut message = Cow::Borrowed(message);
    if message.len() >= PRICE.end && message[0] == b'O' {
        match FAULT.get().map_or("", String::as_str) {
            "misreads-prices" => message.to_mut()[PRICE].reverse(),
            "disconnects" => message.to_mut().truncate(1),
            "crashes" => std::process::abort(),
            "hangs" => loop {
                std::thread::park();
            },
            _ => {}
        }
    }
    message
}
