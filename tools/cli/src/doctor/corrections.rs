//! Checks that the venue has every correction of matching, and a policy that suits its funds.

use super::finding::Finding;
use crate::admin::table::feature::{CORRECTIONS_REMEDY, corrections_off};
use lockstep_admin_api::client::AdminClient;
use lockstep_admin_api::protocol::{Command, FeatureView};
use lockstep_config::{AcknowledgementPolicy, Config, JOURNAL_DIRECTORY};
use lockstep_core::Feature;
use std::time::Duration;

const NAME: &str = "corrections";
/// A healthy node responds immediately.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Warns of the corrections that are off on the running node. Before `format` there is no log, so the file's `[seed]`
/// decides.
pub fn check(config: &Config) -> Finding {
    let data = &config.data.directory;
    let client = AdminClient::connect_within(&config.admin.socket_path(data), TIMEOUT);
    match client.and_then(|mut node| node.ask::<Vec<FeatureView>>(Command::ShowFeatures, None)) {
        Ok(features) => finding(&corrections_off(&features), CORRECTIONS_REMEDY),
        Err(_) if data.join(JOURNAL_DIRECTORY).exists() => {
            Finding::unknown(NAME, "the node does not respond; `lockstep feature list --dir DIR` reads its log")
        }
        Err(_) => {
            let names = Feature::corrections().map(|feature| feature.name);
            let off = Vec::from_iter(names.filter(|name| !config.seed.features.iter().any(|it| it == name)));
            finding(&off, "for a new venue, add them to `features` in the section [seed] before its first start")
        }
    }
}

/// `None` unless the policy is `local` and the venue has the feature `funds`. Without a running node, the file decides.
pub fn check_funds(config: &Config) -> Option<Finding> {
    if config.acknowledge.policy != AcknowledgementPolicy::Local {
        return None;
    }
    let client = AdminClient::connect_within(&config.admin.socket_path(&config.data.directory), TIMEOUT);
    let has_funds = match client.and_then(|mut node| node.ask::<Vec<FeatureView>>(Command::ShowFeatures, None)) {
        Ok(features) => features.iter().any(|it| it.name == "funds" && it.value == "on"),
        Err(_) => config.seed_features().iter().any(|it| it.feature_name() == "funds"),
    };
    if !has_funds {
        return None;
    }
    let what = "under the policy local, a power loss can undo deposits, trades and withdrawals that were paid out";
    Some(Finding::warn("funds", what, "set acknowledge.policy = \"durable\""))
}

fn finding(off: &[&str], remedy: &str) -> Finding {
    if off.is_empty() {
        Finding::pass(NAME, "all are on")
    } else {
        Finding::warn(NAME, format!("known faults remain while these features are off: {}", off.join(", ")), remedy)
    }
}
