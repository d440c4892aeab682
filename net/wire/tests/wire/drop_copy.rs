//! The drop copy messages against their tables in docs/reference/drop-copy.md.

use lockstep_record::{Amount, ClientOrderId, FirmId};
use lockstep_wire::Fee;
use lockstep_wire::drop_copy::{Balance, DropCopyError, Message, Outcome, Report, Settlement, SystemEvent, Transfer};
use std::assert_matches;

const GUIDE: &str = include_str!("../../../../docs/reference/drop-copy.md");

/// The offset, the width and the name of each field after the type, in the table under this heading.
fn fields(heading: &str) -> Vec<(usize, usize, &'static str)> {
    let section = GUIDE.split("### ").find(|it| it.starts_with(heading));
    let row = |line: &'static str| {
        let mut cells = line.split('|').skip(1).map(str::trim);
        let offset = cells.next()?.parse().ok()?;
        let width = cells.next()?.parse().ok()?;
        Some((offset, width, cells.next()?))
    };
    section.unwrap().lines().filter_map(row).skip(1).collect()
}

fn values(bytes: &[u8]) -> String {
    match Message::parse(bytes).unwrap() {
        Message::Report(view) => {
            assert_eq!(view.values().encode(), bytes[..Report::LENGTH]);
            format!("{:?}", view.values())
        }
        Message::SystemEvent(view) => format!("{:?}", view.values()),
        Message::Transfer(view) => format!("{:?}", view.values()),
        Message::Balance(view) => format!("{:?}", view.values()),
        Message::Outcome(view) => format!("{:?}", view.values()),
        Message::Settlement(view) => format!("{:?}", view.values()),
        Message::Unknown(letter) => panic!("type {letter}"),
    }
}

#[test]
fn each_byte_belongs_to_the_documented_field() {
    for (heading, letter, length) in [
        ("Report", Report::TYPE, Report::LENGTH),
        ("System Event", SystemEvent::TYPE, SystemEvent::LENGTH),
        ("Transfer", Outcome::TYPE, Outcome::LENGTH),
        ("Balance", Balance::TYPE, Balance::LENGTH),
        ("Settlement", Settlement::TYPE, Settlement::LENGTH),
    ] {
        let zeros = [vec![letter], vec![0; length - 1]].concat();
        let mut end = 1;
        for (offset, width, name) in fields(heading) {
            assert_eq!(offset, end, "{name}");
            end += width;
            for at in offset..end {
                let mut bytes = zeros.clone();
                bytes[at] = 1;
                let before = values(&zeros);
                let after = values(&bytes);
                let same = before.bytes().zip(after.bytes()).take_while(|(a, b)| a == b);
                let (start, _) = after[..same.count()].rsplit_once(':').unwrap();
                assert!(start.ends_with(&format!(" {name}")), "byte {at}: {after}");
            }
        }
        assert_eq!(end, length);
    }
}

#[test]
fn longer_and_unknown_messages_are_accepted_and_shorter_ones_are_not() {
    let bytes = [Report::TYPE; Report::LENGTH + 8];
    assert_eq!(values(&bytes), values(&bytes[..Report::LENGTH]));
    assert_matches!(Message::parse(b"?"), Ok(Message::Unknown(b'?')));
    assert_eq!(Message::parse(b"").unwrap_err(), DropCopyError::Empty);
    assert_matches!(Message::parse(&[Transfer::TYPE; Transfer::LENGTH]), Ok(Message::Transfer(_)));
    assert_matches!(Message::parse(&[Outcome::REFUSED; Outcome::LENGTH]), Ok(Message::Outcome(_)));
    let short = Message::parse(&bytes[..Report::LENGTH - 1]).unwrap_err();
    assert_eq!(short.to_string(), "drop copy message 'X' of 120 bytes; it must have at least 121");
}

#[test]
fn a_fee_follows_the_fields_of_a_report() {
    let fee_of = |tail: &[u8]| {
        let bytes = [&[Report::TYPE; Report::LENGTH], tail].concat();
        let Ok(Message::Report(view)) = Message::parse(&bytes) else { panic!("{bytes:?}") };
        view.fee().inspect(|fee| assert_eq!(view.values().encode_with_fee(*fee)[..], bytes))
    };
    let tail = [&b"USD     "[..], &[0; 14], &[1, 2]].concat();
    assert_eq!(fee_of(&tail), Some(Fee { asset: *b"USD     ", amount: Amount(258) }));
    // A later release that appends fields to every report leaves the asset blank.
    assert_eq!([fee_of(&[]), fee_of(&tail[..23]), fee_of(&[b' '; 32])], [None; 3]);
}

#[test]
fn a_long_client_order_id_follows_the_firm_id() {
    let fee = Fee { asset: *b"USD     ", amount: Amount(258) };
    let funded = [&b"USD     "[..], &[0; 14], &[1, 2], b"BTC     USD     "].concat();
    let blank = [&[b' '; 8][..], &[0; 16], &[b' '; 16]].concat();
    let id = ClientOrderId::new("long").unwrap();
    for (funding, fields) in [(Some((fee, [*b"BTC     ", *b"USD     "])), funded), (None, blank)] {
        let bytes = [&[Report::TYPE; 121][..], &fields, &[1, 2, 3, 4], &[4], b"long", &[b' '; 60]].concat();
        let Ok(Message::Report(view)) = Message::parse(&bytes) else { panic!("{bytes:?}") };
        assert_eq!((view.fee(), view.assets()), funding.unzip());
        assert_eq!(view.long_client_order_id().as_bytes(), b"long");
        assert_eq!(view.values().encode_with_id(funding, FirmId(0x0102_0304), &id)[..], bytes);
    }
}
