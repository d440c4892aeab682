//! The value of a body's field, for tools that display records of any kind.

/// A field's value, with how to display it. See [`visit_fields`](crate::command::visit_fields).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FieldValue<'a> {
    /// An unsigned integer.
    Unsigned(u64),
    /// A signed integer.
    Signed(i64),
    /// An order reference or a match number, which may exceed 2^53.
    Id(u64),
    /// An amount of an asset.
    Amount(crate::Amount),
    /// A one-letter code.
    Letter(u8),
    /// Text, padded with spaces.
    Text(&'a [u8]),
    /// Binary data.
    Hex(&'a [u8]),
    /// An IPv6 or IPv4-mapped address.
    Address([u8; 16]),
    /// A release: major, minor and patch version.
    Release([u16; 3]),
    /// Node ids; 0 marks an unused slot.
    Nodes(&'a [u64]),
}

impl<'a> FieldValue<'a> {
    pub(crate) fn id(value: &u64) -> Self {
        Self::Id(*value)
    }

    pub(crate) fn amount(value: &[u8; 16]) -> Self {
        Self::Amount(crate::Amount(u128::from_le_bytes(*value)))
    }

    pub(crate) fn letter(value: &u8) -> Self {
        Self::Letter(*value)
    }

    pub(crate) fn hex(value: &'a [u8]) -> Self {
        Self::Hex(value)
    }

    pub(crate) fn address(value: &[u8; 16]) -> Self {
        Self::Address(*value)
    }

    pub(crate) fn release(value: &[u16; 3]) -> Self {
        Self::Release(*value)
    }
}

macro_rules! integers {
    ($($type:ty => $variant:ident),*) => {$(
        impl From<&$type> for FieldValue<'_> {
            fn from(value: &$type) -> Self {
                Self::$variant(From::from(*value))
            }
        }
    )*};
}
integers!(u8 => Unsigned, u16 => Unsigned, u32 => Unsigned, u64 => Unsigned, i64 => Signed);

impl<'a, const N: usize> From<&'a [u8; N]> for FieldValue<'a> {
    fn from(text: &'a [u8; N]) -> Self {
        Self::Text(text)
    }
}

impl<'a, const N: usize> From<&'a [u64; N]> for FieldValue<'a> {
    fn from(nodes: &'a [u64; N]) -> Self {
        Self::Nodes(nodes)
    }
}
