//! `lockstep demo --upgrade`: an operator replaces every binary and changes the matching rules, while clients trade
//! through a gateway on the same connections.
//!
//! This file is the story. [`operator`] runs its commands under load.

mod operator;

use super::cluster::{ClusterDemo, NODES};
use super::output::{log_line, print_line};
use super::{BUILD_NOTE, DemoArguments, DemoError, SESSIONS, TIMEOUT};
use lockstep_venue_runner::flow::{FlowError, OrderCounts};
use lockstep_venue_runner::process::VenueError;
use operator::{Host, NewBinary, Operator, RATE_PER_S, RETRY_INTERVAL};
use std::path::Path;

/// On a busy host an upgrade can be refused, because a node is slow to respond or has just been elected.
const RETRIES_MAX: u32 = 20;

/// A line for the screen, an explanation for the log, and the commands.
type Step = (&'static str, &'static str, fn(&mut Operator) -> Result<(), DemoError>);

const STEPS: &[Step] = &[
    (
        "Rehearse a limit on order size, by replaying the recorded orders with it.",
        "What if orders were limited to 50 million SHIB? The recorded orders are replayed with and without that limit,\n\
         and the results are compared. The venue is not affected.",
        rehearse,
    ),
    (
        "Replace each node's binary, after checking that it computes the same trades.",
        "The new binary first runs as a shadow: it replays the node's log, and must compute the same results as the running\n\
         binary. Only then does the node restart, while the other two continue. The first one takes the leadership on\n\
         probation: if it crashed or hung, it would be rolled back. Once it has passed, it stays the leader.",
        upgrade_nodes,
    ),
    (
        "Replace the gateway's binary, and hand its open connections over.",
        "The old process passes its open connections to the new one.",
        upgrade_gateway,
    ),
    (
        "Activate the limit. It takes effect at the same order on every node.",
        "A new binary matches exactly as the old one did. A change is a record in the log, so it takes effect at the same\n\
         order on every node.",
        activate,
    ),
    (
        "Set a price limit far too low. The venue sees the rejects, and undoes that.",
        "The operator now limits prices to 1,000, which is far below that of a bitcoin. But the change has a guard: after more\n\
         than 50 rejects in 10 s, every node removes the limit on its own.",
        activate_mistake,
    ),
    (
        "Deploy two rules. A rule is a small program that accepts or rejects orders.",
        "A rule is a small typed program that accepts or rejects each order. Its source goes through the log, so it needs no\n\
         new binary. The rule `size` limits the quantity, and sums the accepted quantities of each instrument. The rule\n\
         `credit` counts the orders of each firm, and the operator raises the limit of one firm.",
        deploy_rules,
    ),
    (
        "Try to deploy a rule with a type error. It is refused.",
        "It is checked before it can see an order, and both rules continue.",
        refuse_rule,
    ),
    (
        "Upgrade one rule, which migrates its state. The other keeps its own.",
        "The new rule doubles the limit for liquid instruments. It keeps their sums, and a migration calculates its new field.\n\
         The rule `credit` still has its counts, and the limit that the operator has set.",
        upgrade_rule,
    ),
];

const LIMIT: &str = "quantity_max=50000000 --symbol SHIBUSDT";

const FIRST_RULE: &str = "\
rule size
state volume: number = 0
reject fat_finger if quantity > 20_000_000
next volume = volume + quantity
";

const SECOND_RULE: &str = "\
rule credit
state orders: number = 0 per firm
state limit: number = 10_000_000 per firm
reject restricted if orders >= limit
next orders = orders + 1
";

/// A limit that only an operator's command can have produced.
const RAISED_LIMIT: &str = "25000000";

const ILL_TYPED_RULE: &str = "rule size\nreject fat_finger if quantity + is_buy > 100\n";

const UPGRADED_RULE: &str = "\
rule size
upgrades 1
state volume: number = 0
state is_liquid: bool = false
let limit = if is_liquid then 40_000_000 else 20_000_000
reject fat_finger if quantity > limit
next volume = volume + quantity
next is_liquid = volume > 1_000_000
migrate is_liquid = old.volume > 1_000_000
";

pub fn run(binary: &Path, path: &Path, arguments: &DemoArguments) -> Result<(), DemoError> {
    let new = NewBinary::install(binary)?;
    let old = arguments.old_binary.as_ref().map(std::path::absolute).transpose().map_err(VenueError::from)?;
    let old = old.as_deref();
    print_line(&format!(
        "This demo changes the binaries and the logic of three nodes and their gateway,\n\
         while {SESSIONS} clients send about {RATE_PER_S} requests per second."
    ));
    print_line(&old.map_or_else(
        || "Without --old-binary, the new binary is a copy of the running one.\n".to_owned(),
        |old| format!("They begin with the binary {}.\n", old.display()),
    ));
    let mut operator = Operator::new(ClusterDemo::start(old.unwrap_or(binary), path, arguments)?, new);
    let interval = arguments.duration / (STEPS.len() as u32 + 1);
    operator.trade(interval)?;
    operator.trade_until("the first orders", |operator| operator.responses.len() >= 500)?;
    operator.end_step();
    for (number, (title, explanation, commands)) in (1..).zip(STEPS) {
        print_line(&format!("{number}. {title}"));
        log_line(explanation);
        commands(&mut operator)?;
        operator.trade(interval)?;
        operator.end_step();
    }
    conclude(&mut operator)
}

