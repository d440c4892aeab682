//! The recent trades, which are kept so that an operator can break them.

use crate::image::Loaded;
use crate::image::walk::{Reader, Walk, Writer};
use crate::state::machine::StateMachine;
use crate::state::risk::trade::{NO_TRADE, Trade, TradeSide, Trades};
use crate::state::sessions::session::owner_session;
use lockstep_record::Side;

impl StateMachine {
    pub(crate) fn write_trades(&self, writer: &mut Writer<'_>) {
        let trades = &self.risk.trades;
        writer.u64(&mut trades.today.clone());
        writer.u64(&mut trades.first_breakable.clone());
        if let Some(mut first) = trades.first_priced {
            writer.u64(&mut first);
        }
        let known = trades.known();
        writer.put(known.clone().count() as u32);
        for trade in known {
            walk_trade(writer, &mut trade.clone(), trades);
        }
    }

    pub(crate) fn read_trades(&mut self, reader: &mut Reader<'_>) -> Loaded {
        reader.u64(&mut self.risk.trades.today);
        reader.u64(&mut self.risk.trades.first_breakable);
        let first = self.risk.trades.first_breakable;
        let today = self.risk.trades.today;
        if first > today || today.saturating_sub(1) > self.last.match_number {
            return Err(reader.invalid("the day's first match number is in the future"));
        }
        if self.features.live_prices {
            reader.u64(self.risk.trades.first_priced.insert(0));
        }
        let mut last = first.saturating_sub(1);
        for _ in 0..reader.get()? {
            let mut trade = NO_TRADE;
            walk_trade(reader, &mut trade, &self.risk.trades);
            reader.check()?;
            let trades = &self.risk.trades;
            let has_slot = trades.are_kept() && trades.overwritten_by(trade.match_number) == 0;
            if !has_slot || trade.match_number <= last || trade.match_number > self.last.match_number {
                return Err(reader.invalid("a trade is out of order or does not fit the ring"));
            }
            last = trade.match_number;
            let defined = |side: &TradeSide| {
                let session = self.sessions.find(owner_session(side.owner));
                session.is_some() && self.firms.is_defined(side.firm)
            };
            let sides = defined(&trade.resting) && defined(&trade.aggressor);
            if !sides || !self.instruments.is_defined(trade.instrument) {
                return Err(reader.invalid("a trade has an undefined session, firm or instrument"));
            }
            self.risk.trades.keep(&trade);
        }
        Ok(())
    }
}

fn walk_trade(walk: &mut impl Walk, trade: &mut Trade, trades: &Trades) {
    let Trade { match_number, instrument, quantity, price: _, side, counted, resting, aggressor } = trade;
    walk.u64(match_number);
    walk.u32(&mut instrument.0);
    walk.u32(&mut quantity.0);
    let mut sell = *side == Side::Sell;
    walk.flag(&mut sell);
    *side = if sell { Side::Sell } else { Side::Buy };
    walk.flag(counted);
    for side in [resting, aggressor] {
        let TradeSide { owner, number, firm, client_order_id } = side;
        walk.u32(owner);
        walk.u32(number);
        walk.u32(&mut firm.0);
        walk.bytes(client_order_id);
    }
    if trades.is_priced(trade) {
        walk.i32(&mut trade.price.0);
    }
}
