//! Counts the queries that commands cost the engine's thread on a large venue.

use super::*;
use crate::admin::commands::apply::read_definition;
use crate::admin::commands::feature::warnings::Effects;
use crate::admin::engine_state::EngineState;
use crate::admin::state_follower::changed_credentials;
use crate::admin::views;
use lockstep_admin_api::protocol::ShowFirm;
use lockstep_config::definition::{SessionDefinition, padded};
use lockstep_config::proposals::{Export, capacity_records, staged};
use lockstep_core::{Bounds, Feature, PasswordHash};
use lockstep_pipeline::queries::{EngineQueries, QuerySlot};
use lockstep_record::command::{DefineFirm, DefineInstrument};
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

fn venue_with_instruments(count: u32) -> Venue {
    let mut venue = Venue::new();
    let bounds = Bounds { instruments_max: count, ..venue.machine.bounds() };
    let mut records = Vec::from(capacity_records(&bounds, &venue.machine.risk_bounds()));
    for instrument in 3..=count {
        let symbol = padded(&format!("I{instrument}"));
        let body = DefineInstrument { symbol, instrument, tick_size: 100, lot_size: 1, _reserved: [0; 12] };
        records.push(definition::record(&body, &[], ""));
    }
    assert!(venue.put(&records).iter().all(Option::is_none));
    venue
}

#[test]
fn an_export_is_copied_in_few_queries_and_rendered_only_as_far_as_it_is_read() {
    let count = query_count(&venue_with_instruments(513), |queries| async move {
        let venue = read_definition(&queries).await.unwrap();
        assert!(venue.instruments.iter().map(|it| it.id()).eq(1..=513));
        let mut export = Export::new(venue);
        let length = export.render_beyond(10_000).len();
        assert!((10_001..12_000).contains(&length), "{length}");
        assert!(export.render_beyond(length).len() > length, "a page that ends with an entry is not the last");
    });
    assert_eq!(count, 8);
}

/// Regression: one query read all instruments.
#[test]
fn the_warnings_of_a_feature_are_read_in_pages() {
    let mut venue = venue_with_instruments(513);
    venue.accepts(r#"{"define_instrument":{"id":513,"lot_size":"100"}}"#);
    let mut effects = Effects::new(&venue.machine, Feature::of_name("quantity_max").unwrap(), 150, None);
    for _ in 0..3 {
        assert!(!effects.is_complete());
        effects.read_page(&venue.machine);
    }
    assert_eq!(effects.warnings(), ["warning: quantity_max=150 rejects every order of more than one lot in I513"]);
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
