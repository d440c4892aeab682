//! Lists the keys of the trading API that should be replaced.
//!
//! In the log, a key of release 0.3.0 is an ordinary session. Only the API can recognise one, when it signs a request.

use super::finding::Finding;
use crate::trading_api::{RunningApi, find_config};
use lockstep_api::admin::client::AdminClient;
use lockstep_api::admin::protocol::{Command, SessionView};
use lockstep_api::config::Config;
use lockstep_web::trading::{self, MasterKeys};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(3);
const REMEDY: &str = "replace each with `lockstep admin revoke-key` and `issue-key` (docs/how-to/api-keys.md)";

/// Finds the keys that should be replaced, from whichever sources this host has: a running node, the API's files, and
/// its process.
pub fn check(node: Option<&Config>) -> Vec<Finding> {
    let config = find_config(None).and_then(|path| trading::Config::load(&path).ok());
    let mut legacy = RunningApi::query(config.as_ref()).map(|api| api.legacy_keys).unwrap_or_default();
    let mut findings = Vec::new();
    if let Some(sessions) = node.and_then(sessions_with_password) {
        legacy.retain(|user| sessions.iter().any(|it| it.user == *user && it.master_key.is_none()));
        findings.extend(possibly_legacy(&sessions, &legacy));
        findings.extend(config.and_then(|config| without_master_key(&sessions, &config)));
    }
    if !legacy.is_empty() {
        legacy.sort();
        let what = format!("keys of release 0.3.0, whose passphrase alone logs in: {}", legacy.join(" "));
        findings.push(Finding::warn("old API keys", what, REMEDY));
    }
    findings
}

fn sessions_with_password(node: &Config) -> Option<Vec<SessionView>> {
    let mut client = AdminClient::connect_within(&node.admin.socket_path(&node.data.directory), TIMEOUT).ok()?;
    let mut sessions: Vec<SessionView> = client.ask(Command::ShowSessions, None).ok()?;
    sessions.retain(|it| it.has_password);
    Some(sessions)
}

/// The sessions that are defined as release 0.3.0 has defined its keys, except those that are `known` to be such.
fn possibly_legacy(sessions: &[SessionView], known: &[String]) -> Option<Finding> {
    let users = users(sessions, |it| {
        it.master_key.is_none() && !it.cancel_on_disconnect && it.drop_copy.is_none() && !known.contains(&it.user)
    })?;
    let what = format!("if release 0.3.0 has issued any of these as an API key, replace it: {users}");
    Some(Finding::unknown("other logins", what))
}

fn without_master_key(sessions: &[SessionView], config: &trading::Config) -> Option<Finding> {
    let fingerprints = match MasterKeys::load(config.key_files()) {
        Ok(masters) => masters.fingerprints(),
        Err(why) => return Some(Finding::unknown("API master keys", why.to_string())),
    };
    let users = users(sessions, |it| it.master_key.as_ref().is_some_and(|it| !fingerprints.contains(it)))?;
    Some(Finding::warn("API master keys", format!("keys whose master key the API no longer has: {users}"), REMEDY))
}

fn users(sessions: &[SessionView], is_listed: impl Fn(&&SessionView) -> bool) -> Option<String> {
    let users = Vec::from_iter(sessions.iter().filter(is_listed).map(|it| it.user.as_str()));
    (!users.is_empty()).then(|| users.join(" "))
}
