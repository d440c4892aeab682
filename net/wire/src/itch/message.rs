//! Generates ITCH messages from their tables. Each message has a header and nothing after its fields.

/// Defines messages, and an enum of all of them. The macro adds the row for the header.
macro_rules! messages {
    ($(
        $(#[$doc:meta])*
        $name:ident / $view:ident = $type:literal, $length:literal bytes {
            $( $(#[$field_doc:meta])* $offset:literal $field:ident: $field_type:ty, )*
        }
    )*) => {
        $(
            layout! {
                $(#[$doc])*
                $name / $view = $type, $length, {
                    1 header: Header,
                    $( $(#[$field_doc])* $offset $field: $field_type, )*
                }
            }

            impl $name {
                /// Bytes of the message.
                pub const LENGTH: usize = $length;

                /// Writes the message into `out` and returns its length.
                ///
                /// Panics if `out` is too short.
                #[inline]
                pub fn encode(&self, out: &mut [u8]) -> usize {
                    self.write_fields(out)
                }
            }

            #[doc = concat!("Zero-copy view of a [`", stringify!($name), "`].")]
            #[derive(Clone, Copy)]
            pub struct $view<'a> {
                fixed: &'a [u8; $length],
            }

            impl<'a> $view<'a> {
                fn parse(bytes: &'a [u8]) -> Result<Self, ItchError> {
                    let fixed = bytes.try_into().map_err(|_| ItchError::Length {
                        message: $type,
                        length: bytes.len(),
                        expected: $length,
                    })?;
                    Ok(Self { fixed })
                }
            }

            impl fmt::Debug for $view<'_> {
                fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                    self.values().fmt(f)
                }
            }
        )*

        /// A message of known type and correct length.
        #[derive(Clone, Copy, Debug)]
        pub enum Message<'a> {
            $( $(#[$doc])* $name($view<'a>), )*
        }

        impl<'a> Message<'a> {
            /// Type and length of each message.
            pub const MESSAGES: &'static [(u8, usize)] = &[$( ($type, $length), )*];

            /// Parses one message, which must fill `bytes` exactly.
            #[inline]
            pub fn parse(bytes: &'a [u8]) -> Result<Self, ItchError> {
                match bytes.first() {
                    None => Err(ItchError::Empty),
                    $( Some(&$name::TYPE) => $view::parse(bytes).map(Self::$name), )*
                    Some(other) => Err(ItchError::UnknownType(*other)),
                }
            }

            /// The fields common to all message types.
            pub fn header(&self) -> Header {
                match self {
                    $( Self::$name(message) => message.header(), )*
                }
            }

            /// Re-encodes the message, byte for byte, and returns its length. Panics if `out` is
            /// too short.
            pub fn encode(&self, out: &mut [u8]) -> usize {
                match self {
                    $( Self::$name(message) => message.values().encode(out), )*
                }
            }
        }
    };
}

pub(super) use messages;
