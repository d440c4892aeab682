//! Clock readings, and FIX's UTCTimestamp: `YYYYMMDD-HH:MM:SS`, with an optional fraction.

use crate::integer::parse_uint;
use jiff::civil::DateTime;
use jiff::tz::Offset;
pub use lockstep_server_common::clock::Now;

pub const SECOND_NS: u64 = 1_000_000_000;

/// Formats with milliseconds, the finest precision of FIX 4.4.
pub fn format_timestamp(unix_ns: u64) -> [u8; 21] {
    let instant = jiff::Timestamp::from_second((unix_ns / SECOND_NS) as i64).expect("a u64 of ns ends in 2554");
    let time = Offset::UTC.to_datetime(instant);
    let mut text = *b"00000000-00:00:00.000";
    let mut put = |range: std::ops::Range<usize>, mut value: i16| {
        for digit in text[range].iter_mut().rev() {
            *digit = b'0' + (value % 10) as u8;
            value /= 10;
        }
    };
    put(0..4, time.year());
    put(4..6, time.month().into());
    put(6..8, time.day().into());
    put(9..11, time.hour().into());
    put(12..14, time.minute().into());
    put(15..17, time.second().into());
    put(18..21, (unix_ns % SECOND_NS / 1_000_000) as i16);
    text
}

/// Returns ns since 1970. Accepts up to nine decimals, as later FIX versions do. A leap second counts as second 59.
pub fn parse_timestamp(text: &[u8]) -> Option<u64> {
    let (whole, fraction) = text.split_first_chunk::<17>()?;
    if (whole[8], whole[11], whole[14]) != (b'-', b':', b':') {
        return None;
    }
    let ns = match fraction {
        [] => 0,
        [b'.', digits @ ..] if digits.len() <= 9 => parse_uint(digits)? * 10_u64.pow(9 - digits.len() as u32),
        _ => return None,
    };
    let pair = |at: usize| parse_uint(&whole[at..at + 2]).map(|value| value as i8);
    let second = pair(15).filter(|second| *second <= 60)?.min(59);
    let time = DateTime::new(parse_uint(&whole[..4])? as i16, pair(4)?, pair(6)?, pair(9)?, pair(12)?, second, 0);
    let seconds = Offset::UTC.to_timestamp(time.ok()?).ok()?.as_second();
    u64::try_from(seconds).ok()?.checked_mul(SECOND_NS)?.checked_add(ns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_round_trip_and_invalid_ones_are_refused() {
        assert_eq!(&format_timestamp(1_709_251_199_007_900_000), b"20240229-23:59:59.007");
        for (text, ns) in [
            ("20240229-23:59:59", Some(1_709_251_199_000_000_000)),
            ("20240229-23:59:60.007", Some(1_709_251_199_007_000_000)),
            ("20240229-23:59:59.000000001", Some(1_709_251_199_000_000_001)),
            ("20230229-23:59:59", None),
            ("20240229-23:59:59.", None),
            ("20240229 23:59:59", None),
            ("19691231-23:59:59", None),
            ("99991231-23:59:59", None),
            ("20240229", None),
        ] {
            assert_eq!(parse_timestamp(text.as_bytes()), ns, "{text}");
        }
    }
}
