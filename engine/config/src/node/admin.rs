//! The `[admin]` section: access control for the admin socket, based on the peer's credentials.

use crate::error::SettingError;
use crate::values::validate;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The admin socket and its access control.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct AdminConfig {
    /// Serve the admin socket.
    pub enabled: bool,
    /// Path of the socket, at most 107 bytes. By default, `admin.sock` in `data.directory`.
    pub socket: Option<PathBuf>,
    /// Users with read-only access.
    pub view_uids: Vec<u32>,
    /// Groups with read-only access.
    pub view_gids: Vec<u32>,
    /// Groups with read-only access, by their names in `/etc/group`, which is read at start-up.
    pub view_groups: Vec<String>,
    /// Users that may send batches of transfers, and nothing else.
    pub transfer_uids: Vec<u32>,
    /// Groups that may send batches of transfers.
    pub transfer_gids: Vec<u32>,
    /// Groups that may send batches of transfers, by their names in `/etc/group`.
    pub transfer_groups: Vec<String>,
    /// Users that may run all commands. The user that runs the node always may.
    pub operate_uids: Vec<u32>,
    /// Groups that may run all commands.
    pub operate_gids: Vec<u32>,
    /// Groups that may run all commands, by their names in `/etc/group`.
    pub operate_groups: Vec<String>,
    /// Venue-wide operator names, for users whose login name differs between hosts or is not in `/etc/passwd`. A name
    /// grants no access.
    pub operators: Vec<OperatorName>,
}

/// The name under which the audit trail and the two-operator rule know a user of this host.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct OperatorName {
    /// The same on every host: 1 to 32 letters, digits or `._@-`.
    pub name: String,
    /// The user's id on this host.
    pub uid: u32,
}

/// Maximum length of an operator's name, in bytes.
pub const OPERATOR_NAME_MAX: usize = 32;

fn is_name_byte(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || b"._@-".contains(byte)
}

/// Returns whether the text is valid as [`OperatorName::name`].
pub fn is_operator_name(text: &str) -> bool {
    (1..=OPERATOR_NAME_MAX).contains(&text.len()) && text.as_bytes().iter().all(is_name_byte)
}

impl Default for AdminConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            socket: None,
            view_uids: Vec::new(),
            view_gids: Vec::new(),
            transfer_uids: Vec::new(),
            transfer_gids: Vec::new(),
            transfer_groups: Vec::new(),
            operate_uids: Vec::new(),
            operate_gids: Vec::new(),
            view_groups: Vec::new(),
            operate_groups: Vec::new(),
            operators: Vec::new(),
        }
    }
}

/// Maximum path length in a Unix socket address, in bytes.
pub const SOCKET_PATH_MAX: usize = 107;

impl AdminConfig {
    pub(crate) fn check(&self) -> Result<(), SettingError> {
        for OperatorName { name, .. } in &self.operators {
            let allowed = "letters, digits or `._@-`";
            validate::name("admin.operators.name", name, OPERATOR_NAME_MAX, allowed, is_name_byte)?;
        }
        validate::unique("admin.operators.uid", self.operators.iter().map(|it| it.uid))
    }

    /// Path of the socket.
    pub fn socket_path(&self, data_directory: &Path) -> PathBuf {
        let default = || data_directory.join("admin.sock");
        self.socket.clone().unwrap_or_else(default)
    }

    /// Adds the ids of the named groups to the lists of ids. `group_file` is the text of `/etc/group`.
    ///
    /// # Errors
    /// Names a group that is not in the file.
    pub fn resolve_groups(&mut self, group_file: &str) -> Result<(), SettingError> {
        for (role, names, gids) in [
            ("view", &self.view_groups, &mut self.view_gids),
            ("transfer", &self.transfer_groups, &mut self.transfer_gids),
            ("operate", &self.operate_groups, &mut self.operate_gids),
        ] {
            for name in names {
                let gid = group_file.lines().find_map(|line| {
                    let mut fields = line.split(':');
                    (fields.next()? == name).then_some(())?;
                    fields.nth(1)?.parse::<u32>().ok()
                });
                gids.push(gid.ok_or_else(|| SettingError::UnknownGroup { role, name: name.clone() })?);
            }
        }
        Ok(())
    }

