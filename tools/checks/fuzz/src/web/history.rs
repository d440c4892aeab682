//! The fuzz target for the values in the trading API's history.

use lockstep_record::event::{CancelReason, OrderState, SystemEventCode};
use lockstep_record::ouch::{broken, capacity, cross, display, flag, liquidity, side, tif};
use lockstep_record::{MatchNumber, OrderReference, Price};
use lockstep_web::trading::FuzzStream;
use lockstep_wire::ouch::outbound::{Accepted, BrokenTrade, Canceled, Executed, OpenOrder, SystemEvent};
use lockstep_wire::ouch::{Appendage, OUTBOUND_LENGTH_MAX};

/// The `timestamp` of every message.
const TIME: u64 = 1_000;

/// The first byte selects a stored value, and the rest replaces it. Each query, restart, rollback, expiry and eviction
/// then ends, with a result or with a report of damage. An intact value is never reported.
pub mod history_row {
    use super::stream;
    use crate::bytes::Script;
    use lockstep_web::trading::FuzzHistory;
    use std::sync::LazyLock;

    static HISTORY: LazyLock<FuzzHistory> = LazyLock::new(|| FuzzHistory::new(stream()));
    static VALUES: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| HISTORY.values());

    pub fn run(data: &[u8]) {
        let mut script = Script(data);
        let index = usize::from(script.u8()) % VALUES.len();
        let is_damaged = HISTORY.run(index, script.0);
        assert!(!is_damaged || script.0 != VALUES[index]);
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        (0..).zip(VALUES.iter()).map(|(index, value)| [&[index], &value[..]].concat()).collect()
    }
}

macro_rules! encoded {
    ($message:expr) => {{
        let mut bytes = [0; OUTBOUND_LENGTH_MAX];
        let length = $message.encode(Appendage::EMPTY, &mut bytes);
        bytes[..length].to_vec()
    }};
}

/// Order 1 is filled, 2 stays live with a broken trade, and 3 is cancelled. Order 4 is entered in the skip, so its
/// execution waits for the restatement.
fn stream() -> FuzzStream {
    let new_day = || encoded!(SystemEvent { timestamp: TIME, code: SystemEventCode::StartOfDay as u8 });
    let cancel =
        encoded!(Canceled { timestamp: TIME, user_ref_num: 3, quantity: 100, reason: CancelReason::User as u8 });
    let first_day = [accept(1), accept(2), accept(3), execute(1, 100, 1), execute(2, 10, 2), execute(2, 10, 3)];
    FuzzStream {
        before_skip: first_day.into_iter().chain([new_day(), break_trade(2, 2), cancel]).collect(),
        after_skip: vec![execute(4, 10, 4)],
        after_restart: vec![new_day(), execute(2, 10, 5), break_trade(2, 3), restate(2, 30), restate(4, 10), accept(5)],
    }
}

fn accept(number: u32) -> Vec<u8> {
    encoded!(Accepted {
        timestamp: TIME,
        user_ref_num: number,
        side: side::BUY,
        quantity: 100,
        symbol: *b"BTC-USD ",
        price: Price(10_000),
        time_in_force: tif::GTC,
        display: display::VISIBLE,
        order_reference: OrderReference(number.into()),
        capacity: capacity::PRINCIPAL,
        intermarket_sweep: flag::NO,
        cross_type: cross::CONTINUOUS,
        state: OrderState::Live as u8,
        client_order_id: [b'0' + number as u8; 14],
    })
}

fn restate(number: u32, executed: u32) -> Vec<u8> {
    encoded!(OpenOrder {
        timestamp: TIME,
        user_ref_num: number,
        side: side::BUY,
        quantity: 100 - executed,
        symbol: *b"BTC-USD ",
        price: Price(10_000),
        time_in_force: tif::GTC,
        display: display::VISIBLE,
        order_reference: OrderReference(number.into()),
        capacity: capacity::PRINCIPAL,
        cross_type: cross::CONTINUOUS,
        executed,
        client_order_id: [b'0' + number as u8; 14],
    })
}

fn execute(number: u32, quantity: u32, trade: u64) -> Vec<u8> {
    encoded!(Executed {
        timestamp: TIME,
        user_ref_num: number,
        quantity,
        price: Price(9_000),
        liquidity: liquidity::REMOVED,
        match_number: MatchNumber(trade),
    })
}

fn break_trade(number: u32, trade: u64) -> Vec<u8> {
    encoded!(BrokenTrade {
        timestamp: TIME,
        user_ref_num: number,
        match_number: MatchNumber(trade),
        reason: broken::ERRONEOUS,
        client_order_id: [b' '; 14],
    })
}
