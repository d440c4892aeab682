//! Determines the credentials in effect after the configuration file has changed.
//!
//! The file holds each user's password hash, and the log maps users to sessions. A password from
//! the file takes effect only together with the definition of its session. If the state machine
//! rejects the definition, the previous password stays valid.

use crate::passwords::Credential;
use lockstep_api::admin::protocol::LoginChange;
use lockstep_wire::soup::User;
use std::collections::{HashMap, HashSet};

/// One difference between the credentials in effect and those in the file. It contains no hash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Difference {
    pub user: User,
    pub session: u32,
    pub change: LoginChange,
}

/// The differences if every credential in the file took effect: changes in file order, then
/// removals.
pub fn differences(current: &[Credential], wanted: &[Credential]) -> Vec<Difference> {
    let before: HashMap<User, &Credential> = current.iter().map(|c| (c.user, c)).collect();
    let users: HashSet<User> = wanted.iter().map(|c| c.user).collect();
    let difference = |credential: &Credential, change| Difference {
        user: credential.user,
        session: credential.session,
        change,
    };
    let changed = wanted.iter().filter_map(|credential| {
        let change = match before.get(&credential.user) {
            None => LoginChange::Added,
            Some(before) if before.session != credential.session => LoginChange::SessionChanged,
            Some(before) if before.password_argon2id != credential.password_argon2id => {
                LoginChange::PasswordChanged
            }
            Some(_) => return None,
        };
        Some(difference(credential, change))
    });
    let removed = current.iter().filter(|c| !users.contains(&c.user));
    let removed = removed.map(|credential| difference(credential, LoginChange::Removed));
    changed.chain(removed).collect()
}

/// The credentials in effect after the log has accepted the file's definitions, except those of the
/// sessions in `refused`.
///
/// A user or session that appears only in refused entries keeps its credential. One that appears in
/// no entry loses it.
pub fn after_reload(
    current: &[Credential],
    wanted: &[Credential],
    refused: &HashSet<u32>,
) -> Vec<Credential> {
    let (rejected, mut taken): (Vec<_>, Vec<_>) = wanted
        .iter()
        .cloned()
        .partition(|credential| refused.contains(&credential.session));
    let taken_users: HashSet<User> = taken.iter().map(|c| c.user).collect();
    let taken_sessions: HashSet<u32> = taken.iter().map(|c| c.session).collect();
    let is_free =
        |c: &Credential| !taken_users.contains(&c.user) && !taken_sessions.contains(&c.session);
    let users: HashSet<User> = rejected.iter().map(|c| c.user).collect();
    let is_named = |c: &Credential| users.contains(&c.user) || refused.contains(&c.session);
    let stays = current.iter().filter(|c| is_free(c) && is_named(c));
    taken.extend(stays.cloned());
    taken
}

/// The credentials at startup, before the log has accepted the file's definitions. Sessions and
/// users come from the state, and each user's password from the file. A user who is not in the file
/// gets the password of the session's entry, because the log may reject the new name.
pub fn at_startup(state: &[(u32, User)], wanted: &[Credential]) -> Vec<Credential> {
    let by_user: HashMap<User, &Credential> = wanted.iter().map(|c| (c.user, c)).collect();
    let by_session: HashMap<u32, &Credential> = wanted.iter().map(|c| (c.session, c)).collect();
    let credential = |(session, user): &(u32, User)| {
        let found = by_user.get(user).or_else(|| by_session.get(session))?;
        Some(Credential {
            user: *user,
            session: *session,
            password_argon2id: found.password_argon2id.clone(),
        })
    };
    state.iter().filter_map(credential).collect()
}

