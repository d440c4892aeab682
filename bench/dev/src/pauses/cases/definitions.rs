//! Definitions, limits, transfers, capacities and the records of a cluster.

use super::queries::scrub;
use crate::pauses::case::{Case, case};
use crate::pauses::definition::{calendar, define_instruments, deposit, firm_defaults, pairs, participants};
use crate::pauses::order::{BROKER, DEEP, MAKER};
use crate::pauses::venue::{OPERATOR, Venue};
use anyhow::{Context, Result, ensure};
use lockstep_config::proposals::{capacity_records, staged};
use lockstep_core::{Capacity, TRANSFERS_KEPT_MAX, supported_features};
use lockstep_record::FirmId;
use lockstep_record::command::{ClusterCommand, ReportMember, SetFirmDefaults, SetMembers, SkipRecord};
use serde_json::json;

pub const CASES: &[Case] = &[
    case("rename a firm", &["define_firm", "DefineFirm"], |venue| {
        venue.measure_commands(&[
            r#"{"define_firm": {"id": 1, "code": "NEW", "rename": true}}"#,
            r#"{"define_firm": {"id": 1, "code": "0001", "rename": true}}"#,
        ])
    }),
    case("add and change sessions", &["define_session", "DefineSession"], |venue| {
        venue.measure_commands(&[
            r#"{"define_session": {"user": "NEW", "firm": 1}}"#,
            r#"{"define_session": {"user": "COPY", "firm": 1, "drop_copy": "venue"}}"#,
            r#"{"define_session": {"id": 1, "self_trade_group": 7}}"#,
            r#"{"define_session": {"id": 1, "self_trade_group": 0}}"#,
        ])
    })
    .listing_drop_copy(),
    case("list a pair with two new assets", &["define_instrument", "DefineInstrument"], |venue| {
        let pair = json!({"symbol": "NEW", "base_currency": "NEW", "quote_currency": "EUR", "funded": true});
        venue.measure(|venue| venue.admin(json!({"define_instrument": pair})))
    }),
    case("change the deep book's fees", &[], |venue| redefine(venue, "maker_fee", "0.05%")),
    case("lower the deep book's price_max", &[], |venue| redefine(venue, "price_max", "200000")),
    case("change the deep book's tick size", &[], |venue| redefine(venue, "tick_size", "0.01")).atomic("order"),
    case("change the deep book to pro-rata", &[], |venue| redefine(venue, "allocation", "pro-rata")).atomic("order"),
    case("stage all firms and sessions", &[], |venue| {
        let (records, commit) = stage(venue, &all_but_broker(venue))?;
        venue.measure(|venue| venue.submit(&records))?;
        venue.submit(&[commit])
    }),
    case("commit all firms and sessions", &["commit_definition"], |venue| commit(venue, &all_but_broker(venue)))
        .atomic("record"),
    case("commit all instruments", &[], |venue| commit(venue, &pairs(venue, 1..=venue.size.instruments)?))
        .atomic("record"),
    case("apply a file with one new session", &["ApplyDefinition", "commit_definition"], |venue| {
        venue.measure(|venue| apply(venue, "[[session]]\nuser = 'FILE'\nfirm = '0001'"))
    }),
    case("change the firm defaults", &["set_firm_defaults"], |venue| {
        venue.measure(|venue| {
            venue.submit_one(&SetFirmDefaults { open_orders_max: 0, self_trade_mode: 0, _reserved: [0; 3] })?;
            venue.submit_one(&firm_defaults(venue.size))
        })
    }),
    case("set the limit currency, and add a rate", &[], |venue| {
        venue.measure_items(venue.size.orders, |venue| apply(venue, RATES))
    })
    .atomic("order"),
    case("change a rate", &["set_rates", "SetRate"], |venue| {
        apply(venue, RATES)?;
        venue.measure_commands(&[r#"{"set_rate": {"currency": "USD", "rate": "0.8"}}"#])
    }),
    case("add a rate that no order uses", &[], |venue| {
        apply(venue, RATES)?;
        venue.measure_items(venue.size.orders, |venue| venue.admin(r#"{"set_rate": {"currency": "CHF", "rate": "1"}}"#))
    }),
    case("set limits and a throttle", &["set_limits", "SetLimits", "set_throttle", "SetThrottle"], |venue| {
        apply(venue, RATES)?;
        venue.measure_commands(&[
            r#"{"set_limits": {"firm": 1, "open_notional_max": "1000000000", "long_max": "100000"}}"#,
            r#"{"set_limits": {"session": 1, "open_orders_max": 1000000}}"#,
            r#"{"set_throttle": {"session": 1, "messages_max": 100000000, "window_ns": 1000000000}}"#,
        ])
    }),
    case("set a position", &["set_position", "SetPosition"], |venue| {
        venue.measure_commands(&[r#"{"set_position": {"firm": 1, "symbol": "I1", "position": "1"}}"#])
    }),
    case("set a protocol level", &["set_protocol_level", "SetProtocolLevel"], |venue| {
        venue.measure_commands(&[r#"{"set_protocol_level": {"session": 1, "level": 1}}"#])
    }),
    case("set the calendar and the grace period", &["set_calendar", "set_grace", "SetGrace"], |venue| {
        venue.measure(|venue| {
            venue.submit(&[calendar()])?;
            venue.admin(json!({"set_grace": {"grace_ns": venue.machine().grace_period()}}))
        })
    }),
    case("set a precision", &["set_precision", "SetPrecision"], |venue| {
        venue.measure_commands(&[r#"{"set_precision": {"asset": "USD", "decimals": 2}}"#])
    }),
    case("manual transfers, with a full history", &["transfer", "Deposit", "Withdraw", "TransferBetween"], |venue| {
        fill_transfer_history(venue)?;
        venue.measure(|venue| {
            for command in ["deposit", "withdraw"] {
                let id = venue.next_number().to_string();
                venue.admin(json!({command: {"firm": 1, "amount": "1", "asset": "USD", "id": id}}))?;
            }
            let id = venue.next_number().to_string();
            venue.admin(json!({"transfer_between": {"from": 1, "to": 2, "amount": "1", "asset": "USD", "id": id}}))
        })
    }),
    case("check a booking against every firm's balance", &["BookDifference"], |venue| {
        venue.measure(|venue| {
            let id = venue.next_number().to_string();
            let booking = json!({"book_difference": {"firm": 1, "amount": "-1", "asset": "USD", "id": id}});
            let why = venue.admin(booking).err().map(|why| why.to_string()).unwrap_or_default();
            ensure!(why.contains("nothing to book"), "the booking was not refused for its amount: {why}");
            Ok(())
        })
    }),
    case("a wallet's deposits of a new asset to every firm", &["Transfers"], |venue| venue.measure(deposit_to_all)),
    case("scrub the state", &[], |venue| {
        fill_transfer_history(venue)?;
        venue.measure(scrub)
    }),
    case(
        "membership, audit and skip records",
        &["set_members", "report_member", "ShowFeatureNodes", "cluster_command", "skip_record"],
        |venue| {
            venue.measure(log_cluster_records)?;
            // The skip has voided every gateway's token.
            (1..=venue.size.sessions).try_for_each(|session| venue.log_in(session))
        },
    ),
    case("set the same capacities again", &["set_bounds", "set_risk_bounds"], |venue| {
        let records = capacity_records(&venue.machine().bounds(), &venue.machine().risk_bounds());
        venue.measure(|venue| venue.submit(&records))
    }),
    case("double assets_max", &[], |venue| raise(venue, "assets_max", venue.machine().risk_bounds().assets_max))
        .atomic("added slot"),
];

/// These cases are the last in their venue, because a capacity cannot be lowered again.
pub const CAPACITY_CASES: &[Case] = &[
    case("double open_orders_max", &["SetCapacity"], |venue| {
        raise(venue, "open_orders_max", venue.machine().bounds().open_orders_max)
    })
    .atomic("added slot"),
    case("double price_levels_max", &[], |venue| {
        raise(venue, "price_levels_max", venue.machine().bounds().price_levels_max)
    })
    .atomic("added slot"),
    case("double sessions_max", &[], |venue| raise(venue, "sessions_max", venue.machine().bounds().sessions_max))
        .atomic("added slot"),
    case("double instruments_max", &[], |venue| {
        raise(venue, "instruments_max", venue.machine().bounds().instruments_max)
    })
    .atomic("added slot"),
    case("double positions_max", &[], |venue| {
        raise(venue, "positions_max", venue.machine().risk_bounds().positions_max)
    })
    .atomic("added slot"),
    case("double trades_max", &[], |venue| raise(venue, "trades_max", venue.machine().risk_bounds().trades_max))
        .atomic("added slot"),
    case("double protections_max", &[], |venue| {
        raise(venue, "protections_max", venue.machine().risk_bounds().protections_max)
    })
    .atomic("added slot"),
];

/// All orders are quoted in a currency that has a rate.
pub const RATES: &str = "[notional]\ncurrency = 'EUR'\nrates = { USD = '0.9' }";

pub fn apply(venue: &mut Venue, text: &str) -> Result<()> {
    venue.admin(json!({"apply_definition": {"file": "venue.toml", "text": text}}))
}

/// Changes one key of the deep book's instrument, and changes it back.
fn redefine(venue: &mut Venue, key: &str, value: &str) -> Result<()> {
    venue.measure_items(venue.size.deep, |venue| {
        venue.admin(json!({"define_instrument": {"id": DEEP, key: value}}))?;
        define_instruments(venue, DEEP..=DEEP)
    })
}

/// The first definitions of the participants, without the one that the upgrade has changed.
fn all_but_broker(venue: &Venue) -> Vec<Vec<u8>> {
    let mut records = participants(venue.size);
    records.remove((venue.size.firms + BROKER - 1) as usize);
    records
}

/// Returns the staged records and their commit.
fn stage(venue: &Venue, records: &[Vec<u8>]) -> Result<(Vec<Vec<u8>>, Vec<u8>)> {
    let mut records = staged(records.iter().map(Vec::as_slice), venue.machine().definition_revision());
    let commit = records.pop().context("nothing to stage")?;
    Ok((records, commit))
}

fn commit(venue: &mut Venue, records: &[Vec<u8>]) -> Result<()> {
    let (records, commit) = stage(venue, records)?;
    venue.submit(&records)?;
    venue.measure_items(records.len() as u32, |venue| venue.submit(&[commit]))
}

/// Doubles a capacity.
pub fn raise(venue: &mut Venue, key: &str, current: u32) -> Result<()> {
    venue.measure_items(current, |venue| venue.admin(json!({"set_capacity": {key: 2 * current}})))
}

fn fill_transfer_history(venue: &mut Venue) -> Result<()> {
    let stored = venue.machine().transfers(FirmId(MAKER)).len();
    deposit(venue, (stored..TRANSFERS_KEPT_MAX.min(venue.size.deep as usize)).map(|_| (MAKER, "USD".to_owned())))
}

/// Deposits one asset to every firm, which makes the table of balances grow.
fn deposit_to_all(venue: &mut Venue) -> Result<()> {
    const REQUEST_TRANSFERS_MAX: usize = 500;
    for firms in Vec::from_iter(1..=venue.size.firms).chunks(REQUEST_TRANSFERS_MAX) {
        let transfers = Vec::from_iter(firms.iter().map(|firm| json!({"to": firm, "amount": "1", "asset": "A1"})));
        let command = json!({"transfers": {"series": 1, "first": firms[0].to_string(), "transfers": transfers}});
        let reply = venue.reply(OPERATOR, &command.to_string())?;
        ensure!(reply["outcomes"] == json!(vec!["applied"; firms.len()]), "{}", reply["outcomes"][0]);
    }
    Ok(())
}

fn log_cluster_records(venue: &mut Venue) -> Result<()> {
    let voters = [1, 2, 3, 4, 5, 6, 7];
    venue.submit_one(&SetMembers::with_voters(voters))?;
    for node in voters {
        venue.submit_one(&ReportMember {
            node,
            binary_hash: [1; 16],
            features: supported_features(&Capacity::default()),
            state_bytes_max: u64::MAX,
            release: [0, 4, 0],
            image_version: u16::MAX,
        })?;
    }
    venue.admin(r#""show_feature_nodes""#)?;
    // With its own sequence, the record stands in for a poison record.
    let sequence = venue.machine().last_sequence().0 + 1;
    venue.submit_one(&SkipRecord { sequence, session: 0, user_ref_num: 0, user_ref_idx: 0, _reserved: [0; 7] })?;
    // An audit record has no result to wait for, and its source does not matter.
    venue.request(MAKER, &ClusterCommand { node: 1 }, &[])
}
