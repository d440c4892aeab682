//! Generates a message from one table: a struct with its values, and the functions that read and write its fixed part.
//!
//! A row is `offset field: type`. A table with a gap or an overlap does not compile. OUCH and ITCH
//! both build on this (`ouch/message.rs`, `itch/message.rs`).

/// Returns whether rows of (offset, width) fill the bytes between the type and `length` without a gap or overlap.
pub(crate) const fn tiles(rows: &[(usize, usize)], length: usize) -> bool {
    let mut end = 1;
    let mut at = 0;
    while at < rows.len() {
        if rows[at].0 != end {
            return false;
        }
        end += rows[at].1;
        at += 1;
    }
    end == length
}

/// Defines a message's values and the fields of its view. The caller defines the view itself, with a field
/// `fixed: &[u8; FIELDS_LENGTH]`.
macro_rules! layout {
    (
        $(#[$doc:meta])*
        $name:ident / $view:ident = $type:literal, $length:expr, {
            $( $(#[$field_doc:meta])* $offset:literal $field:ident: $field_type:ty, )*
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub struct $name {
            $(
                $(#[$field_doc])*
                #[doc = concat!("\n\nWire offset ", stringify!($offset), ".")]
                pub $field: $field_type,
            )*
        }

        impl $name {
            /// First byte of the message.
            pub const TYPE: u8 = $type;
            /// Length of the type and the fields.
            pub(super) const FIELDS_LENGTH: usize = $length;

            const TILED: () = assert!($crate::table::tiles(
                &[$( ($offset, <$field_type as $crate::Field>::WIDTH), )*],
                Self::FIELDS_LENGTH,
            ));

            /// Writes the type and the fields. Returns their length.
            #[inline(always)]
            pub(super) fn write_fields(&self, out: &mut [u8]) -> usize {
                let () = Self::TILED;
                let out = &mut out[..Self::FIELDS_LENGTH];
                out[0] = Self::TYPE;
                $( $crate::Field::write(
                    self.$field,
                    &mut out[$offset..$offset + <$field_type as $crate::Field>::WIDTH],
                ); )*
                Self::FIELDS_LENGTH
            }
        }

        impl $view<'_> {
            $(
                $(#[$field_doc])*
                #[doc = concat!("\n\nWire offset ", stringify!($offset), ".")]
                #[inline(always)]
                pub fn $field(&self) -> $field_type {
                    let width = <$field_type as $crate::Field>::WIDTH;
                    $crate::Field::read(&self.fixed[$offset..$offset + width])
                }
            )*

            /// Copies the fields.
            pub fn values(&self) -> $name {
                $name { $( $field: self.$field(), )* }
            }
        }
    };
}

pub(crate) use layout;
