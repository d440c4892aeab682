//! Frames of the egress ring: sequenced messages, already encoded for the client, and control
//! events.
//!
//! ```text
//! tag 1, message: u64 number · u32 session · u32 packet length · the packet as sent
//! tag 2, control: u16 kind · u16 gateway · u32 session · u32 epoch · u32 date or reason
//!                 · u64 connection, midnight or request · u64 first number or sequence · u64 next number
//!                 · session name 10 bytes · zeros to 56 · u64 requests
//! tag 3, scan:    u32 session · u32 visits
//! ```
//! All integers are little-endian. Only the engine writes; order entry and the stream store read.

use lockstep_record::Scale;
use lockstep_record::event::{ConnectionEnd, Control, FeatureChange, LoginRejectReason, Refusal};
use lockstep_record::{
    ConnectionEpoch, Gateway, InstrumentId, Price, ResumeRefusal, Sequence, SessionId, StreamNumber, Timestamp,
};

pub const TAG_MESSAGE: u32 = 1;
pub const TAG_CONTROL: u32 = 2;
pub const TAG_SCAN: u32 = 3;
pub const MESSAGE_HEADER: usize = 16;
pub const CONTROL_LENGTH: usize = 64;

/// A sequenced message as read from the ring.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Message<'a> {
    pub number: StreamNumber,
    pub session: SessionId,
    /// SoupBinTCP packet, including its header.
    pub packet: &'a [u8],
}

/// Writes the header of a message. Its packet of `length` bytes follows.
#[inline]
pub fn write_message_header(out: &mut [u8], session: SessionId, number: StreamNumber, length: usize) {
    out[0..8].copy_from_slice(&number.0.to_le_bytes());
    out[8..12].copy_from_slice(&session.0.to_le_bytes());
    out[12..16].copy_from_slice(&(length as u32).to_le_bytes());
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?))
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

/// Reads a message frame. `None` if it is another kind of frame.
#[inline]
pub fn read_message(payload: &[u8]) -> Option<Message<'_>> {
    let length = u32_at(payload, 12)? as usize;
    Some(Message {
        number: StreamNumber(u64_at(payload, 0)?),
        session: SessionId(u32_at(payload, 8)?),
        packet: payload.get(MESSAGE_HEADER..MESSAGE_HEADER + length)?,
    })
}

/// An order of `session` has visited so many orders or price levels in vain, in search of its minimum quantity.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Scan {
    pub session: SessionId,
    pub visits: u32,
}

pub fn write_scan(scan: Scan) -> [u8; 8] {
    (u64::from(scan.visits) << 32 | u64::from(scan.session.0)).to_le_bytes()
}

/// Reads a scan frame. `None` if it is too short.
pub fn read_scan(payload: &[u8]) -> Option<Scan> {
    Some(Scan { session: SessionId(u32_at(payload, 0)?), visits: u32_at(payload, 4)? })
}

#[derive(Default)]
struct Flat {
    kind: u16,
    gateway: u16,
    session: u32,
    epoch: u32,
    small: u32,
    wide: u64,
    first: u64,
    next: u64,
    name: [u8; 10],
    requests: u64,
}

/// Panics for a control about balances, which has no frame.
pub fn write_control(control: &Control) -> [u8; CONTROL_LENGTH] {
    let flat = flatten(control);
    let mut out = [0; CONTROL_LENGTH];
    out[0..2].copy_from_slice(&flat.kind.to_le_bytes());
    out[2..4].copy_from_slice(&flat.gateway.to_le_bytes());
    out[4..8].copy_from_slice(&flat.session.to_le_bytes());
    out[8..12].copy_from_slice(&flat.epoch.to_le_bytes());
    out[12..16].copy_from_slice(&flat.small.to_le_bytes());
    out[16..24].copy_from_slice(&flat.wide.to_le_bytes());
    out[24..32].copy_from_slice(&flat.first.to_le_bytes());
    out[32..40].copy_from_slice(&flat.next.to_le_bytes());
    out[40..50].copy_from_slice(&flat.name);
    out[56..64].copy_from_slice(&flat.requests.to_le_bytes());
    out
}

