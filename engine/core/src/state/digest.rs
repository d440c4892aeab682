//! The digest: a running checksum of every field of every event and control, in order, and of samples of the order
//! rule's state.
//!
//! Replicas compare it to detect divergence. It is not cryptographic. The words of an event are
//! multiplied in pairs with per-position keys, so that only one multiplication per event depends on
//! the previous event.

use lockstep_record::event::{
    Accepted, Balance, ConnectionEnd, Control, Delivery, Event, ExecutedWithFee, OrderTerms, Payment, Replaced,
    Settlement, Transferred, UserRef, WithheldBalances,
};
use lockstep_record::{Amount, ConnectionEpoch, Currency, Gateway, Quantity, SessionId, TransferTerms};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Digest(pub u64);

/// Per-position keys: odd words from the hexadecimal digits of pi.
const KEYS: [u64; 16] = [
    0x243F_6A88_85A3_08D3,
    0x1319_8A2E_0370_7345,
    0xA409_3822_299F_31D1,
    0x082E_FA98_EC4E_6C89,
    0x4528_21E6_38D0_1377,
    0xBE54_66CF_34E9_0C6D,
    0xC0AC_29B7_C97C_50DD,
    0x3F84_D5B5_B547_0917,
    0x9216_D5D9_8979_FB1B,
    0xD131_0BA6_98DF_B5AD,
    0x2FFD_72DB_D01A_DFB7,
    0xB8E1_AFED_6A26_7E97,
    0xBA7C_9045_F12C_7F99,
    0x24A1_9947_B391_6CF7,
    0x0801_F2E2_858E_FC17,
    0x6369_20D8_7157_4E69,
];

#[inline(always)]
fn mix(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    product as u64 ^ (product >> 64) as u64
}

/// Combines an even number of words, each with the key of its position.
#[inline(always)]
fn fold<const N: usize>(words: [u64; N]) -> u64 {
    const { assert!(N.is_multiple_of(2) && N <= KEYS.len()) };
    let mut folded = 0u64;
    let mut at = 0;
    while at < N {
        folded ^= mix(words[at] ^ KEYS[at], words[at + 1] ^ KEYS[at + 1]).rotate_left(at as u32);
        at += 2;
    }
    folded
}

#[inline(always)]
fn user_ref(user_ref: UserRef) -> u64 {
    u64::from(user_ref.number) << 8 | u64::from(user_ref.index)
}

/// Combines bytes of any length, such as parts.
pub(crate) fn bytes(bytes: &[u8]) -> u64 {
    let mut state = bytes.len() as u64;
    for chunk in bytes.chunks(8) {
        let mut word = [0; 8];
        word[..chunk.len()].copy_from_slice(chunk);
        state = mix(state ^ KEYS[1], u64::from_le_bytes(word) ^ KEYS[0]);
    }
    state
}

/// Up to 16 bytes of text as two words.
#[inline(always)]
fn text<const N: usize>(text: &[u8; N]) -> [u64; 2] {
    const { assert!(N <= 16) };
    let mut words = [0; 16];
    words[..N].copy_from_slice(text);
    let word = u128::from_le_bytes(words);
    [word as u64, (word >> 64) as u64]
}

impl Digest {
    /// The digest before the first event.
    pub const START: Self = Self(0x0452_821E_638D_0137);

    #[inline(always)]
    fn absorb(&mut self, kind: u64, folded: u64) {
        self.0 = mix(self.0 ^ folded, KEYS[2] ^ kind);
    }

    #[inline(always)]
    pub fn event(&mut self, to: &Delivery, event: &Event<'_>) {
        let address = mix(u64::from(to.session.0) << 40 ^ to.number.0 ^ KEYS[15], to.time_ns ^ KEYS[14]);
        let (kind, folded) = match event {
            Event::Accepted(Accepted { instrument, terms: t }) => (1, terms(u64::from(instrument.0), 0, t)),
            Event::Replaced(Replaced { instrument, original, terms: t }) => {
                (2, terms(u64::from(instrument.0), u64::from(*original), t))
            }
            Event::Executed(e) => (
                3,
                fold([
                    user_ref(e.user_ref) << 8 | u64::from(e.liquidity),
                    u64::from(e.quantity),
                    e.price.0.cast_unsigned(),
                    e.match_number.0,
                ]),
            ),
            Event::Canceled(c) => (4, fold([user_ref(c.user_ref), u64::from(c.quantity) << 8 | c.reason as u64])),
            rare => rare_event(rare),
        };
        self.absorb(kind, folded ^ address);
    }

