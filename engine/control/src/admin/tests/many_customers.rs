//! Counts the queries that commands cost the engine's thread on a large venue.

use super::*;
use crate::admin::engine_state::EngineState;
use crate::admin::state_follower::changed_credentials;
use crate::admin::views;
use lockstep_api::admin::protocol::ShowFirm;
use lockstep_api::config::definition::{SessionDefinition, padded};
use lockstep_api::proposals::{capacity_records, staged};
use lockstep_core::{Bounds, PasswordHash};
use lockstep_pipeline::queries::{EngineQueries, QuerySlot};
use lockstep_record::command::DefineFirm;
use lockstep_runtime::agent::Now;
use lockstep_runtime::task::{Steps, Task};
use lockstep_runtime::worker::Wake;
use std::sync::Arc;

const CUSTOMERS: u32 = 60_000;

fn session(id: u32, firm: u32, password: &str) -> Vec<u8> {
    let password = PasswordHash::new(password.as_bytes()).unwrap();
    SessionDefinition { password, ..SessionDefinition::new(id, firm, padded(&format!("U{id}"))) }.record("")
}

fn large_venue() -> Venue {
    let mut venue = Venue::new();
    let bounds = Bounds { firms_max: 65_535, sessions_max: 66_000, ..venue.machine.bounds() };
    let mut records = Vec::from(capacity_records(&bounds, &venue.machine.risk_bounds()));
    for id in 3..=CUSTOMERS {
        records.push(definition::record(&DefineFirm { firm: id, code: padded(&format!("{id:04X}")) }, &[], ""));
        records.push(session(id, id, "first"));
    }
    assert!(venue.put(&records).iter().all(Option::is_none));
    venue
}

fn query_count<F: Future<Output = ()> + Send + 'static>(venue: &Venue, run: impl FnOnce(EngineQueries) -> F) -> u64 {
    let slot = Arc::new(QuerySlot::default());
    let steps = Steps::default();
    let mut task = Task::new(steps.clone(), run(EngineQueries::new(Arc::clone(&slot), steps)));
    let mut monotonic_ns = 0;
    while task.do_work(Now { monotonic_ns }) != Wake::Over {
        slot.serve(&venue.machine);
        monotonic_ns += 1_000_000;
    }
    slot.served()
}

/// Regression: every name, free id and new password cost a scan of a table, in 250 queries.
#[test]
fn a_command_for_one_customer_takes_few_queries() {
    let mut venue = large_venue();
    for command in [
        r#"{"define_firm":{"code":"NEW"}}"#,
        r#"{"define_session":{"user":"NEW","firm":"ea60"}}"#,
        r#"{"define_session":{"user":"NEW","firm":60000}}"#,
        r#"{"set_limits":{"session":"u60000","open_orders_max":5}}"#,
        r#"{"disable":{"firm":"EA60"}}"#,
    ] {
        let parsed: Command = serde_json::from_str(command).unwrap();
        let expected = at_once(translate::records(&parsed, &venue.machine)).unwrap();
        let count = query_count(&venue, |queries| async move {
            assert_eq!(translate::records(&parsed, &EngineState::new(&queries)).await, Ok(expected));
        });
        assert!(count <= 6, "{command}: {count} queries");
    }

    // One commit gives the same sequence to the credentials of several pages.
    let copied = venue.machine.access_sequence();
    let records = Vec::from_iter((101..=170).map(|id| session(id, CUSTOMERS, "second")));
    venue.put(&staged(records.iter().map(Vec::as_slice), venue.machine.definition_revision()));
    let count = query_count(&venue, |queries| async move {
        let changed = changed_credentials(&queries, copied).await.unwrap();
        assert!(changed.iter().map(|it| it.session.0).eq(101..=170));
        let shown = views::firm(&queries, &ShowFirm { firm: IdOrName::Name("EA60".to_owned()) }).await.unwrap();
        assert_eq!((shown.firm.id, shown.sessions), (CUSTOMERS, 71));
    });
    assert_eq!(count, 8);
}

#[test]
fn a_broker_counts_once_among_the_sessions_of_each_firm() {
    let mut venue = Venue::new();
    let required = ["corrections_0_3", "corrections_0_4"].map(|name| definition::Requirement::new("broker", name));
    venue.put(&definition::activations(Vec::from(required), &venue.machine.features(), &[], ""));
    for (is_broker, counts) in [(true, [1, 2]), (false, [1, 1])] {
        venue.accepts(&format!(r#"{{"define_session":{{"id":1,"broker":{is_broker}}}}}"#));
        query_count(&venue, |queries| async move {
            for (id, count) in (1..).zip(counts) {
                assert_eq!(views::firm(&queries, &ShowFirm { firm: IdOrName::Id(id) }).await.unwrap().sessions, count);
            }
        });
    }
}
