//! Features and order rules.

use crate::pauses::case::{Case, Start, case};
use crate::pauses::definition::define_instruments;
use crate::pauses::order::Order;
use crate::pauses::venue::{OPERATOR, Venue};
use anyhow::{Result, ensure};
use lockstep_core::{OVERRIDES_MAX, RULE_SLOTS, RULES_MAX};
use lockstep_record::PartTag;
use lockstep_record::command::Handover;
use lockstep_record::ouch::customer;
use lockstep_wire::ouch::outbound;
use serde_json::json;
use std::time::Duration;

pub const CASES: &[Case] = &[
    case("activate and revert corrections_0_4", &[], |venue| {
        venue.measure_items(venue.size.first_instruments(), |venue| {
            venue.activate("corrections_0_4", "on")?;
            venue.settle()?;
            venue.revert("corrections_0_4")
        })
    })
    .starting(Start::BeforeUpgrade)
    .atomic("instrument"),
    case("activate corrections_0_5", &[], |venue| {
        venue.activate("corrections_0_4", "on")?;
        venue.measure_items(venue.size.firms, |venue| venue.activate("corrections_0_5", "on"))?;
        venue.revert("corrections_0_5")?;
        venue.settle()?;
        venue.revert("corrections_0_4")
    })
    .starting(Start::BeforeUpgrade)
    .atomic("firm"),
    case("revert corrections_0_4 during a large cancel", &[], |venue| {
        venue.activate("corrections_0_4", "on")?;
        venue.measure_items(venue.size.deep, |venue| {
            venue.admin(r#"{"mass_cancel": {"session": 1}}"#)?;
            venue.revert("corrections_0_4")
        })?;
        venue.expect_messages(outbound::Canceled::TYPE, venue.size.deep)
    })
    .starting(Start::BeforeUpgrade)
    .atomic("order"),
    case(
        "activate and revert a flag",
        &["activate_feature", "ActivateFeature", "revert_feature", "RevertFeature"],
        |venue| {
            venue.measure(|venue| {
                for feature in ["reject_reasons", "market_status", "live_prices", "live_allocation", "attribution"] {
                    venue.revert(feature)?;
                    venue.activate(feature, "on")?;
                }
                Ok(())
            })
        },
    ),
    case("finalise a feature", &["finalise_feature", "FinaliseFeature"], |venue| {
        venue.measure_commands(&[r#"{"finalise_feature": {"name": "funds"}}"#])
    }),
    case("change price_max, with all overrides in use", &["CheckFeature", "ShowFeatures"], change_price_max),
    case("revert instrument_limits", &[], |venue| {
        venue.measure_items(venue.size.instruments, |venue| venue.revert("instrument_limits"))?;
        venue.activate("instrument_limits", "on")?;
        define_instruments(venue, 1..=venue.size.instruments)
    }),
    case("add a field to every order, and revert", &[], |venue| {
        venue.measure(|venue| {
            venue.activate("reduced_percent_min", "50")?;
            venue.settle()?;
            venue.wait(Duration::from_secs(1))?;
            let machine = venue.machine();
            ensure!(machine.features().reduced_percent_min == 50 && !machine.is_migrating(), "it is not complete");
            venue.revert("reduced_percent_min")
        })
    }),
    case(
        "changes and transfers with two operators",
        &[
            "set_feature_operators",
            "SetFeatureOperators",
            "confirm_feature",
            "ConfirmFeature",
            "ShowFeatureOperators",
            "cancel_transfer",
            "CancelTransfer",
        ],
        |venue| venue.measure(use_two_operators),
    ),
    case("activate and revert rules_2", &[], |venue| {
        venue.measure_items(venue.size.firms, |venue| {
            allow_rules(venue)?;
            delete_rules(venue)
        })
    }),
    case("define and show 16 rules", &["define_rule", "DefineRule", "ShowRules"], |venue| {
        allow_rules(venue)?;
        venue.measure(|venue| {
            (1..=RULES_MAX).try_for_each(|number| define_rule(venue, number))?;
            venue.admin(r#""show_rules""#)
        })?;
        delete_rules(venue)
    }),
    case("swap a rule that migrates firms and instruments", &[], |venue| {
        define_rules(venue)?;
        venue.measure_items(venue.size.instruments, |venue| swap_rules(venue, 2))?;
        delete_rules(venue)
    }),
    case("swap 16 rules before the first conversion ends", &[], |venue| {
        define_rules(venue)?;
        venue.measure(swap_all_rules)?;
        delete_rules(venue)
    }),
    case("convert the firms' rule state after 8 swaps", &["ShowRuleState"], |venue| {
        define_rules(venue)?;
        swap_rules(venue, 8)?;
        venue.measure_during_slices(|venue| {
            venue.admin(r#"{"show_rule_state": {"firms": true}}"#)?;
            // Each batch converts a slice, whatever its records are.
            (0..venue.size.firms / 64).try_for_each(|_| venue.submit_one(&Handover { closes_at: 0 }))
        })?;
        delete_rules(venue)
    }),
    case("evict a rule during a conversion", &[], |venue| {
        define_rules(venue)?;
        swap_rules(venue, 3)?;
        venue.measure_during_slices(|venue| define_rule(venue, RULES_MAX + 1))?;
        ensure!(venue.machine().rules().len() == RULES_MAX, "no rule was evicted");
        delete_rules(venue)
    }),
    case("deploy and switch off four named rules", &[], |venue| {
        venue.measure(|venue| {
            deploy_named_rules(venue)?;
            delete_named_rules(venue)
        })
    }),
    case("set a rule's fields during a conversion", &["set_rule_fields", "SetRuleFields"], |venue| {
        deploy_named_rules(venue)?;
        let (firm, symbol) = (venue.size.firms, format!("I{}", venue.size.instruments));
        let values = |scope| Vec::from_iter((1..=4).map(|it| json!({"name": format!("{scope}_{it}"), "value": "2.5"})));
        venue.measure_during_slices(|venue| {
            venue
                .admin(json!({"set_rule_fields": {"name": "r0", "rule": 2, "firm": firm, "values": values("firm")}}))?;
            venue.admin(
                json!({"set_rule_fields": {"name": "r0", "rule": 2, "symbol": symbol, "values": values("instrument")}}),
            )
        })?;
        delete_named_rules(venue)
    }),
    case("revert a feature that the deep book uses", &[], |venue| {
        venue.activate("professional_customers", "on")?;
        venue.enter(venue.size.deep, |level| {
            Order::bid(level).with(PartTag::CUSTOMER_TYPE, &[customer::PROFESSIONAL])
        })?;
        venue.measure(|venue| venue.revert("professional_customers"))?;
        venue.expect_messages(outbound::Canceled::TYPE, venue.size.deep)
    })
    .starting(Start::NoDeepBook),
];

fn change_price_max(venue: &mut Venue) -> Result<()> {
    let symbols = Vec::from_iter((1..=venue.size.instruments).take(OVERRIDES_MAX).map(|id| format!("I{id}")));
    venue.measure_items(venue.size.instruments, |venue| {
        for symbol in &symbols {
            venue.admin(json!({"activate_feature": {"name": "price_max", "value": "160000", "symbol": symbol}}))?;
        }
        venue.admin(r#"{"check_feature": {"name": "price_max", "value": "150000"}}"#)?;
        venue.activate("price_max", "150000")?;
        venue.admin(r#""show_features""#)?;
        venue.revert("price_max")?;
        for symbol in &symbols {
            venue.admin(json!({"revert_feature": {"name": "price_max", "symbol": symbol}}))?;
        }
        Ok(())
    })
}

fn use_two_operators(venue: &mut Venue) -> Result<()> {
    venue.admin(r#"{"set_feature_operators": {"operators": 2}}"#)?;
    venue.activate("work_max", "5000")?;
    let id = venue.next_number().to_string();
    // The record of a transfer that becomes pending counts as refused.
    venue.reply(OPERATOR, &json!({"deposit": {"firm": 1, "amount": "1", "asset": "USD", "id": id}}).to_string())?;
    ensure!(venue.machine().unconfirmed_transfers().len() == 1, "the transfer is not pending");
    venue.admin(r#""show_feature_operators""#)?;
    venue.admin(json!({"cancel_transfer": {"firm": 1, "id": id}}))?;
    venue.admin_as("second", r#"{"confirm_feature": {"name": "work_max"}}"#)?;
    venue.admin(r#"{"set_feature_operators": {"operators": 1}}"#)?;
    venue.admin_as("second", r#"{"confirm_feature": {}}"#)?;
    venue.revert("work_max")
}

fn allow_rules(venue: &mut Venue) -> Result<()> {
    venue.activate("rules", "on")?;
    venue.activate("rules_2", "on")
}

/// Stores as many rules as possible. Each upgrades the one before it.
pub fn define_rules(venue: &mut Venue) -> Result<()> {
    allow_rules(venue)?;
    (1..=RULES_MAX).try_for_each(|number| define_rule(venue, number))
}

fn define_rule(venue: &mut Venue, number: usize) -> Result<()> {
    define_large_rule(venue, "version 2", (number > 1).then(|| number - 1))
}

/// Puts a rule in force in every slot, and upgrades it.
pub fn deploy_named_rules(venue: &mut Venue) -> Result<()> {
    venue.activate("rules", "on")?;
    venue.activate("named_rules", "on")?;
    for slot in 0..RULE_SLOTS {
        let first = 2 * slot + 1;
        for (number, upgrades) in [(first, None), (first + 1, Some(first))] {
            define_large_rule(venue, &format!("rule r{slot}"), upgrades)?;
            venue.activate(&format!("r{slot}"), &number.to_string())?;
        }
    }
    ensure!(venue.machine().rules_in_force().count() == RULE_SLOTS, "a slot is free");
    Ok(())
}

pub fn delete_named_rules(venue: &mut Venue) -> Result<()> {
    for slot in 0..RULE_SLOTS {
        venue.admin(json!({"revert_feature": {"name": format!("r{slot}"), "default": true, "discard_state": true}}))?;
    }
    venue.revert("named_rules")?;
    venue.revert("rules")
}

/// Stores a rule with as many fields as possible, each of which is computed at a swap and on a new day.
fn define_large_rule(venue: &mut Venue, first_line: &str, upgrades: Option<usize>) -> Result<()> {
    let mut source = format!("{first_line}\n");
    source.extend(upgrades.map(|old| format!("upgrades {old}\n")));
    for scope in ["firm", "instrument"] {
        for field in (1..=4).map(|index| format!("{scope}_{index}")) {
            source += &format!("state {field}: number = 1 per {scope}\non day {field} = {field} * 0.5\n");
            if upgrades.is_some() {
                source += &format!("migrate {field} = old.{field} * 2 + 1\n");
            }
        }
    }
    source += "reject fat_finger if quantity > 5000\n";
    venue.admin(json!({"define_rule": {"source": source}}))
}

/// Puts the rules from 1 to `last` in force, one after another.
pub fn swap_rules(venue: &mut Venue, last: usize) -> Result<()> {
    (1..=last).try_for_each(|number| venue.activate("order_rule", &number.to_string()))
}

/// Swaps as fast as the venue accepts it. A revert must succeed even while a swap is refused.
fn swap_all_rules(venue: &mut Venue) -> Result<()> {
    for number in 1..=RULES_MAX {
        if let Err(error) = venue.activate("order_rule", &number.to_string()) {
            ensure!(error.to_string().contains("still converting"), error);
            venue.admin(r#"{"revert_feature": {"name": "order_rule"}}"#)?;
            venue.settle()?;
            venue.activate("order_rule", &(number - 1).to_string())?;
            venue.activate("order_rule", &number.to_string())?;
        }
    }
    Ok(())
}

pub fn delete_rules(venue: &mut Venue) -> Result<()> {
    if venue.machine().rule_in_force(0).is_some() {
        venue.revert("order_rule")?;
    }
    venue.revert("rules_2")?;
    venue.revert("rules")
}
