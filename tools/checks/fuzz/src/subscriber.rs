//! Fuzz targets for the client's feed handler and order book, with nodes that may send anything.

use crate::bytes::Script;
use lockstep_client::feed::{Action, Book, FeedEvent, FeedHandler, LinkId, Start, Subscription};
use lockstep_client::{Login, Side};
use lockstep_random::Random;
use lockstep_record::ouch::side;
use lockstep_wire::itch::{
    AddAttributedOrder, AddOrder, CrossTrade, EndOfSnapshot, InstrumentReference, Message, OrderCancel, OrderDelete,
    OrderExecuted, OrderExecutedWithPrice, OrderReplace, StockDirectory, SystemEvent, Trade, TradingAction,
};
use lockstep_wire::soup::{packet_type, reject_code};
use lockstep_wire::{mold, soup};

/// Scripts of random bytes.
fn random_seeds() -> Vec<Vec<u8>> {
    let mut random = Random(1);
    (0..32).map(|_| (0..2048).map(|_| random.next() as u8).collect()).collect()
}

/// Whatever arrives, numbers skip only where an event says so and never go back, no session is entered
/// twice, and a link has one connection at a time.
pub mod feed_handler {
    use super::*;

    const SESSIONS: [[u8; 10]; 6] =
        [*b"  20261217", *b"  20261217", *b"  20261217", *b"  20261218", *b"BZX01K7Q2X", *b"     OTHER"];
    const REFUSALS: [&[u8]; 4] = [
        b"first available sequence number 200 of session 20261217",
        b"unknown session 20261217",
        b"unknown session 20261217 at sequence number 9: it ended before 7",
        b"try again",
    ];

    #[derive(Default)]
    struct Application {
        sessions: Vec<[u8; 10]>,
        next_number: u64,
    }

    impl Application {
        fn handle(&mut self, event: FeedEvent<'_>) {
            match event {
                FeedEvent::Message { number, .. } => {
                    assert_eq!(number, self.next_number);
                    self.next_number += 1;
                }
                FeedEvent::Reset { session, next_number } => {
                    if self.sessions.last() == Some(&session) {
                        assert!(next_number >= self.next_number);
                    } else {
                        // The handler remembers 64 names.
                        assert!(!self.sessions.iter().rev().take(64).any(|it| *it == session));
                        self.sessions.push(session);
                    }
                    self.next_number = next_number;
                }
                FeedEvent::Lost { first_number, next_number } => {
                    assert!(first_number == self.next_number && next_number > first_number);
                    self.next_number = next_number;
                }
                _ => {}
            }
        }
    }

    fn frame(packet_type: u8, payload: &[u8]) -> Vec<u8> {
        let length = (payload.len() as u16 + 1).to_be_bytes();
        [&length[..], &[packet_type], payload].concat()
    }

    /// Mostly near the handler's position.
    fn number(script: &mut Script<'_>, next: u64) -> u64 {
        match script.u8() {
            0 => script.u64(),
            1 => u64::MAX - u64::from(script.u8() % 4),
            2..=127 => next,
            near => next.wrapping_add(u64::from(near % 12)).wrapping_sub(4),
        }
    }

    fn accepted(script: &mut Script<'_>, number: u64) -> Vec<u8> {
        let mut packet = vec![0; soup::LOGIN_ACCEPTED_FRAME_LENGTH];
        soup::encode_login_accepted(&script.pick(&SESSIONS), number, &mut packet);
        packet
    }

    fn tcp_bytes(script: &mut Script<'_>, next: u64) -> Vec<u8> {
        let number = number(script, next);
        match script.u8() % 12 {
            0..=2 => accepted(script, number),
            3..=4 => {
                let mut end = [0; EndOfSnapshot::LENGTH];
                let next_number = number.max(1);
                EndOfSnapshot { next_number }.encode(&mut end);
                let body = vec![InstrumentReference::TYPE; script.pick(&[1, 300, 300])];
                [
                    accepted(script, 1),
                    frame(packet_type::SEQUENCED_DATA, &body),
                    frame(packet_type::SEQUENCED_DATA, &end),
                ]
                .concat()
            }
            5..=8 => frame(
                packet_type::SEQUENCED_DATA,
                &[script.pick(&[AddOrder::TYPE, StockDirectory::TYPE, SystemEvent::TYPE, EndOfSnapshot::TYPE])],
            ),
            9 => frame(
                script.pick(&[
                    packet_type::SERVER_HEARTBEAT,
                    packet_type::SERVER_HEARTBEAT,
                    packet_type::END_OF_SESSION,
                ]),
                b"",
            ),
            10 => [
                frame(packet_type::DEBUG, script.pick(&REFUSALS)),
                frame(packet_type::LOGIN_REJECTED, &[reject_code::SESSION_NOT_AVAILABLE]),
            ]
            .concat(),
            _ => {
                let length = script.u8() % 64;
                script.take(length.into()).to_vec()
            }
        }
    }

    fn datagram(script: &mut Script<'_>, next: u64) -> Vec<u8> {
        let session = script.pick(&SESSIONS);
        let number = number(script, next);
        match script.u8() {
            0..=3 => mold::end_of_session(&session, number).to_vec(),
            length @ 4..=40 => script.take(length.into()).to_vec(),
            count => {
                let mut packet = mold::PacketBuilder::new(&session, number);
                (0..count % 5)
                    .for_each(|_| assert!(packet.push(&[script.pick(&[AddOrder::TYPE, StockDirectory::TYPE])])));
                packet.as_bytes().to_vec()
            }
        }
    }

