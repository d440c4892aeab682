//! Enums whose discriminants are the letters of a protocol or a format.

/// Defines a `repr(u8)` enum together with its decoder `from_u8`, so that each letter is written once.
#[macro_export]
macro_rules! letter_enum {
    (
        $(#[$attribute:meta])*
        $visibility:vis enum $name:ident {
            $($(#[$variant_attribute:meta])* $variant:ident = $letter:literal,)*
        }
    ) => {
        $(#[$attribute])*
        #[repr(u8)]
        $visibility enum $name {
            $($(#[$variant_attribute])* $variant = $letter,)*
        }

        impl $name {
            /// Decodes the letter; `None` if this release does not know it.
            pub const fn from_u8(letter: u8) -> Option<Self> {
                match letter {
                    $($letter => Some(Self::$variant),)*
                    _ => None,
                }
            }
        }
    };
}
