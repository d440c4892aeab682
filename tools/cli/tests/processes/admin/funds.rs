//! Deposits, withdrawals, balances and the exported ledger, on clusters of real processes.

use crate::cluster::Cluster;
use crate::support::admin::{admin, good, json};
use crate::support::cluster::{
    CLUSTER, NODES, add_standby, await_follower, await_leader, kill_leader, leader, loss, promote, start_cluster,
};
use crate::support::fixture::plan;
use crate::support::guides::{Page, free_port, run_as_written};
use crate::support::monitor::Monitor;
use crate::support::process::{binary, shell, succeed};
use crate::support::snapshots::take_on_all;
use crate::support::wait::{TIMEOUT, wait_for, wait_until};
use crate::venue::{VenueDir, VenueOptions};
use lockstep_admin_api::protocol::{AccountView, CommandResult};
use lockstep_config::{HashCost, hash_password};
use lockstep_record::Amount;
use lockstep_runtime::notation::Decimal;
use lockstep_venue_runner::child::WithDeadline;
use lockstep_wire::soup::Password;
use serde_json::Value;
use std::collections::{BTreeMap, HashMap};

/// By firm and asset, in the units of [`Amount`]. None is 0.
type Balances = BTreeMap<(String, String), i128>;

fn units(amount: &str) -> i128 {
    amount.parse::<Decimal>().and_then(|it| it.to_units(-(Amount::DECIMALS as i8))).expect("an amount")
}

fn shown_balances(directory: &VenueDir) -> Balances {
    let accounts: Vec<AccountView> = serde_json::from_value(json(directory, &["show", "balances"])).expect("accounts");
    let all = accounts.iter().flat_map(|account| account.balances.iter().map(move |it| (account, it)));
    all.map(|(account, it)| ((account.firm_code.clone(), it.asset.clone()), units(&it.total.to_string()))).collect()
}

/// Exports the journal of a stopped node into `out`. Returns the command's report.
fn export(directory: &VenueDir, out: &str, options: &str) -> Value {
    let script = format!("lockstep journal export data --format csv --json --out {out} {options}");
    serde_json::from_str(&succeed(&mut shell(&script, &directory.path))).expect("JSON")
}

fn table(directory: &VenueDir, path: &str) -> Vec<HashMap<String, String>> {
    let mut reader = csv::Reader::from_path(directory.path.join(path)).expect("a table");
    reader.deserialize().map(|row| row.expect("a row")).collect()
}

/// Adds up the changes, and checks the balance in each row.
fn summed(ledger: &[HashMap<String, String>]) -> Balances {
    let mut balances = Balances::new();
    for row in ledger {
        let balance = balances.entry((row["firm"].clone(), row["asset"].clone())).or_default();
        *balance += units(&row["change"]);
        assert_eq!(*balance, units(&row["balance"]), "{row:?}");
    }
    balances.retain(|_, balance| *balance != 0);
    balances
}

/// Repeats a transfer until it succeeds, as an operator would during an election.
fn transfer(directory: &VenueDir, line: &str) -> CommandResult {
    let arguments: Vec<_> = line.split(' ').chain(["--json"]).collect();
    wait_for(line, || {
        let output = admin(directory, &arguments);
        output.status.success().then(|| serde_json::from_slice(&output.stdout).expect("a result"))
    })
}

/// The firms DEMO and BETA, and a funded instrument.
fn funded_plan() -> VenueOptions {
    let hash = hash_password(&Password::new("secret").expect("a password"), HashCost::CHEAP).expect("a hash");
    let session = |user, firm| {
        format!(
            "[[session]]\nuser = '{user}'\nfirm = '{firm}'\npassword_argon2id = '{hash}'\ncancel_on_disconnect = false\n"
        )
    };
    let instrument = "[[instrument]]\nsymbol = 'BTC-USD'\nbase_currency = 'BTC'\nquote_currency = 'USD'\n\
        price_decimals = 2\nquantity_decimals = 5\nfunded = true\nmaker_fee = '0.0075%'\ntaker_fee = '0.2%'";
    let buyer = session("BUYER", "DEMO");
    let seller = session("SELLER", "BETA");
    let more = format!("{}\n[[firm]]\ncode = 'BETA'\n{buyer}{seller}{instrument}", plan().more);
    VenueOptions { more, sessions: 0, symbols: Vec::new(), ..plan() }
}

