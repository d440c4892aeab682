//! The definitions of instruments and sessions as values: read from the log, changed, and turned into records again.

mod instrument;
mod record;
mod session;

pub use instrument::{InstrumentChange, InstrumentDefinition, TickBands, tick_bands};
use lockstep_runtime::notation;
pub use record::{record, signed};
pub use session::{PermittedFirms, SessionChange, SessionDefinition, permitted_firms};

/// A duration in the notation of the file.
pub(crate) fn milliseconds(ms: u32) -> String {
    notation::duration(u64::from(ms) * 1_000_000)
}

/// Text without the spaces that pad it.
pub(crate) fn trimmed(letters: &[u8]) -> String {
    String::from_utf8_lossy(letters).trim_end().to_owned()
}

/// Text padded right with spaces. The caller has checked that it fits.
pub fn padded<const N: usize>(text: &str) -> [u8; N] {
    let mut field = [b' '; N];
    for (to, from) in field.iter_mut().zip(text.bytes()) {
        *to = from;
    }
    field
}