    /// Adds an instrument's state under an order rule, which no event shows.
    #[cold]
    pub fn rule_state(&mut self, state: &lockstep_rule::State) {
        self.absorb(96, bytes(&state.to_bytes()));
    }

    pub fn control(&mut self, control: &Control) {
        let (kind, folded) = match control {
            Control::LoginAccepted { gateway, connection, session, epoch, session_name, first_number, next_number } => {
                let [a, b] = text(session_name);
                let who = link(*gateway, *session, *epoch);
                (33, fold([*connection, who, a, b, first_number.0, next_number.0]))
            }
            Control::LoginRejected { gateway, connection, reason } => {
                (34, fold([*connection, u64::from(gateway.0) << 8 | *reason as u64]))
            }
            Control::ConnectionEnded { gateway, connection, session, epoch, why } => {
                let why = match why {
                    ConnectionEnd::Superseded => 1,
                    ConnectionEnd::Logout => 2,
                    ConnectionEnd::Operator => 3,
                    ConnectionEnd::Resumed => 4,
                };
                (35, fold([*connection, link(*gateway, *session, *epoch), why, 0]))
            }
            Control::Resumed {
                gateway,
                connection,
                session,
                epoch,
                session_name,
                first_number,
                next_number,
                requests,
            } => {
                let [a, b] = text(session_name);
                let who = link(*gateway, *session, *epoch);
                let first = first_number.0;
                let next = next_number.0;
                (80, fold([*connection, who, a, b, first, next, *requests, 0]))
            }
            Control::ResumeRefused { gateway, connection, reason } => {
                (81, fold([*connection, u64::from(gateway.0) << 8 | *reason as u64]))
            }
            Control::RequestsConfirmed { gateway, connection, token, requests } => {
                (82, fold([*connection, u64::from(gateway.0), *token, *requests]))
            }
            Control::CancelOnly { until } => (83, fold([until.0, 0])),
            Control::DayOpened { date, midnight, session_name } => {
                let [a, b] = text(session_name);
                (36, fold([u64::from(*date), *midnight, a, b]))
            }
            Control::DayRolled { date, midnight, session_name } => {
                let [a, b] = text(session_name);
                (57, fold([u64::from(*date), *midnight, a, b]))
            }
            Control::DayClosed { session_name } => (37, fold(text(session_name))),
            Control::InstrumentState { instrument, state } => (38, fold([u64::from(instrument.0), u64::from(*state)])),
            Control::InstrumentExpired { instrument } => (65, fold([u64::from(instrument.0), 0])),
            Control::InstrumentSettled { instrument, price } => {
                (66, fold([u64::from(instrument.0), price.0.cast_unsigned()]))
            }
            Control::TradeSettled(Settlement { instrument, match_number, base, quote, quote_fee }) => {
                let paid = fold([u64::from(instrument.0), match_number.0, payment(base), payment(quote)]);
                match quote_fee.map(halves) {
                    Some([low, high]) => (100, fold([paid, low, high, 0])),
                    None => (100, paid),
                }
            }
            Control::Transferred(outcome) => (101, transfer(outcome)),
            Control::TransferReported(outcome) => (102, transfer(outcome)),
            Control::Indication { instrument, price, quantity, imbalance, imbalance_side } => {
                let which = u64::from(instrument.0) << 8 | u64::from(*imbalance_side);
                (39, fold([which, price.0.cast_unsigned(), *quantity, *imbalance]))
            }
            Control::Uncrossed { instrument, price, quantity, cross_type, scale: _ } => {
                let which = u64::from(instrument.0) << 8 | u64::from(*cross_type);
                (40, fold([which, price.0.cast_unsigned(), *quantity, 0]))
            }
            Control::FeatureChanged { feature, instrument, before, after, at, why, refusal } => {
                let of = u64::from(instrument.0).rotate_left(40);
                let which = of ^ (u64::from(*feature) << 8 | *why as u64);
                // A change that is refused has no time.
                let at = refusal.map_or(at.0, |why| why as u64);
                (49, fold([which, *before, *after, at]))
            }
            Control::OperatorResult { request, sequence, refusal } => {
                let why = refusal.map_or(0, |why| why as u64);
                (48, fold([*request, sequence.0, why, 0]))
            }
        };
        self.absorb(kind, folded);
    }
}