/// One trade of 0.33333 BTC. The rest of the buy order stays open, so the next trade has the other aggressor.
fn trade(cluster: &Cluster) {
    let addresses: Vec<_> = cluster.addresses().iter().map(ToString::to_string).collect();
    let order = format!("LOCKSTEP_PASSWORD=secret lockstep order --address {}", addresses.join(","));
    let script =
        format!("{order} --user SELLER sell 0.33333 BTC-USD 100.01\n{order} --user BUYER buy 1 BTC-USD 100.01");
    succeed(&mut shell(&script, &cluster.nodes[0].directory.path));
}

#[test]
fn transfers_pay_once_across_failovers_and_the_ledger_reproduces_the_balances() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = start_cluster(temporary.path(), &funded_plan());
    let mut done = vec!["deposit DEMO 1000.25 USD --id 1", "deposit BETA 2 BTC --id 1"];
    for line in &done {
        transfer(&leader(&cluster).directory, line);
    }
    trade(&cluster);
    take_on_all(&cluster);

    let mut from_time = 0;
    for line in ["withdraw BETA 10.000000000000000001 USD --id 2", "withdraw fee-account 0.001 USD --id 1"] {
        let leader = await_leader(&cluster);
        let follower = cluster.nodes[(leader + 1) % NODES].directory.clone();
        from_time = json(&cluster.nodes[leader].directory, &["status"])["timestamp"].as_u64().expect("a time") + 1;
        // This attempt races with the kill, so it may or may not take effect.
        let mut racing = shell(&format!("lockstep admin {line}"), &follower.path).start().expect("the binary runs");
        cluster.kill(leader).expect("an exit");
        racing.finish().expect("an exit");
        transfer(&follower, line);
        done.push(line);
        for line in &done {
            assert!(transfer(&follower, line).repeated, "{line}");
        }
        trade(&cluster);
        cluster.start(leader).expect("the node listens");
        cluster.await_converged(TIMEOUT).expect("equal states");
    }

    let leader = await_leader(&cluster);
    let directory = cluster.nodes[leader].directory.clone();
    let shown = shown_balances(&directory);
    let supply = |asset| shown.iter().filter(|((_, it), _)| it == asset).map(|(_, total)| total).sum::<i128>();
    assert_eq!([supply("USD"), supply("BTC")], [units("990.248999999999999999"), units("2")]);
    let buyer = json(&directory, &["show", "balances", "demo"]);
    // 3 less 3 times 0.33333, at 100.01.
    assert_eq!(buyer[0]["balances"][1]["held"], "200.0210001");
    let monitor = Monitor::beside(&directory);
    monitor.await_state("the balances", |state| state["balances"]["data"]["accounts"][1] == buyer[0]);
    monitor.stop();

    cluster.stop(leader).expect("an exit");
    export(&directory, "all", "");
    let ledger = table(&directory, "all/ledger.csv");
    assert_eq!(summed(&ledger), shown);
    assert_eq!(ledger.iter().filter(|row| !row["transfer_id"].is_empty()).count(), done.len());
    let executions = table(&directory, "all/executions.csv");
    let fees = executions.iter().filter(|row| row["fee_asset"] == "BTC").map(|row| units(&row["fee"]));
    assert_eq!(fees.sum::<i128>(), shown[&("fee-account".to_owned(), "BTC".to_owned())]);

    let report = export(&directory, "late", &format!("--from-time {from_time}"));
    assert!(report["first_sequence"].as_u64() > Some(1), "the export did not start from the snapshot: {report}");
    let late = table(&directory, "late/ledger.csv");
    assert!(late[0]["kind"] == "opening" && late.iter().all(|row| row["kind"] != "deposit"), "{late:?}");
    assert_eq!(summed(&late), shown);
}