fn flatten(control: &Control) -> Flat {
    match *control {
        Control::LoginAccepted { gateway, connection, session, epoch, session_name, first_number, next_number } => {
            Flat {
                kind: 1,
                gateway: gateway.0,
                session: session.0,
                epoch: epoch.0,
                small: 0,
                wide: connection,
                first: first_number.0,
                next: next_number.0,
                name: session_name,
                requests: 0,
            }
        }
        Control::LoginRejected { gateway, connection, reason } => {
            Flat { kind: 2, gateway: gateway.0, small: reason as u32, wide: connection, ..Flat::default() }
        }
        Control::ConnectionEnded { gateway, connection, session, epoch, why } => Flat {
            kind: 3,
            gateway: gateway.0,
            session: session.0,
            epoch: epoch.0,
            small: match why {
                ConnectionEnd::Superseded => 1,
                ConnectionEnd::Logout => 2,
                ConnectionEnd::Operator => 3,
                ConnectionEnd::Resumed => 4,
            },
            wide: connection,
            ..Flat::default()
        },
        Control::DayOpened { date, midnight, session_name } => {
            Flat { kind: 4, small: date, wide: midnight, name: session_name, ..Flat::default() }
        }
        Control::DayRolled { date, midnight, session_name } => {
            Flat { kind: 17, small: date, wide: midnight, name: session_name, ..Flat::default() }
        }
        Control::DayClosed { session_name } => Flat { kind: 5, name: session_name, ..Flat::default() },
        Control::OperatorResult { request, sequence, refusal } => Flat {
            kind: 6,
            small: refusal.map_or(0, |why| why as u32),
            wide: request,
            first: sequence.0,
            ..Flat::default()
        },
        Control::FeatureChanged { feature, instrument, before, after, at, why, refusal } => Flat {
            kind: 10,
            gateway: refusal.map_or(0, |why| why as u16),
            session: feature,
            epoch: instrument.0,
            small: why as u32,
            wide: before,
            first: after,
            next: at.0,
            ..Flat::default()
        },
        Control::InstrumentState { .. }
        | Control::InstrumentExpired { .. }
        | Control::InstrumentSettled { .. }
        | Control::Indication { .. }
        | Control::Uncrossed { .. } => flatten_market(control),
        Control::Resumed { .. } | Control::ResumeRefused { .. } | Control::RequestsConfirmed { .. } => {
            flatten_link(control)
        }
        Control::CancelOnly { until } => Flat { kind: 30, wide: until.0, ..Flat::default() },
        Control::TradeSettled(_) | Control::Transferred(_) | Control::TransferReported(_) => {
            unreachable!("the sink drops {control:?}")
        }
    }
}

/// Encodes a control event about a link of a gateway process.
fn flatten_link(control: &Control) -> Flat {
    match *control {
        Control::Resumed { gateway, connection, session, epoch, session_name, first_number, next_number, requests } => {
            Flat {
                kind: 27,
                gateway: gateway.0,
                session: session.0,
                epoch: epoch.0,
                small: 0,
                wide: connection,
                first: first_number.0,
                next: next_number.0,
                name: session_name,
                requests,
            }
        }
        Control::ResumeRefused { gateway, connection, reason } => {
            Flat { kind: 28, gateway: gateway.0, small: reason as u32, wide: connection, ..Flat::default() }
        }
        Control::RequestsConfirmed { gateway, connection, token, requests } => {
            Flat { kind: 29, gateway: gateway.0, wide: connection, first: token, requests, ..Flat::default() }
        }
        _ => Flat::default(),
    }
}

