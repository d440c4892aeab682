//! Generates OUCH messages from their tables, and adds the appendage to the fixed part.

/// Defines messages. `$fixed` is the length in the specification's size table. If the appendage's length field is
/// always present, it is included.
macro_rules! messages {
    ($(
        $(#[$doc:meta])*
        $name:ident / $view:ident = $type:literal, $fixed:literal bytes, $block:ident appendage {
            $( $(#[$field_doc:meta])* $offset:literal $field:ident: $field_type:ty, )*
        }
    )*) => {$(
        layout! {
            $(#[$doc])*
            $name / $view = $type, match Block::$block {
                Block::Always => $fixed - LENGTH_FIELD,
                Block::Optional | Block::Never => $fixed,
            }, {
                $( $(#[$field_doc])* $offset $field: $field_type, )*
            }
        }

        impl $name {
            /// Length of the fixed part, as in the specification's size table.
            pub const FIXED_LENGTH: usize = $fixed;
            pub(super) const BLOCK: Block = Block::$block;

            /// Writes the message with these options into `out` and returns its length.
            ///
            /// Panics if `out` is too short.
            #[inline]
            pub fn encode(&self, appendage: Appendage<'_>, out: &mut [u8]) -> usize {
                let length = self.write_fields(out);
                length + appendage.write(Self::BLOCK, &mut out[length..])
            }
        }

        #[doc = concat!("Zero-copy view of a [`", stringify!($name), "`].")]
        #[derive(Clone, Copy)]
        pub struct $view<'a> {
            fixed: &'a [u8; $name::FIELDS_LENGTH],
            appendage: Appendage<'a>,
        }

        impl<'a> $view<'a> {
            /// Validates the length and the framing of the options; `payload` begins with the type.
            #[inline(always)]
            pub(super) fn parse(payload: &'a [u8]) -> Result<Self, OuchError> {
                let Some((fixed, rest)) = payload.split_first_chunk() else {
                    return Err(OuchError::Length {
                        message: $type,
                        length: payload.len(),
                        fixed: $fixed,
                    });
                };
                let appendage =
                    Appendage::parse($type, $name::BLOCK, $name::FIELDS_LENGTH, rest)?;
                Ok(Self { fixed, appendage })
            }

            /// The message's options; empty if it has none.
            #[inline(always)]
            pub fn appendage(&self) -> Appendage<'a> {
                self.appendage
            }

            /// Length of the whole message.
            pub fn length(&self) -> usize {
                let block = if self.appendage.is_present() { LENGTH_FIELD } else { 0 };
                self.fixed.len() + block + self.appendage.as_bytes().len()
            }
        }

        impl fmt::Debug for $view<'_> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_tuple(stringify!($view))
                    .field(&self.values())
                    .field(&self.appendage)
                    .finish()
            }
        }
    )*};
}

/// Defines the enum of all messages of one direction, by type.
macro_rules! direction {
    ($(#[$doc:meta])* $direction:ident: $( $name:ident / $view:ident )*) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug)]
        pub enum $direction<'a> {
            $(
                #[doc = concat!("See [`", stringify!($name), "`].")]
                $name($view<'a>),
            )*
        }

        impl<'a> $direction<'a> {
            /// Parses one message, validating its type, its length and the framing of its options.
            #[inline(always)]
            pub fn parse(payload: &'a [u8]) -> Result<Self, OuchError> {
                let Some(&message) = payload.first() else {
                    return Err(OuchError::Empty);
                };
                match message {
                    $( $name::TYPE => $view::parse(payload).map(Self::$name), )*
                    other => Err(OuchError::UnknownType(other)),
                }
            }

            /// Options of the message.
            #[inline]
            pub fn appendage(&self) -> Appendage<'a> {
                match self {
                    $( Self::$name(message) => message.appendage(), )*
                }
            }

            /// Length of the whole message.
            pub fn length(&self) -> usize {
                match self {
                    $( Self::$name(message) => message.length(), )*
                }
            }

            /// Re-encodes the message, byte for byte, and returns its length. Tests and fuzzers use
            /// it to show that parsing is lossless. Panics if `out` is too short.
            pub fn encode(&self, out: &mut [u8]) -> usize {
                match self {
                    $( Self::$name(message) => message.values().encode(message.appendage(), out), )*
                }
            }

            /// First byte and length of the fixed part of each message in this direction.
            pub const MESSAGES: &'static [(u8, usize)] =
                &[$( ($name::TYPE, $name::FIXED_LENGTH), )*];
        }
    };
}

pub(super) use {direction, messages};