fn rehearse(operator: &mut Operator) -> Result<(), DemoError> {
    operator.run_on_leader(&format!("feature rehearse {LIMIT}"))
}

fn upgrade_nodes(operator: &mut Operator) -> Result<(), DemoError> {
    let mut remaining = Vec::from_iter(0..NODES);
    let mut retries = 0..RETRIES_MAX;
    while !remaining.is_empty() {
        let leader = operator.demo.find_leader()?;
        remaining.sort_by_key(|at| *at == leader);
        match operator.run(Host::Node(remaining[0]), "upgrade --duration 1s --probation 200ms --leader-probation 1s") {
            Ok(()) => remaining = remaining.split_off(1),
            Err(DemoError::Command { output, .. }) if !blames_binary(&output) && retries.next().is_some() => {
                operator.trade(RETRY_INTERVAL)?;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Whether the shadow has failed, or the restart was rolled back.
fn blames_binary(output: &str) -> bool {
    ["has not passed", "failed to start"].iter().any(|it| output.contains(it))
}

fn upgrade_gateway(operator: &mut Operator) -> Result<(), DemoError> {
    operator.run(Host::Gateway, "gateway upgrade")
}

fn activate(operator: &mut Operator) -> Result<(), DemoError> {
    operator.run_on_leader(&format!("feature activate {LIMIT}"))?;
    operator.await_reject()
}

fn activate_mistake(operator: &mut Operator) -> Result<(), DemoError> {
    match operator.run_on_leader("feature activate price_max=1000 --guard rejects=50/10s") {
        // The guard can trip before the command has returned, which then fails.
        Err(DemoError::Command { output, .. }) if output.contains("reverted") => {}
        result => result?,
    }
    operator.await_output("feature history", "reverted by its guard")
}

fn deploy_rules(operator: &mut Operator) -> Result<(), DemoError> {
    operator.run_on_leader("feature activate rules=on")?;
    operator.run_on_leader("feature activate named_rules=on")?;
    deploy(operator, "size.rule", FIRST_RULE)?;
    deploy(operator, "credit.rule", SECOND_RULE)?;
    operator.run_on_leader(&format!("rule set credit 2 limit={RAISED_LIMIT} --firm 1"))?;
    let wanted = operator.responses.len() + 500;
    operator.trade_until("orders under the rules", |operator| operator.responses.len() >= wanted)?;
    operator.run_on_leader("rule show")
}

fn refuse_rule(operator: &mut Operator) -> Result<(), DemoError> {
    match deploy(operator, "mistake.rule", ILL_TYPED_RULE) {
        Ok(()) => Err(DemoError::IllTypedRule),
        Err(DemoError::Command { output, .. }) if output.contains("is not a valid rule") => Ok(()),
        Err(error) => Err(error),
    }
}

fn upgrade_rule(operator: &mut Operator) -> Result<(), DemoError> {
    deploy(operator, "liquid.rule", UPGRADED_RULE)?;
    operator.run_on_leader("rule show size")?;
    operator.await_output("rule show credit", RAISED_LIMIT)
}

fn deploy(operator: &mut Operator, name: &str, source: &str) -> Result<(), DemoError> {
    operator.write_file(name, source)?;
    operator.run_on_leader(&format!("rule deploy {name}"))
}

/// Audits the cluster, and prints what the clients have counted.
fn conclude(operator: &mut Operator) -> Result<(), DemoError> {
    let drained = match operator.demo.flow.drain(TIMEOUT) {
        Err(FlowError::Interrupted) => return Err(DemoError::Interrupted),
        drained => drained.map_err(DemoError::of_clients),
    };
    // The audit reconnects the clients, so the counts are taken before it.
    let disconnects = operator.disconnects();
    let orders = operator.demo.flow.order_counts();
    let pause = operator.pause();
    check_counts(disconnects, orders).and(drained)?;
    operator.demo.verify()?;
    print_line(&format!("\nResult: passed. None of {} orders was lost or duplicated.", orders.sent));
    let pause_ms = pause.as_micros().div_ceil(1000);
    print_line(&format!("No client was disconnected or waited more than {pause_ms} ms{BUILD_NOTE}."));
    Ok(())
}

fn check_counts(disconnects: u64, orders: OrderCounts) -> Result<(), DemoError> {
    match (disconnects, orders.unanswered, orders.duplicated) {
        (0, 0, 0) => Ok(()),
        (0, lost, duplicated) => Err(DemoError::Orders { lost, duplicated }),
        _ => Err(DemoError::Disconnected(disconnects)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_count_above_zero_fails_the_demo() {
        let passes = |disconnects, unanswered, duplicated| {
            check_counts(disconnects, OrderCounts { sent: 9, unanswered, duplicated }).is_ok()
        };
        assert_eq!([passes(0, 0, 0), passes(1, 0, 0), passes(0, 1, 0), passes(0, 0, 1)], [true, false, false, false]);
    }
}