/// Encodes a control event about an instrument. The session field holds the instrument id.
fn flatten_market(control: &Control) -> Flat {
    match *control {
        Control::InstrumentState { instrument, state } => {
            Flat { kind: 7, session: instrument.0, small: u32::from(state), ..Flat::default() }
        }
        Control::Indication { instrument, price, quantity, imbalance, imbalance_side } => Flat {
            kind: 8,
            session: instrument.0,
            small: u32::from(imbalance_side),
            wide: price.0.cast_unsigned(),
            first: quantity,
            next: imbalance,
            ..Flat::default()
        },
        Control::Uncrossed { instrument, price, quantity, cross_type, scale } => Flat {
            kind: 9,
            session: instrument.0,
            small: u32::from(cross_type),
            wide: price.0.cast_unsigned(),
            first: quantity,
            next: u16::from_le_bytes(scale.to_bytes()).into(),
            ..Flat::default()
        },
        Control::InstrumentExpired { instrument } => Flat { kind: 25, session: instrument.0, ..Flat::default() },
        Control::InstrumentSettled { instrument, price } => {
            Flat { kind: 26, session: instrument.0, wide: price.0.cast_unsigned(), ..Flat::default() }
        }
        _ => Flat::default(),
    }
}

/// Decodes a refusal code; 0 = none.
fn refusal(number: u16) -> Option<Option<Refusal>> {
    match number {
        0 => Some(None),
        why => Refusal::from_u16(why).map(Some),
    }
}