#[inline(always)]
fn halves(amount: Amount) -> [u64; 2] {
    [amount.0 as u64, (amount.0 >> 64) as u64]
}

#[inline(always)]
fn code(asset: Currency) -> u64 {
    u64::from_le_bytes(asset.padded())
}

#[inline(always)]
fn payment(payment: &Payment) -> u64 {
    let Payment { asset, payer, payee, amount, fee, payer_total, payee_total, fees_total } = *payment;
    let [a, b] = halves(amount);
    let [c, d] = halves(fee);
    let [e, f] = halves(payer_total);
    let [g, h] = halves(payee_total);
    let [i, j] = halves(fees_total);
    fold([code(asset), u64::from(payer.0) << 32 | u64::from(payee.0), a, b, c, d, e, f, g, h, i, j])
}

fn transfer(outcome: &Transferred) -> u64 {
    let Transferred { terms, refusal, total, payee_total } = *outcome;
    let TransferTerms { firm, series, id, asset, direction, amount, payee } = terms;
    let [a, b] = halves(amount);
    let [c, d] = halves(total);
    let released = fold([u64::from(firm.0), id, code(asset), direction as u64, a, b, c, d]);
    if series == 0 && payee.is_none() && refusal.is_none() {
        return released;
    }
    let [e, f] = halves(payee_total);
    let payee = payee.map_or(u64::MAX, |payee| payee.0.into());
    fold([released, series.into(), refusal.map_or(0, |why| why as u64), payee, e, f])
}

/// Packs gateway, session and epoch into 16 + 24 + 24 bits. An epoch's upper bits overlap the session's.
fn link(gateway: Gateway, session: SessionId, epoch: ConnectionEpoch) -> u64 {
    u64::from(gateway.0) << 48 ^ u64::from(session.0) << 32 ^ u64::from(epoch.0)
}

#[inline(always)]
fn terms(instrument: u64, original: u64, terms: &OrderTerms<'_>) -> u64 {
    let [id, id_rest] = text(&terms.client_order_id);
    let letters = u64::from_le_bytes([
        terms.side as u8,
        terms.time_in_force as u8,
        terms.display as u8,
        terms.capacity as u8,
        terms.intermarket_sweep as u8,
        terms.cross_type as u8,
        terms.state as u8,
        0,
    ]);
    let options = if terms.options.is_empty() { 0 } else { bytes(terms.options.bytes()) };
    fold([
        user_ref(terms.user_ref),
        original << 32 | instrument,
        u64::from(terms.quantity),
        u64::from_le_bytes(terms.symbol),
        terms.price.0.cast_unsigned(),
        terms.order_reference.0,
        letters,
        options,
        id,
        id_rest,
    ])
}