/// The credentials after an operator has renamed a session's user. The new user keeps the session's
/// password.
pub fn renamed(current: &[Credential], session: u32, user: User) -> Vec<Credential> {
    let mut credentials = current.to_vec();
    for credential in credentials.iter_mut().filter(|c| c.session == session) {
        credential.user = user;
    }
    credentials
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads credentials from text: `U1@1=a` is user, session and hash.
    fn credentials(text: &str) -> Vec<Credential> {
        let credential = |word: &str| {
            let (user, rest) = word.split_once('@').unwrap();
            let (session, hash) = rest.split_once('=').unwrap();
            Credential {
                user: User::new(user).unwrap(),
                session: session.parse().unwrap(),
                password_argon2id: hash.to_owned(),
            }
        };
        text.split_whitespace().map(credential).collect()
    }

    fn text(credentials: &[Credential]) -> String {
        let mut words: Vec<String> = credentials
            .iter()
            .map(|c| {
                let user = String::from_utf8_lossy(c.user.as_bytes()).into_owned();
                format!("{user}@{}={}", c.session, c.password_argon2id)
            })
            .collect();
        words.sort();
        words.join(" ")
    }

    /// Regression: an operator swapped two users in the file. The state machine rejected both
    /// changes, but the file's credentials took effect, and neither participant could log in.
    #[test]
    fn only_accepted_definitions_change_who_may_log_in() {
        let before = "U1@1=a U2@2=b U3@3=c";
        let cases: [(&str, &[u32], &str); 9] = [
            ("U2@1=a U1@2=b U3@3=c", &[1, 2], "U1@1=a U2@2=b U3@3=c"),
            ("U2@1=a U1@2=b U3@3=new", &[1, 2], "U1@1=a U2@2=b U3@3=new"),
            ("X@1=a U2@2=b U3@3=c", &[], "U2@2=b U3@3=c X@1=a"),
            ("X@1=new U2@2=b U3@3=c", &[1], "U1@1=a U2@2=b U3@3=c"),
            ("U1@9=a U2@2=b U3@3=c", &[9], "U1@1=a U2@2=b U3@3=c"),
            (
                "X@1=x U1@9=a U2@2=b U3@3=c",
                &[],
                "U1@9=a U2@2=b U3@3=c X@1=x",
            ),
            ("U1@1=a U2@2=b", &[], "U1@1=a U2@2=b"),
            ("U1@1=a U2@2=b U3@3=c U4@4=d", &[4], "U1@1=a U2@2=b U3@3=c"),
            // Session 1 got the name of session 2, whose own change was refused. No session may have two users.
            ("U2@1=a X@2=b U3@3=c", &[1], "U1@1=a U3@3=c X@2=b"),
        ];
        for (file, refused, after) in cases {
            let refused = refused.iter().copied().collect();
            let taken = after_reload(&credentials(before), &credentials(file), &refused);
            assert_eq!(text(&taken), after, "file {file}, refused {refused:?}");
        }
    }

    #[test]
    fn differences_list_each_kind_of_change() {
        let file = credentials("U1@1=new U2@7=b U4@4=d");
        let found = differences(&credentials("U1@1=a U2@2=b U3@3=c"), &file);
        let found: Vec<_> = found.iter().map(|d| (d.session, d.change)).collect();
        let wanted = [
            (1, LoginChange::PasswordChanged),
            (7, LoginChange::SessionChanged),
            (4, LoginChange::Added),
            (3, LoginChange::Removed),
        ];
        assert_eq!(found, wanted);
        assert!(differences(&file, &file).is_empty());
    }

    /// At startup there are no previous credentials: each user in the log gets that user's password
    /// from the file.
    #[test]
    fn startup_takes_sessions_from_log_and_passwords_from_file() {
        let user = |name| User::new(name).unwrap();
        let state = [(1, user("U1")), (2, user("U2")), (3, user("U3"))];
        let cases = [
            ("U1@1=a U2@2=b U3@3=c", "U1@1=a U2@2=b U3@3=c"),
            ("U2@1=b U1@2=a", "U1@1=a U2@2=b"),
            ("X@1=a U2@2=b", "U1@1=a U2@2=b"),
            ("U1@9=a", "U1@1=a"),
        ];
        for (file, begins) in cases {
            assert_eq!(
                text(&at_startup(&state, &credentials(file))),
                begins,
                "{file}"
            );
        }
    }

    #[test]
    fn renamed_user_keeps_session_password() {
        let after = renamed(&credentials("U1@1=a U2@2=b"), 1, User::new("X").unwrap());
        assert_eq!(text(&after), "U2@2=b X@1=a");
    }
}
