//! The attributes of a command, and the macro that lists the commands.
//!
//! Parsers, help and schemas are derived by serde, clap and schemars. The macro only repeats the list, because the
//! protocol has one flat enum and the command line has a tree of them (decision 0065).

use super::Response;
use lockstep_config::Role;

/// Who may issue a command, where it runs, and how the command line guards it.
#[derive(Clone, Copy, Debug)]
pub struct Attributes {
    /// The least role that may issue the command.
    pub role: Role,
    /// Whether the leader executes the command. Otherwise the node that receives it does.
    pub is_forwarded: bool,
    /// Set if the command is irreversible: its effect, for the confirmation prompt.
    pub confirmation: Option<&'static str>,
    /// The `lockstep` command that shows whether this one took effect, for use after a timeout.
    pub verification: &'static str,
}

/// A read-only query, which every node serves.
pub(super) const VIEW: Attributes = Attributes { role: Role::View, ..OPERATE.on_this_node() };

/// A change of the venue or its membership, which any node forwards to the leader.
pub(super) const OPERATE: Attributes =
    Attributes { role: Role::Operate, is_forwarded: true, confirmation: None, verification: "admin show status" };

impl Attributes {
    /// For a command about the node that receives it, which is never forwarded.
    pub(super) const fn on_this_node(mut self) -> Self {
        self.is_forwarded = false;
        self
    }

    pub(super) const fn confirm(mut self, effect: &'static str) -> Self {
        self.confirmation = Some(effect);
        self
    }

    pub(super) const fn verify(mut self, command: &'static str) -> Self {
        self.verification = command;
        self
    }
}

/// One row of the command list.
#[derive(Clone, Copy, Debug)]
pub struct Declaration {
    /// The name of the variant of [`Command`](super::Command).
    pub variant: &'static str,
    pub attributes: Attributes,
    /// Returns the JSON schema of the reply.
    #[cfg(test)]
    pub reply_schema: fn(&mut schemars::SchemaGenerator) -> schemars::Schema,
    /// Decodes a response frame. A reply has no tag on the wire: the command determines its type.
    pub decode_response: fn(&[u8]) -> serde_json::Result<Response>,
}

macro_rules! declaration {
    ($variant:ident, $reply:ty, $attributes:expr) => {
        Declaration {
            variant: stringify!($variant),
            attributes: $attributes,
            #[cfg(test)]
            reply_schema: schemars::SchemaGenerator::subschema_for::<$reply>,
            decode_response: super::decode::response::<$reply>,
        }
    };
}

/// Declares `Command`, and one clap enum per block of rows. A row is `Variant(Arguments) -> Reply,
/// attributes;`.
macro_rules! commands {
    ($(
        $(#[doc = $group_doc:tt])*
        $group:ident {$(
            $(#[doc = $doc:tt])*
            #[command($($cli:tt)*)]
            $variant:ident $(($arguments:ident))? -> $reply:ty, $attributes:expr;
        )*}
    )*) => {
        /// A command of the admin protocol.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema))]
        #[serde(rename_all = "snake_case", deny_unknown_fields)]
        #[expect(clippy::large_enum_variant, reason = "one value exists per admin request")]
        pub enum Command {
            $($($(#[doc = $doc])* $variant $(($arguments))?,)*)*
        }

        impl Command {
            /// The declarations of all commands.
            pub const ALL: &[Declaration] = &[$($(declaration!($variant, $reply, $attributes),)*)*];

            /// Whether the command has an effect and its reply is a [`CommandResult`]. Only such a command has an
            /// idempotency key.
            pub fn appends_records(&self) -> bool {
                let reply = match self {
                    $($(Self::$variant { .. } => std::any::TypeId::of::<$reply>(),)*)*
                };
                self.has_effect() && reply == std::any::TypeId::of::<CommandResult>()
            }

            /// The declaration of this command.
            pub fn declaration(&self) -> Declaration {
                match self {
                    $($(Self::$variant { .. } => declaration!($variant, $reply, $attributes),)*)*
                }
            }
        }

        $(
            $(#[doc = $group_doc])*
            #[derive(Clone, Debug, clap::Subcommand)]
            #[allow(clippy::large_enum_variant, reason = "one value exists per admin request")]
            pub enum $group {
                $($(#[doc = $doc])* #[command($($cli)*)] $variant $(($arguments))?,)*
            }

            impl From<$group> for Command {
                #[allow(non_snake_case, reason = "the binding has the name of its type")]
                fn from(command: $group) -> Self {
                    match command {
                        $($group::$variant $(($arguments))? => Self::$variant $(($arguments))?,)*
                    }
                }
            }
        )*
    };
}

pub(super) use {commands, declaration};
