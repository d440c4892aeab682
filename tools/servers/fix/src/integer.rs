//! FIX's unsigned integers, in fields and in timestamps.

/// Digits only, without a sign. Leading zeros are allowed.
pub fn parse_uint(text: &[u8]) -> Option<u64> {
    let push = |value: u64, byte: &u8| value.checked_mul(10)?.checked_add(char::from(*byte).to_digit(10)?.into());
    text.iter().try_fold(0, push).filter(|_| !text.is_empty())
}
