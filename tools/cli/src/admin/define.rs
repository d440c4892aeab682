//! `lockstep admin define …`: creates a definition, or changes the given fields of an existing one.

use clap::Subcommand;
use lockstep_admin_api::protocol::{AdminCommand, DefineFirm, DefineInstrument, DefineSession};
use lockstep_runtime::fatal::{ExitCode, Fatal};

#[derive(Clone, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "one value exists per admin request")]
pub enum Define {
    /// Define a firm
    Firm(DefineFirm),
    /// Define a session, or change the given fields of one
    Session {
        #[command(flatten)]
        define: DefineSession,
        /// Read a new password from standard input; only its hash is sent to the node
        #[arg(long, conflicts_with = "password_argon2id")]
        password_stdin: bool,
    },
    /// Define an instrument, or change the given fields of one; docs/reference/configuration.md has the defaults
    Instrument(DefineInstrument),
}

impl Define {
    /// Builds the request. A command that has only an id is a usage error, because it would change nothing.
    pub fn request(&self) -> Result<AdminCommand, Fatal> {
        let command = match self.clone() {
            Self::Firm(define) => Some(AdminCommand::DefineFirm(define)),
            Self::Session { mut define, password_stdin } => {
                if password_stdin {
                    define.password_argon2id = Some(crate::password::read_and_hash()?.into());
                }
                let only_id = DefineSession { id: define.id, ..DefineSession::default() };
                (define != only_id).then_some(AdminCommand::DefineSession(define))
            }
            Self::Instrument(define) => {
                let only_id = DefineInstrument { id: define.id, ..DefineInstrument::default() };
                (define != only_id).then_some(AdminCommand::DefineInstrument(define))
            }
        };
        command.ok_or_else(|| Fatal::new(ExitCode::Usage, "define: specify at least one field to set"))
    }
}