#[cold]
fn rare_event(event: &Event<'_>) -> (u64, u64) {
    match event {
        Event::System(code) => (5, fold([*code as u64, 0])),
        Event::SelfMatchCanceled(s) => (
            6,
            fold([
                user_ref(s.user_ref),
                u64::from(s.decrement) << 32 | u64::from(s.quantity_prevented),
                s.price.0.cast_unsigned(),
                u64::from(s.liquidity) << 8 | u64::from(s.strategy),
            ]),
        ),
        Event::Broken(b) => {
            let [id, id_rest] = text(&b.client_order_id);
            let who = user_ref(b.user_ref) << 8 | u64::from(b.reason);
            (7, fold([who, b.match_number.0, id, id_rest]))
        }
        Event::Rejected(r) => {
            let [id, id_rest] = text(&r.client_order_id);
            (8, fold([user_ref(r.user_ref), r.reason as u64, id, id_rest]))
        }
        Event::CancelPending(u) => (9, fold([user_ref(*u), 0])),
        Event::CancelReject(u) => (10, fold([user_ref(*u), 0])),
        Event::PriorityUpdate(p) => {
            let who = user_ref(p.user_ref) << 8 | u64::from(p.display as u8);
            (11, fold([who, p.price.0.cast_unsigned(), p.order_reference.0, 0]))
        }
        Event::Modified(m) => {
            let who = user_ref(m.user_ref) << 8 | u64::from(m.side as u8);
            (12, fold([who, u64::from(m.quantity)]))
        }
        Event::Restated(r) => {
            let flags = u64::from(r.display_quantity.is_some())
                | u64::from(r.display_price.is_some()) << 1
                | u64::from(r.secondary_reference.is_some()) << 2
                | u64::from(r.reason) << 8;
            (
                13,
                fold([
                    user_ref(r.user_ref),
                    flags,
                    u64::from(r.display_quantity.unwrap_or(Quantity::ZERO)),
                    r.display_price.map_or(0, |p| p.0.cast_unsigned()),
                    r.secondary_reference.map_or(0, |r| r.0),
                    u64::from(r.open_quantity.unwrap_or(Quantity::ZERO)),
                ]),
            )
        }
        Event::MassCancelResponse(m) => {
            let firm = u64::from(u32::from_le_bytes(m.firm));
            (14, fold([user_ref(m.user_ref), firm, u64::from_le_bytes(m.symbol), 0]))
        }
        Event::DisableResponse(e) => (15, fold([user_ref(e.user_ref), u64::from(u32::from_le_bytes(e.firm))])),
        Event::EnableResponse(e) => (16, fold([user_ref(e.user_ref), u64::from(u32::from_le_bytes(e.firm))])),
        Event::AccountQueryResponse(a) => {
            let withheld = match a.withheld_balances {
                None => 0,
                Some(WithheldBalances::Limited) => 1,
                Some(WithheldBalances::UnknownFirm) => 2,
            };
            let customer = u64::from(a.customer.map_or(0, u32::from_le_bytes));
            let mark = a.restatement.map_or(0, |mark| mark as u64) | withheld << 8 | customer << 16;
            let next = user_ref(a.next);
            match a.cancel_only_until {
                None => (17, fold([next, mark])),
                Some(until) => (17, fold([next, mark, until, 1])),
            }
        }
        Event::TradingTerms(t) => {
            let scale = u64::from(u16::from_le_bytes(t.scale.to_bytes()));
            let words = [
                u64::from_le_bytes(t.symbol),
                scale << 1 | u64::from(t.cancel_on_disconnect),
                u64::from(t.tick_size) << 32 | u64::from(t.lot_size),
                t.price_min.0.cast_unsigned(),
                t.price_max.0.cast_unsigned(),
                u64::from(t.quantity_max),
            ];
            (20, fold(words))
        }
        Event::FirmSession(s) => {
            let [a, b, c, d, e, f] = s.user;
            let who = u64::from_le_bytes([a, b, c, d, e, f, s.api_key, s.order_entry.into()]);
            let orders = u64::from(s.open_orders) << 32 | u64::from(s.next_user_ref_num);
            (24, fold([s.session.0.into(), who, orders, s.next_number]))
        }
        Event::SessionTerms(t) => {
            let who = u64::from(t.session.0) << 32 | u64::from(u32::from_le_bytes(t.firm));
            (23, fold([who, u64::from(t.timeline) << 8 | u64::from(t.partition), t.date.into(), t.midnight]))
        }
        Event::OpenOrder(o) => (19, terms(u64::from(o.instrument.0), u64::from(o.executed), &o.terms)),
        Event::ExecutedWith(e) => {
            let (e, other) = (&e.executed, u32::from_le_bytes(e.counterparty));
            let who = user_ref(e.user_ref) << 8 | u64::from(e.liquidity);
            let words = [who, u64::from(e.quantity), e.price.0.cast_unsigned(), e.match_number.0, u64::from(other), 0];
            (18, fold(words))
        }
        Event::ExecutedWithFee(ExecutedWithFee { executed: e, counterparty, fee, asset }) => {
            let who = user_ref(e.user_ref) << 8 | u64::from(e.liquidity);
            let other = counterparty.map_or(u64::MAX, |firm| u32::from_le_bytes(firm).into());
            let price = e.price.0.cast_unsigned();
            let [low, high] = halves(*fee);
            (21, fold([who, u64::from(e.quantity), price, e.match_number.0, other, code(*asset), low, high]))
        }
        Event::Balance(Balance { firm, asset, total, held }) => {
            let [a, b] = halves(*total);
            let [c, d] = halves(*held);
            (22, fold([u32::from_le_bytes(*firm).into(), code(*asset), a, b, c, d]))
        }
        Event::Accepted(_) | Event::Replaced(_) | Event::Executed(_) | Event::Canceled(_) => {
            unreachable!("digested by the caller")
        }
    }
}
