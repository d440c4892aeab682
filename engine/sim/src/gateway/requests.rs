//! Random OUCH requests of every kind, chosen without regard to any response.

use crate::random::Random;
use crate::summaries::fingerprint;
use crate::venue;
use lockstep_client::request::{
    LimitOrder, TimeInForce, encode_account_query, encode_cancel, encode_enter, encode_open_orders_query,
    encode_replace, symbol,
};
use lockstep_record::ouch::side;
use lockstep_record::{
    PartTag, Price, Quantity, RECORD_HEADER_LENGTH, RECORD_LENGTH_MAX, Record, STALE_PART_LENGTH, Side, Source,
};
use lockstep_wire::ouch::inbound::{DisableEntry, EnableEntry, MassCancel, ModifyOrder};
use lockstep_wire::ouch::{Appendage, write_command};

/// The firm of the session.
const OWN_FIRM: [u8; 4] = [b' '; 4];

#[derive(Debug, Default)]
pub struct Requests {
    last_user_ref: u32,
}

impl Requests {
    /// Writes a request, and returns its length. Many cancels and every repeated order get no response.
    pub fn encode_some(&mut self, random: &mut Random, out: &mut [u8]) -> usize {
        let recent = self.last_user_ref.saturating_sub(random.below(20) as u32);
        let quantity = 100 * (1 + random.below(9) as u32);
        let price = Price(10_000 * (95 + random.below(11).cast_signed()));
        self.last_user_ref += 1;
        let user_ref_num = self.last_user_ref;
        let firm = OWN_FIRM;
        let order = |user_ref, random: &mut Random| LimitOrder {
            user_ref,
            side: *random.pick(&[Side::Buy, Side::Sell]),
            quantity: Quantity(quantity),
            symbol: symbol(random.pick::<&str>(&venue::SYMBOLS)).expect("a constant"),
            price,
            time_in_force: TimeInForce::ioc_if(random.happens(15)),
        };
        match random.below(100) {
            0..50 => encode_enter(&order(user_ref_num, random), out),
            50..52 => encode_enter(&order(recent, random), out),
            52..67 => encode_cancel(recent, Quantity::ZERO, out),
            // If this were applied again, it would cancel the next order.
            67..71 => encode_cancel(user_ref_num + 1, Quantity::ZERO, out),
            71..80 => encode_replace(recent, user_ref_num, Quantity(quantity), price, TimeInForce::Day, out),
            80..84 => ModifyOrder { user_ref_num: recent, side: side::SELL, quantity }.encode(Appendage::ABSENT, out),
            84..90 => encode_account_query(out),
            90..92 => encode_open_orders_query(out),
            92..94 => MassCancel { user_ref_num, firm, symbol: [b' '; 8] }.encode(Appendage::EMPTY, out),
            94 => DisableEntry { user_ref_num, firm }.encode(Appendage::EMPTY, out),
            _ => EnableEntry { user_ref_num, firm }.encode(Appendage::EMPTY, out),
        }
    }
}

/// The fingerprint of a request's kind, body and options. The sender and the stale mark are not part of it.
pub fn record_fingerprint(record: &Record<'_>) -> u64 {
    let mark = record.parts().find(PartTag::STALE);
    let end = record.bytes().len() - mark.map_or(0, |_| STALE_PART_LENGTH);
    fingerprint(&record.bytes()[RECORD_HEADER_LENGTH..end]) ^ u64::from(record.header().kind.0)
}

/// The [`record_fingerprint`] of the record that an OUCH message becomes.
pub fn message_fingerprint(message: &[u8]) -> u64 {
    #[repr(align(8))]
    struct Aligned([u8; RECORD_LENGTH_MAX]);
    let mut out = Aligned([0; RECORD_LENGTH_MAX]);
    let length = write_command(message, Source::default(), &mut out.0).expect("a valid message");
    record_fingerprint(&Record::parse(&out.0[..length]).expect("just written").0)
}
