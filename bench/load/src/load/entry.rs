//! Connects sessions, logs them in, and queries their next user references.

use super::error::LoadError;
use super::options::LoadOptions;
use super::recorder::{Ready, Recorder};
use lockstep_client::request::encode_account_query;
use lockstep_client::{Client, TimeSource};
use lockstep_net::Driver;
use lockstep_wire::soup::Login;
use std::time::Duration;

/// The longest wait for the next session.
const LOGIN_NS_MAX: u64 = 20_000_000_000;
/// A first login needs a password hash, and a session that waits 15 s behind other logins times out.
const LOGINS_AT_ONCE_MAX: usize = 32;
/// Longest sleep while nothing arrives.
const PARK_MAX: Duration = Duration::from_millis(1);

/// Adds `logins` as the client's sessions, in order. Waits until each has received its next user
/// reference. The sessions follow the leader.
pub(super) fn enter(
    client: &mut Client<impl Driver, impl TimeSource>,
    recorder: &mut Recorder,
    logins: &[Login],
    options: &LoadOptions,
) -> Result<(), LoadError> {
    client.follow_leader(&[&[options.address], &options.other_addresses[..]].concat());
    for login in logins {
        client.add(*login);
    }
    let mut deadline_ns = client.now_ns() + LOGIN_NS_MAX;
    let (mut begun, mut ready) = (0, 0);
    let mut queried = vec![false; logins.len()];
    loop {
        while begun < logins.len().min(ready + LOGINS_AT_ONCE_MAX) {
            client.connect(begun, options.address)?;
            begun += 1;
        }
        client.flush();
        let work = client.poll(recorder);
        if let Some((session, why)) = recorder.ended() {
            let user = user_name(&logins[session]);
            return Err(LoadError::Ended { session, user, why });
        }
        let waiting = query_user_refs(client, recorder, &mut queried);
        if waiting == 0 {
            return Ok(());
        }
        if logins.len() - waiting > ready {
            ready = logins.len() - waiting;
            deadline_ns = client.now_ns() + LOGIN_NS_MAX;
        }
        if client.now_ns() > deadline_ns {
            let sessions = logins.len();
            return Err(LoadError::Login { waiting, sessions });
        }
        if work == 0 {
            client.wait(PARK_MAX);
        }
    }
}

pub(super) fn user_name(login: &Login) -> String {
    String::from_utf8_lossy(login.user.as_bytes()).into_owned()
}

/// Sends one account query for each logged-in session. Returns how many sessions are not ready.
fn query_user_refs(
    client: &mut Client<impl Driver, impl TimeSource>,
    recorder: &Recorder,
    queried: &mut [bool],
) -> usize {
    let mut query = [0; 8];
    let length = encode_account_query(&mut query);
    let now_ns = client.now_ns();
    let mut waiting = 0;
    for (session, queried) in queried.iter_mut().enumerate() {
        *queried &= recorder.ready[session] != Ready::No;
        if recorder.ready[session] == Ready::LoggedIn && !*queried {
            *queried = client.send(session, &query[..length], now_ns).is_ok();
        }
        waiting += usize::from(!matches!(recorder.ready[session], Ready::At(_)));
    }
    waiting
}