    /// Returns whether only the user that runs the node may connect. Named groups count once they are resolved.
    pub fn is_private(&self) -> bool {
        self.lists().iter().all(|(_, uids, gids)| uids.is_empty() && gids.is_empty())
    }

    /// The roles for which the peer is listed. `owner`, the user that runs the node, is an operator.
    pub fn roles(&self, peer: &Peer, owner: u32) -> BTreeSet<Role> {
        let mut roles = BTreeSet::new();
        for (role, uids, gids) in self.lists() {
            if uids.contains(&peer.uid) || peer.gids.iter().any(|gid| gids.contains(gid)) {
                roles.insert(role);
            }
        }
        if peer.uid == owner {
            roles.insert(Role::Operate);
        }
        roles
    }

    /// The users and the groups of each role.
    fn lists(&self) -> [(Role, &[u32], &[u32]); 3] {
        [
            (Role::View, &self.view_uids, &self.view_gids),
            (Role::Transfer, &self.transfer_uids, &self.transfer_gids),
            (Role::Operate, &self.operate_uids, &self.operate_gids),
        ]
    }
}

/// A set of commands. `Operate` includes the others. They are in ascending order of their claim to a connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Role {
    View,
    Transfer,
    Operate,
}

/// The credentials of a connected process, as reported by the kernel.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Peer {
    pub pid: i32,
    pub uid: u32,
    /// The peer's group and supplementary groups.
    pub gids: Vec<u32>,
}

#[cfg(test)]
mod tests {
    use super::*;

    impl AdminConfig {
        fn role(&self, peer: &Peer, owner: u32) -> Option<Role> {
            self.roles(peer, owner).pop_last()
        }
    }

    fn peer(uid: u32, gids: &[u32]) -> Peer {
        Peer { pid: 1, uid, gids: gids.to_vec() }
    }

    #[test]
    fn only_the_owner_has_access_by_default() {
        let default = AdminConfig::default();
        assert_eq!(default.role(&peer(7, &[7]), 7), Some(Role::Operate));
        assert_eq!(default.role(&peer(8, &[7]), 7), None);
        assert_eq!(default.role(&peer(0, &[0]), 7), None, "not even root");
        assert!(default.is_private());
    }

    #[test]
    fn named_groups_give_roles_and_must_exist() {
        let mut named = AdminConfig {
            view_groups: vec!["ops".into()],
            operate_groups: vec!["ops-admin".into()],
            ..AdminConfig::default()
        };
        let missing = named.clone().resolve_groups("ops:x:20:\n").unwrap_err().to_string();
        assert!(missing.contains("admin.operate_groups") && missing.contains("ops-admin"));
        named.resolve_groups("ops-admin:x:30:ops\nops:x:20:\n").unwrap();
        assert_eq!(named.role(&peer(8, &[20]), 7), Some(Role::View));
        assert_eq!(named.role(&peer(8, &[20, 30]), 7), Some(Role::Operate));
        assert!(!named.is_private());
    }

    #[test]
    fn lists_give_roles_by_user_and_by_any_group() {
        let listed = AdminConfig {
            view_uids: vec![10],
            view_gids: vec![20],
            operate_uids: vec![11],
            operate_gids: vec![21],
            ..AdminConfig::default()
        };
        let role = |uid, gids: &[u32]| listed.role(&peer(uid, gids), 7);
        assert_eq!(role(10, &[1]), Some(Role::View));
        assert_eq!(role(12, &[1, 20]), Some(Role::View));
        assert_eq!(role(11, &[1]), Some(Role::Operate));
        assert_eq!(role(12, &[20, 21]), Some(Role::Operate), "the higher role");
        assert_eq!(role(12, &[1]), None);
        assert!(!listed.is_private());
        assert!(Role::Operate > Role::View);
    }

    #[test]
    fn socket_defaults_to_the_data_directory() {
        let data = Path::new("/var/venue");
        let mut config = AdminConfig::default();
        assert_eq!(config.socket_path(data), data.join("admin.sock"));
        config.socket = Some("/run/venue.sock".into());
        assert_eq!(config.socket_path(data), Path::new("/run/venue.sock"));
    }
}