/// Runs a command that must be refused with the exit code 1. Returns all that it printed.
#[track_caller]
fn refused(directory: &VenueDir, line: &str) -> String {
    let output = admin(directory, &line.split(' ').collect::<Vec<_>>());
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// Regression: with a million dollars pending, `feature operators` printed "none", and nothing could end the request.
#[test]
fn a_pending_transfer_is_listed_and_stays_canceled_after_a_failover() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = start_cluster(temporary.path(), &funded_plan());
    let follower = cluster.nodes[await_follower(&cluster)].directory.clone();
    let run = |node: &VenueDir, script: &str| succeed(&mut shell(script, &node.path));
    transfer(&follower, "deposit DEMO 5 USD --id 1");
    assert!(refused(&follower, "cancel-transfer DEMO --id 1").contains("feature activate corrections_0_4=on"));
    wait_until("all capabilities", || {
        run(&follower, "lockstep feature nodes --json").matches("binary_hash").count() == NODES
    });
    run(&follower, "lockstep feature activate corrections_0_3=on; lockstep feature activate corrections_0_4=on");
    run(&follower, "lockstep feature operators 2");
    let requests =
        ["deposit DEMO 1000000 USD --id 2", "withdraw DEMO 0.5 USD --id 3", "transfer DEMO fee-account 1 USD --id 4"];
    for request in requests {
        assert!(run(&follower, &format!("lockstep admin {request} || true")).starts_with("pending: "));
    }
    let await_list = |node: &VenueDir, wanted: &[&str]| {
        wait_until("the pending transfers", || {
            let printed = run(node, "lockstep feature operators");
            printed.lines().filter_map(|line| line.strip_prefix("awaiting confirmation  ")).eq(wanted.iter().copied())
        });
    };
    await_list(&follower, &requests);
    assert!(
        run(&follower, "lockstep admin cancel-transfer DEMO --id 2")
            .starts_with("transfer 2 of firm DEMO is cancelled")
    );

    let killed = kill_leader(&mut cluster);
    let follower = cluster.nodes[(killed + 1) % NODES].directory.clone();
    assert!(transfer(&follower, "cancel-transfer DEMO --id 2").repeated);
    await_list(&follower, &requests[1..]);
    for (line, expected) in [
        ("deposit DEMO 1000000 USD --id 2 --json", r#""transfer":"canceled""#),
        ("cancel-transfer DEMO --id 1", "too late"),
        ("cancel-transfer DEMO --id 1 --json", r#""transfer":"applied""#),
        ("cancel-transfer BETA --id 3", "no transfer with this firm and id"),
    ] {
        let printed = refused(&follower, line);
        assert!(printed.contains(expected), "{printed}");
    }
    assert_eq!(shown_balances(&follower), [(("DEMO".to_owned(), "USD".to_owned()), units("5"))].into());
}

/// The site has one voter, so no election can interrupt a command.
#[test]
fn every_command_of_the_guide_works_as_written() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = Cluster::create(binary(), temporary.path(), 1, &plan(), CLUSTER).expect("a node");
    cluster.start(0).expect("the node listens");
    let primary = leader(&cluster).directory.clone();
    let at = add_standby(&mut cluster, 2);
    let standby = cluster.nodes[at].directory.clone();
    good(&primary, &["define", "firm", "--code", "ALFA"]);
    assert!(refused(&primary, "deposit ALFA 1 USD --id 1").contains("`lockstep feature activate funds=on`"));

    let mut page = Page::open("Turn funding on");
    let has_reported = |nodes: &str| nodes.matches("binary_hash").count() == 2;
    wait_until("the standby's capabilities", || {
        has_reported(&succeed(&mut shell("lockstep feature nodes --json", &primary.path)))
    });
    // The guide assumes the corrections, which this venue's file does not seed.
    for correction in ["corrections_0_3", "corrections_0_4"] {
        succeed(&mut shell(&format!("lockstep feature activate {correction}=on"), &primary.path));
    }
    succeed(&mut page.next("any node", &primary));
    page.close();

    let mut page = Page::open("Deposit");
    let printed = succeed(&mut page.next("any node", &primary));
    assert!(printed.starts_with("deposit 1: 25000.50 USD is credited to firm ALFA (sequence "), "{printed}");
    assert!(printed.ends_with("\nthe balance is 25000.5 USD, of which 25000.5 is available\n"), "{printed}");
    let printed = succeed(&mut page.next("any node", &primary));
    assert!(printed.contains("was already credited to firm ALFA; nothing was changed"), "{printed}");
    page.close();
    for (line, values) in [
        ("deposit ALFA 1 UDS --id 8", "(asset UDS; the venue has BTC, USD)"),
        ("withdraw ALFA 1 USD --id 1", "(it has deposit 1 of 25000.5 USD to the account)"),
        ("withdraw ALFA 0.001 USD --id 7", "(amount 0.001 USD; the limit is 2)"),
        ("withdraw ALFA 25001 USD --id 9", "(amount 25001 USD; now 25000.5 available, 0 held). This is final"),
        ("withdraw ALFA 25001 USD --id 9 --json", r#""transfer":"insufficient_funds""#),
        ("deposit ALFA 99999999999999999999 USD --id 10", "deposit at most 99999999999999974999.499999999999999999)"),
        ("show balances 9", "no firm 9"),
    ] {
        let printed = refused(&primary, line);
        assert!(printed.contains(values), "{printed}");
    }

    let mut page = Page::open("Withdraw");
    succeed(&mut page.next("any node", &primary));
    let is_safe = page.next_text("any node");
    let approves = |node: &VenueDir, terms: &str| {
        let line = is_safe.replace("5000 USD --id 2", terms);
        shell(&line, &node.path).output_in_time().expect("bash").status.success()
    };
    wait_until("the withdrawal on the standby", || approves(&standby, "5000 USD --id 2"));
    page.close();
    // Regression: a retry presented the current balance as the cause of the stored refusal.
    let printed = refused(&primary, "withdraw ALFA 25001 USD --id 9");
    assert!(printed.contains("now 20000.5 available") && printed.contains("even if the cause has gone"), "{printed}");
    // Regression: the check compared only the id.
    for terms in ["500 USD --id 2", "5000 BTC --id 2", "25000.50 USD --id 1", "25001 USD --id 9"] {
        assert!(!approves(&standby, terms), "{terms}");
    }
    wait_until("the standby's report", || approves(&primary, "5000 USD --id 2"));
    let has_transfer = |id: &str| admin(&standby, &["show", "balances", "ALFA", "--transfer", id]).status.success();

    let mut page = Page::open("Correct a trade");
    let printed = succeed(&mut page.next("any node", &primary));
    assert!(printed.contains("0.25 USD is moved from firm ALFA to the fee account"), "{printed}");
    good(&primary, &["transfer", "fee-account", "ALFA", "0.25", "USD", "--id", "1"]);
    page.close();

    let mut page = Page::open("Check the balances");
    let printed = succeed(&mut page.next("any node", &primary));
    assert!(printed.contains("\nALFA         USD    20000.5     0    20000.5             10\n"), "{printed}");
    page.close();

    wait_until("the corrections on the standby", || shown_balances(&standby) == shown_balances(&primary));
    // The site is lost with a deposit that the standby has not received.
    cluster.stop(at).expect("an exit");
    good(&primary, &["deposit", "ALFA", "100", "USD", "--id", "4"]);
    // Regression: the check succeeded on the leader for a transfer that no standby had.
    assert!(refused(&primary, "show balances ALFA --transfer 4").contains("is not connected, or lags"));
    assert!(!approves(&primary, "5000 USD --id 2"));
    cluster.stop(0).expect("an exit");
    cluster.start(at).expect("the node listens");
    promote(&cluster, at);
    // Regression: the guide compared sequences, which the promoted node uses again.
    assert!(has_transfer("2") && !has_transfer("4"));
    let lost = succeed(loss(&primary.data()).arg("--new").arg(standby.data()));
    assert!(lost.contains(" deposit ALFA 100 USD --id 4, by ") && !lost.contains("withdraw ALFA"), "{lost}");
    let mut page = Page::open("After a forced promotion");
    let printed = succeed(&mut page.next("the promoted node", &standby));
    page.close();
    for expected in ["withdrawal 2: 5000 USD was already debited", "deposit 4: 100 USD is credited"] {
        assert!(printed.contains(expected), "{printed}");
    }
    assert_eq!(shown_balances(&standby), [(("ALFA".to_owned(), "USD".to_owned()), units("20100.5"))].into());
}

#[test]
fn funds_under_the_policy_local_get_warnings_and_no_payout() {
    const SCRIPT: &str = r#"
lockstep init --preset continuous
sed -i 's/^policy = .*/policy = "local"/' venue.toml
lockstep doctor || true
lockstep format
lockstep serve > serve.log 2>&1 &
until lockstep admin show instruments | grep -q BTC-USD; do sleep 0.2; done
lockstep admin deposit ALFA 5 USD --id 1
lockstep admin withdraw ALFA 5 USD --id 2
lockstep admin show withdrawal ALFA 5 USD --id 2 2>&1 || echo "not approved"
kill %1 && wait %1
grep -c 'has funded instruments' serve.log
"#;
    let directory = tempfile::tempdir().expect("temporary directory");
    let printed = run_as_written(&[SCRIPT], directory.path(), &free_port());
    for expected in [
        "under the policy local, a power loss can undo deposits",
        "\nwarning: the venue has funded instruments",
        "may be only in memory",
        "not approved\n",
        // At the start, and with each transfer.
        "\n3\n",
    ] {
        assert!(printed.contains(expected), "no {expected:?} in\n{printed}");
    }
}
