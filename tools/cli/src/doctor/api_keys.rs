//! Lists the keys of the trading API that should be replaced or may get a gap in their history, and gathers what
//! `api_limits` compares.
//!
//! In the log, a key of release 0.3.0 is an ordinary session. Only the API can recognise one, when it signs a request.

use super::api_limits::KeyLimits;
use super::finding::Finding;
use crate::config_file::{GATEWAY_PATHS, first_existing};
use crate::trading_api::{RunningApi, find_config};
use lockstep_admin_api::client::AdminClient;
use lockstep_admin_api::protocol::{CapacityView, Command, SessionView};
use lockstep_config::{Config, GatewayConfig};
use lockstep_web::trading::{self, MasterKeys};
use std::collections::BTreeMap;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(3);
const REMEDY: &str = "replace each with `lockstep admin revoke-key` and `issue-key` (docs/how-to/api-keys.md)";

/// Uses whichever sources this host has: a running node, the files of the API and of its gateway, and the API's
/// process.
pub fn check(node: Option<&Config>) -> Vec<Finding> {
    let config = find_config(None).and_then(|path| trading::Config::load(&path).ok());
    let api = RunningApi::query(config.as_ref());
    let venue = node.and_then(sessions_and_capacity);
    let gateway = first_existing(&GATEWAY_PATHS).ok().and_then(|path| GatewayConfig::load(&path).ok());
    let limits = KeyLimits {
        keys_max: config.as_ref().map(|it| it.keys_max).or(api.as_ref().and_then(|it| it.keys_max)),
        node,
        gateway: gateway.as_ref(),
        venue: venue.as_ref().map(|(sessions, capacity)| (&sessions[..], capacity.sessions_max)),
    };
    let mut findings = Vec::from_iter(limits.check());
    let away_seconds = api.as_ref().and_then(|api| api.away_seconds.as_ref());
    findings.extend(absent(limits.venue.map(|(sessions, _)| sessions), away_seconds, node));
    let mut legacy = api.map(|api| api.legacy_keys).unwrap_or_default();
    if let Some((mut sessions, _)) = venue {
        sessions.retain(|it| it.has_password);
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

fn sessions_and_capacity(node: &Config) -> Option<(Vec<SessionView>, CapacityView)> {
    let mut client = AdminClient::connect_within(&node.admin.socket_path(&node.data.directory), TIMEOUT).ok()?;
    Some((client.ask(Command::ShowSessions, None).ok()?, client.ask(Command::ShowCapacity, None).ok()?))
}

/// The keys whose history has a gap if they stay away: those that are not logged in, and have open orders at the venue
/// or in the history, or have no history although they were used.
fn absent(
    sessions: Option<&[SessionView]>,
    away_seconds: Option<&BTreeMap<String, u64>>,
    node: Option<&Config>,
) -> Option<Finding> {
    let with_age = |user: &str, seconds: u64| format!("{user} ({} h)", seconds / 3600);
    let mut keys = Vec::new();
    if let Some(sessions) = sessions {
        let is_absent = |it: &&SessionView| it.has_password && it.order_entry && it.epoch != 0 && !it.connected;
        for session in sessions.iter().filter(is_absent) {
            let is_key = session.master_key.is_some();
            match away_seconds.map(|all| all.get(&session.user)) {
                Some(Some(&seconds)) if seconds != 0 => keys.push(with_age(&session.user, seconds)),
                Some(None) if is_key => keys.push(format!("{} (no history)", session.user)),
                _ if is_key && session.open_orders != 0 => keys.push(session.user.clone()),
                _ => {}
            }
        }
    } else {
        keys.extend(away_seconds?.iter().filter(|(_, seconds)| **seconds != 0).map(|(user, it)| with_age(user, *it)));
    }
    if keys.is_empty() {
        return None;
    }
    let days = node.map_or(String::new(), |node| format!(" ({})", node.streams.keep_days));
    let what = format!(
        "unless they send a request within streams.keep_days{days} of their last, these keys can get a gap in their \
         history: {}",
        keys.join(", ")
    );
    Some(Finding::warn("absent API keys", what, "ask their owners to send any request (docs/how-to/api-history.md)"))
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
