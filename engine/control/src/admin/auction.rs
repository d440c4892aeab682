//! Turns commands about auctions, schedules and reference prices into records.

use super::translate::{instrument_of, unsigned};
use lockstep_api::admin::protocol::{
    Auction, NextState, Problem, SetReferencePrice, SetSchedule, StartAuction,
};
use lockstep_api::proposals;
use lockstep_api::proposals::Known;
use lockstep_record::command as body;

pub(super) async fn start_auction(
    start: &StartAuction,
    known: &impl Known,
) -> Result<Vec<u8>, Problem> {
    let usual = match start.auction {
        Auction::Closing => NextState::Closed,
        Auction::Opening | Auction::Volatility => NextState::Trading,
    };
    Ok(unsigned(&body::StartAuction {
        instrument: instrument_of(&start.symbol, known).await?,
        duration_ms: start.duration_ms,
        random_end_ms: start.random_end_ms,
        state: match start.auction {
            Auction::Opening => b'O',
            Auction::Volatility => b'V',
            Auction::Closing => b'L',
        },
        next_state: match start.next_state.unwrap_or(usual) {
            NextState::Trading => b'T',
            NextState::Closed => b'C',
        },
        _reserved: [0; 2],
    }))
}

pub(super) async fn set_schedule(
    set: &SetSchedule,
    known: &impl Known,
) -> Result<Vec<u8>, Problem> {
    let instrument = instrument_of(&set.symbol, known).await?;
    let schedule = set.schedule.schedule();
    Ok(unsigned(&proposals::set_schedule(instrument, &schedule)))
}

pub(super) async fn set_reference_price(
    set: &SetReferencePrice,
    known: &impl Known,
) -> Result<Vec<u8>, Problem> {
    Ok(unsigned(&body::SetReferencePrice {
        price: set.price,
        instrument: instrument_of(&set.symbol, known).await?,
        _reserved: 0,
    }))
}
