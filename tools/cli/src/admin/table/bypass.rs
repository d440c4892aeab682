//! The state of kernel bypass as text.

use lockstep_admin_api::protocol::{BypassLink, BypassStatus};
use lockstep_runtime::notation::Table;

pub fn status(view: &BypassStatus) -> String {
    let mode = match (&view.native_refused, view.native) {
        (Some(error), _) => format!("generic XDP, because the driver refuses native XDP: {error}"),
        (None, true) => "native XDP".to_owned(),
        (None, false) => "generic XDP".to_owned(),
    };
    let copies = if view.zero_copy { "zero copy" } else { "copy mode" };
    let mut table = Table::new(["session", "user", "data path", "last fallback reason"]).align_numbers();
    table.extend(view.sessions.iter().map(|it| {
        vec![it.session.to_string(), it.user.clone(), data_path(it.bypass), it.reason.clone().unwrap_or_default()]
    }));
    let mut links = Table::new(["link to node", "NIC", "data path", "last fallback reason"]).align_numbers();
    let row = |it: &BypassLink| {
        vec![it.node.to_string(), it.interface.clone(), data_path(it.bypass), it.reason.clone().unwrap_or_default()]
    };
    links.extend(view.links.iter().map(row));
    let links = if view.links.is_empty() { String::new() } else { format!("{links}\n") };
    let failures = view
        .last_fallback_error
        .as_ref()
        .map(|error| format!("failed fallbacks: {}; the last: {error}\n", view.fallbacks_failed));
    format!(
        "{} ({mode}, {copies}): {} connections have kernel bypass\n\
         since the start: {} takeovers, {} fallbacks; packets: {} received, {} sent, {} passed to the kernel, {} lost\n{}\n{links}{}",
        view.interface,
        view.bypassed,
        view.takeovers,
        view.fallbacks,
        view.packets_received,
        view.packets_sent,
        view.packets_passed,
        view.packets_lost,
        failures.unwrap_or_default(),
        table
    )
}

fn data_path(is_bypassed: bool) -> String {
    if is_bypassed { "bypass" } else { "kernel" }.to_owned()
}
