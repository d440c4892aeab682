//! Deploys an order rule, and enters orders that it checks.

use super::client::Client;
use super::harness::Cluster;
use lockstep_admin_api::protocol::{Command, DefineRule};
use serde_json::{Value, json};

pub const ENABLE: &str = r#"{"activate_feature":{"name":"rules","value":"on"}}"#;

pub fn define(source: &str) -> Command {
    Command::DefineRule(DefineRule { source: source.to_owned() })
}

#[track_caller]
pub fn apply(cluster: &mut Cluster, at: usize, command: &str) -> Value {
    let result = cluster.admin(at, command);
    assert_eq!(result["records"][0]["outcome"], "applied", "{command}: {result}");
    result
}

#[track_caller]
pub fn deploy(cluster: &mut Cluster, at: usize, source: &str) {
    let number = &apply(cluster, at, &json!(define(source)).to_string())["rule"];
    apply(cluster, at, &format!(r#"{{"activate_feature":{{"name":"order_rule","value":"{number}"}}}}"#));
}

/// Enters an order. Returns the type of the response.
pub fn order(cluster: &mut Cluster, client: &mut Client, quantity: u32) -> char {
    let responses = |client: &mut Client| Vec::from_iter(client.poll().into_iter().filter(|kind| b"AJ".contains(kind)));
    let count = responses(client).len();
    client.quantity = quantity;
    client.order(count as u32 + 1, b'B');
    cluster.run("a response", |_| responses(client).len() > count);
    responses(client)[count].into()
}