/// Reads a control frame. `None` if it is another kind of frame.
pub fn read_control(payload: &[u8]) -> Option<Control> {
    if payload.len() != CONTROL_LENGTH {
        return None;
    }
    let gateway = Gateway(u16::from_le_bytes([payload[2], payload[3]]));
    let session = SessionId(u32_at(payload, 4)?);
    let epoch = ConnectionEpoch(u32_at(payload, 8)?);
    let small = u32_at(payload, 12)?;
    let wide = u64_at(payload, 16)?;
    let session_name: [u8; 10] = payload[40..50].try_into().ok()?;
    Some(match u16::from_le_bytes([payload[0], payload[1]]) {
        1 => Control::LoginAccepted {
            gateway,
            connection: wide,
            session,
            epoch,
            session_name,
            first_number: StreamNumber(u64_at(payload, 24)?),
            next_number: StreamNumber(u64_at(payload, 32)?),
        },
        2 => Control::LoginRejected {
            gateway,
            connection: wide,
            reason: LoginRejectReason::from_u8(u8::try_from(small).ok()?)?,
        },
        3 => Control::ConnectionEnded {
            gateway,
            connection: wide,
            session,
            epoch,
            why: match small {
                1 => ConnectionEnd::Superseded,
                2 => ConnectionEnd::Logout,
                3 => ConnectionEnd::Operator,
                4 => ConnectionEnd::Resumed,
                _ => return None,
            },
        },
        27 => Control::Resumed {
            gateway,
            connection: wide,
            session,
            epoch,
            session_name,
            first_number: StreamNumber(u64_at(payload, 24)?),
            next_number: StreamNumber(u64_at(payload, 32)?),
            requests: u64_at(payload, 56)?,
        },
        28 => Control::ResumeRefused {
            gateway,
            connection: wide,
            reason: ResumeRefusal::from_u8(u8::try_from(small).ok()?)?,
        },
        29 => Control::RequestsConfirmed {
            gateway,
            connection: wide,
            token: u64_at(payload, 24)?,
            requests: u64_at(payload, 56)?,
        },
        30 => Control::CancelOnly { until: Timestamp(wide) },
        4 => Control::DayOpened { date: small, midnight: wide, session_name },
        17 => Control::DayRolled { date: small, midnight: wide, session_name },
        5 => Control::DayClosed { session_name },
        6 => Control::OperatorResult {
            request: wide,
            sequence: Sequence(u64_at(payload, 24)?),
            refusal: refusal(u16::try_from(small).ok()?)?,
        },
        7 => Control::InstrumentState { instrument: InstrumentId(session.0), state: u8::try_from(small).ok()? },
        8 => Control::Indication {
            instrument: InstrumentId(session.0),
            price: Price(wide.cast_signed()),
            quantity: u64_at(payload, 24)?,
            imbalance: u64_at(payload, 32)?,
            imbalance_side: u8::try_from(small).ok()?,
        },
        9 => Control::Uncrossed {
            instrument: InstrumentId(session.0),
            price: Price(wide.cast_signed()),
            quantity: u64_at(payload, 24)?,
            cross_type: u8::try_from(small).ok()?,
            scale: Scale::from_bytes(u16::try_from(u64_at(payload, 32)?).ok()?.to_le_bytes())?,
        },
        25 => Control::InstrumentExpired { instrument: InstrumentId(session.0) },
        26 => Control::InstrumentSettled { instrument: InstrumentId(session.0), price: Price(wide.cast_signed()) },
        10 => Control::FeatureChanged {
            feature: session.0,
            instrument: InstrumentId(epoch.0),
            before: wide,
            after: u64_at(payload, 24)?,
            at: Timestamp(u64_at(payload, 32)?),
            why: FeatureChange::from_u8(small as u8)?,
            refusal: refusal(gateway.0)?,
        },
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_round_trip() {
        let gateway = Gateway(1);
        let connection = 0xAB00_0000_0001;
        let session = SessionId(3);
        let epoch = ConnectionEpoch(9);
        let session_name = *b"  20261121";
        let controls = [
            Control::LoginAccepted {
                gateway,
                connection,
                session,
                epoch,
                session_name,
                first_number: StreamNumber(4),
                next_number: StreamNumber(77),
            },
            Control::LoginRejected { gateway, connection, reason: LoginRejectReason::SessionNotAvailable },
            Control::ConnectionEnded { gateway, connection, session, epoch, why: ConnectionEnd::Superseded },
            Control::ConnectionEnded { gateway, connection, session, epoch, why: ConnectionEnd::Resumed },
            Control::Resumed {
                gateway,
                connection,
                session,
                epoch,
                session_name,
                first_number: StreamNumber(4),
                next_number: StreamNumber(77),
                requests: 1 << 40,
            },
            Control::ResumeRefused { gateway, connection, reason: ResumeRefusal::GraceOver },
            Control::RequestsConfirmed { gateway, connection, token: u64::MAX, requests: 64 },
            Control::CancelOnly { until: Timestamp(1 << 60) },
            Control::DayOpened { date: 20_261_121, midnight: 5, session_name },
            Control::DayRolled { date: 20_261_122, midnight: 6, session_name },
            Control::DayClosed { session_name },
            Control::OperatorResult { request: u64::MAX, sequence: Sequence(9), refusal: None },
            Control::OperatorResult { request: 1, sequence: Sequence(10), refusal: Some(Refusal::BoundLowered) },
            Control::InstrumentState { instrument: InstrumentId(65_535), state: b'V' },
            Control::InstrumentExpired { instrument: InstrumentId(u32::MAX) },
            Control::InstrumentSettled { instrument: InstrumentId(70_000), price: Price(-525) },
            Control::Indication {
                instrument: InstrumentId(1),
                price: Price(-1),
                quantity: 1 << 40,
                imbalance: 7,
                imbalance_side: b'S',
            },
            Control::Uncrossed {
                instrument: InstrumentId(2),
                price: Price(10_000),
                quantity: 1 << 41,
                cross_type: b'O',
                scale: Scale::new(2, -5).unwrap(),
            },
            Control::FeatureChanged {
                feature: 3,
                instrument: InstrumentId(u32::MAX),
                before: u64::MAX,
                after: 1 << 40,
                at: Timestamp(1 << 60),
                why: FeatureChange::Reverted,
                refusal: None,
            },
            Control::FeatureChanged {
                feature: 1,
                instrument: InstrumentId(0),
                before: 7,
                after: 7,
                at: Timestamp(0),
                why: FeatureChange::Dropped,
                refusal: Some(Refusal::FeatureLot),
            },
        ];
        for control in controls {
            assert_eq!(read_control(&write_control(&control)), Some(control));
        }
        assert_eq!(read_control(&[0; CONTROL_LENGTH]), None);
    }

    #[test]
    fn messages_round_trip() {
        let mut frame = [0u8; MESSAGE_HEADER + 3];
        write_message_header(&mut frame, SessionId(2), StreamNumber(8), 3);
        frame[MESSAGE_HEADER..].copy_from_slice(b"abc");
        let message = read_message(&frame).unwrap();
        assert_eq!((message.session.0, message.number.0, message.packet), (2, 8, &b"abc"[..]));
        assert_eq!(read_message(&frame[..10]), None);
    }
}
