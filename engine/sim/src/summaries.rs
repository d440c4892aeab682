//! Short forms of session names and messages, for reports and comparisons.

/// The name of a trading session without its padding.
pub fn text(name: &[u8; 10]) -> String {
    String::from_utf8_lossy(name).trim().to_owned()
}

/// Calculates FNV-1a.
pub fn fingerprint(payload: &[u8]) -> u64 {
    let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    payload.iter().fold(0xcbf2_9ce4_8422_2325, mix)
}
