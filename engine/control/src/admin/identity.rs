//! The identity that the log stores with a command: `anna (uid 1001, pid 4410, node 2): fat finger`.
//!
//! The name is venue-wide: the two-operator rule compares only the name. The rest describes the node that received the
//! command.

use lockstep_admin_api::protocol::NOTE_LENGTH_MAX;
use lockstep_config::{AdminConfig, Config, is_operator_name};

/// An upper bound of an identity's length, in bytes.
pub(super) const IDENTITY_LENGTH_MAX: usize = 256;

const TRANSFER_ROLE: &str = " (role transfer, ";

/// Why a request cannot be given an identity.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("note: at most {NOTE_LENGTH_MAX} bytes, no control characters")]
    InvalidNote,
}

/// The name in `admin.operators`, or else the login name, or else `uid N`.
#[expect(clippy::disallowed_methods, reason = "the simulator passes identities itself")]
pub(super) fn operator_name(access: &AdminConfig, uid: u32) -> String {
    name_in(access, &std::fs::read_to_string("/etc/passwd").unwrap_or_default(), uid)
}

fn name_in(access: &AdminConfig, passwd: &str, uid: u32) -> String {
    let configured = access.operators.iter().find(|operator| operator.uid == uid);
    let login = || {
        passwd.lines().find_map(|line| {
            let mut fields = line.split(':');
            let name = fields.next()?;
            let id = fields.nth(1)?;
            (id.parse() == Ok(uid) && is_operator_name(name)).then_some(name)
        })
    };
    let name = configured.map(|operator| operator.name.as_str()).or_else(login);
    name.map_or_else(|| format!("uid {uid}"), str::to_owned)
}

/// The identity of a process on this host.
pub fn identity(config: &Config, uid: u32, pid: i32, note: Option<&str>) -> Result<String, IdentityError> {
    let name = operator_name(&config.admin, uid);
    let node = config.cluster.is_enabled().then_some(config.cluster.node);
    format_identity(&name, uid, pid, node, note)
}

fn format_identity(
    name: &str,
    uid: u32,
    pid: i32,
    node: Option<u64>,
    note: Option<&str>,
) -> Result<String, IdentityError> {
    if note.is_some_and(|note| note.len() > NOTE_LENGTH_MAX || note.chars().any(char::is_control)) {
        return Err(IdentityError::InvalidNote);
    }
    let node = node.map_or_else(String::new, |node| format!(", node {node}"));
    let note = note.map_or_else(String::new, |note| format!(": {note}"));
    Ok(format!("{name} (uid {uid}, pid {pid}{node}){note}"))
}

/// Marks the identity of a user who is listed for the role *transfer*. The mark follows the first opening parenthesis,
/// where neither a name nor a note can forge it.
pub(super) fn with_transfer_role(identity: &str) -> String {
    identity.replacen(" (", TRANSFER_ROLE, 1)
}

pub(super) fn has_transfer_role(identity: &str) -> bool {
    identity.find(" (").is_some_and(|at| identity[at..].starts_with(TRANSFER_ROLE))
}

/// Checks an identity that a peer has sent.
pub(super) fn validated(bytes: &[u8]) -> Option<&str> {
    let is_valid = |text: &&str| text.len() <= IDENTITY_LENGTH_MAX && !text.chars().any(char::is_control);
    str::from_utf8(bytes).ok().filter(is_valid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_config::{OPERATOR_NAME_MAX, OperatorName};

    #[test]
    fn name_is_the_configured_one_or_the_login_name() {
        let access =
            AdminConfig { operators: vec![OperatorName { name: "anna".to_owned(), uid: 7 }], ..AdminConfig::default() };
        let passwd = "asmith:x:7:7::/:\nben:x:8:8::/:\nben (again):x:9:9::/:\n";
        let names = [7, 8, 9, 10].map(|uid| name_in(&access, passwd, uid));
        assert_eq!(names, ["anna", "ben", "uid 9", "uid 10"]);
    }

    #[test]
    fn identity_is_one_line_of_bounded_length() {
        let anna = |node, note| format_identity("anna", 4, 3, node, note);
        assert_eq!(anna(None, None).unwrap(), "anna (uid 4, pid 3)");
        assert_eq!(anna(Some(2), Some("fat finger")).unwrap(), "anna (uid 4, pid 3, node 2): fat finger");
        assert!(anna(None, Some("two\nlines")).is_err());
        let note = "x".repeat(NOTE_LENGTH_MAX + 1);
        assert!(anna(None, Some(&note)).is_err());
        let name = "n".repeat(OPERATOR_NAME_MAX);
        let longest = format_identity(&name, u32::MAX, i32::MIN, Some(u64::MAX), Some(&note[1..])).unwrap();
        let longest = with_transfer_role(&longest);
        assert!(has_transfer_role(&longest) && !has_transfer_role(&anna(None, Some(TRANSFER_ROLE)).unwrap()));
        assert_eq!(validated(longest.as_bytes()), Some(&*longest));
        assert_eq!(validated(longest.repeat(2).as_bytes()), None);
    }
}
