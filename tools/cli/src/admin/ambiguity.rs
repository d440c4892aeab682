//! Refuses a number on the command line that is read as one firm's id, but is another firm's code.
//!
//! The node checks that only where a firm gets access to money. In JSON an id differs from a code, and a program's kill
//! switch must not fail because of a later sign-up.

use super::connection::NodeConnection;
use super::outcome::Names;
use crate::output;
use lockstep_admin_api::protocol::{Command, FirmDetail, IdOrName, ShowFirm};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;

pub fn check_firm(command: &Command, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    let Some(id) = firm_id(command) else {
        return Ok(());
    };
    match connection.view::<FirmDetail>(Command::ShowFirm(ShowFirm { firm: IdOrName::Name(id.to_string()) })) {
        Ok(other) if other.firm.id != id => {
            let mut what = format!("admin: firm {id} is ambiguous: write name:{id} for the firm with that code");
            if let Some(code) = connection.code(id) {
                what += &format!(", or name:{} for the firm with that id", escaped(&code));
            }
            Err(Fatal::new(ExitCode::Usage, what + "; nothing was done"))
        }
        // An overloaded node resolves no code either, so an id is the only way to stop a firm then.
        Err(why) if why.code == ExitCode::Unconfirmed => {
            output::print_error(format_args!("lockstep: the node did not look up the code {id}; it is read as an id"));
            connection.disconnect();
            Ok(())
        }
        // There is no such code, or the command itself will report the error.
        _ => Ok(()),
    }
}

/// The command's field `firm`, if it is an id. Reading it from the JSON covers later commands too.
fn firm_id(command: &Command) -> Option<u32> {
    let json = serde_json::to_value(command).ok()?;
    let fields = json.as_object()?.values().next()?;
    fields.get("firm")?.as_u64()?.try_into().ok()
}