    fn subscription(script: &mut Script<'_>) -> Subscription {
        let nodes = [1, 2].map(|port| ([127, 0, 0, 1], port).into());
        let login = Login::new("CLEAR", "SECRET", 1).expect("valid credentials");
        let mut subscription = match script.u8() % 3 {
            0 => Subscription::tcp(&nodes),
            1 => Subscription::multicast(&nodes),
            _ => Subscription::drop_copy(&nodes, login),
        };
        subscription.start = script.pick(&[Start::Snapshot, Start::Number(0), Start::Number(3)]);
        subscription.limits.buffer_bytes_max = script.pick(&[0, 500, 1 << 20]);
        subscription
    }

    pub fn run(data: &[u8]) {
        let mut script = Script(data);
        let mut handler = FeedHandler::new(subscription(&mut script), 0);
        let mut application = Application::default();
        let emit = &mut |event: FeedEvent<'_>| application.handle(event);
        let mut now_ns = 0;
        let mut is_open = [false; 2];
        while !script.is_empty() {
            let link = script.pick(&[LinkId::Main, LinkId::Main, LinkId::Reference]);
            let next = handler.next_number();
            match script.u8() % 32 {
                0 => handler.resync(),
                1 => handler.handle_closed(link, String::new(), now_ns),
                2..=7 => now_ns += 1 << (script.u8() % 16 + 18),
                8..=19 => handler.handle_datagram(&datagram(&mut script, next), now_ns, emit),
                _ => {
                    let bytes = tcp_bytes(&mut script, next);
                    handler.handle_connected(link, now_ns);
                    assert!(handler.handle_bytes(link, &bytes, now_ns, emit) <= bytes.len());
                }
            }
            handler.handle_timers(now_ns, emit);
            assert!(handler.deadline_ns(now_ns) > now_ns, "it would spin");
            while let Some(action) = handler.poll_action() {
                match action {
                    Action::Connect(link, _) => {
                        assert!(!std::mem::replace(&mut is_open[link as usize], true));
                    }
                    Action::Close(link) => assert!(std::mem::take(&mut is_open[link as usize])),
                    Action::Send(link, _) => assert!(is_open[link as usize]),
                    Action::Request(_, request) => assert!(request.count > 0),
                }
            }
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        random_seeds()
    }
}

/// After any message, the book's index, queues and level totals agree.
pub mod itch_book {
    use super::*;

    /// A message of the right length. Most of its numbers are small, so that messages refer to each other.
    fn message(script: &mut Script<'_>) -> Vec<u8> {
        let message_type = script.pick(&[
            StockDirectory::TYPE,
            AddOrder::TYPE,
            AddOrder::TYPE,
            AddOrder::TYPE,
            AddAttributedOrder::TYPE,
            OrderExecuted::TYPE,
            OrderExecutedWithPrice::TYPE,
            OrderCancel::TYPE,
            OrderDelete::TYPE,
            OrderReplace::TYPE,
            OrderReplace::TYPE,
            Trade::TYPE,
            CrossTrade::TYPE,
            TradingAction::TYPE,
        ]);
        let layout = Message::MESSAGES.iter().find(|it| it.0 == message_type);
        let mut message = vec![0; layout.expect("an ITCH message").1];
        (message[0], message[2]) = (message_type, script.u8() % 2);
        // The last bytes of its references, quantity and price.
        let fields: &[usize] = match message_type {
            AddOrder::TYPE | AddAttributedOrder::TYPE | Trade::TYPE => &[18, 23, 35],
            OrderExecuted::TYPE | OrderExecutedWithPrice::TYPE | OrderCancel::TYPE => &[18, 22],
            OrderReplace::TYPE => &[18, 26, 30, 34],
            OrderDelete::TYPE | CrossTrade::TYPE => &[18],
            _ => &[],
        };
        fields.iter().for_each(|at| message[*at] = script.u8() % 8);
        if [AddOrder::TYPE, AddAttributedOrder::TYPE].contains(&message_type) {
            message[19] = script.pick(&[side::BUY, side::SELL]);
        }
        if script.u8() < 32 {
            let at = usize::from(script.u8()) % message.len();
            message[at] = script.u8();
        }
        message
    }

    fn check(book: &Book) {
        let mut order_count = 0;
        for instrument in book.instruments() {
            for side in [Side::Buy, Side::Sell] {
                let mut orders = instrument.orders(side);
                for level in instrument.levels(side) {
                    let mut quantity = 0;
                    for order in orders.by_ref().take(level.order_count) {
                        assert_eq!(book.order(order.reference), Some(order));
                        assert!(order.price == level.price && !order.quantity.is_zero());
                        quantity += u64::from(order.quantity);
                    }
                    assert!(quantity == level.quantity && quantity > 0);
                    order_count += level.order_count;
                }
            }
        }
        assert_eq!(order_count, book.order_count());
    }

    pub fn run(data: &[u8]) {
        let mut script = Script(data);
        let mut book = Book::default();
        let _ = book.apply(data);
        while !script.is_empty() {
            let _ = book.apply(&message(&mut script));
            check(&book);
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        random_seeds()
    }
}
