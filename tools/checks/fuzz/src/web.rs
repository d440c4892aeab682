//! The fuzz targets for the requests of `lockstep feed`'s clients, and for the history that it stores.

mod history;

pub use history::history_row;

/// An order of the trading API is refused or taken exactly, never rounded. A list's page is bounded.
pub mod trading_request {
    use lockstep_web::trading::{fuzz_list_parameters, fuzz_request};

    pub fn run(data: &[u8]) {
        fuzz_request(data);
        fuzz_list_parameters(data);
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        [
            r#"{"product_id":"BTC-USD","side":"buy","price":"100.05","size":"0.00002","client_oid":"a","post_only":true}"#,
            r#"{"product_id":"BTC-USD","side":"sell","type":"market","funds":"50.5","time_in_force":"IOC"}"#,
            r#"{"product_id":"BTC-USD","side":"sell","type":"market","size":"2000000000","stop":"loss","stop_price":"5"}"#,
            r#"{"type":"subscribe","channels":[{"name":"user","product_ids":["A-B"]},"ticker"],"timestamp":1.5}"#,
            r#"{"product_id":"BTC-USD","side":"buy","price":100.05,"size":2e-5,"stp":"co"}"#,
            "status=done&status=open&limit=5&after=7&start_date=2026-01-05T12:00:00.123Z&end_date=1767614400.5",
        ]
        .map(Vec::from)
        .to_vec()
    }
}

/// Any request gets exactly one short response, and the connection stays open.
pub mod web_request {
    use lockstep_web::{Frame, Hub, Limits, Now, Request, SUBSCRIPTIONS_MAX};

    pub fn run(data: &[u8]) {
        let request = Request::parse(data);
        match &request {
            Ok(Request::Subscribe(pairs)) => {
                assert!((1..=SUBSCRIPTIONS_MAX).contains(&pairs.len()))
            }
            Ok(Request::Unsubscribe(pairs)) => {
                assert!((1..=SUBSCRIPTIONS_MAX).contains(&pairs.len()))
            }
            Err(_) => {}
        }
        let mut hub = Hub::new(Limits::default());
        let (id, outbox) = hub.connect([127, 0, 0, 1].into());
        hub.handle_request(id, request, Now::default());
        let mut frames = Vec::new();
        outbox.take(&mut frames);
        assert!(matches!(frames[..], [Frame::Text { is_last: true, .. }]));
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        [
            r#"{"type":"subscribe","product_ids":["BTC-USD"],"channels":["level2","matches"],"timestamp":1}"#,
            r#"{"type":"subscribe","channels":[{"name":"ticker","product_ids":["A-B","\u00e4"]}]}"#,
            r#"{"type":"unsubscribe","channels":["heartbeat","level2_batch"]}"#,
        ]
        .map(Vec::from)
        .to_vec()
    }
}
