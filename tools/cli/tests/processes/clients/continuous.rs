//! Clients of a venue that never closes: one connection across rolls, and a stream that was trimmed.

use crate::support::bypass::{bypass_plan, wire};
use crate::support::calendar::{continuous, roll};
use crate::support::fixture::{Fixture, plan, stop_cleanly};
use crate::support::raw::{Packet, Raw, bid, gtc, login_packet, user_ref_of};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueDir;
use lockstep_admin_api::client::AdminClient;
use lockstep_admin_api::protocol::{BypassStatus, Command};
use lockstep_client::OrderId;
use lockstep_record::{Price, Quantity};
use std::net::SocketAddr;

/// The type and the UserRefNum of the next message.
fn next(client: &mut Raw) -> (char, Option<u32>) {
    let (_, payload) = client.receive();
    (char::from(payload[0]), user_ref_of(&payload))
}

/// `Raw` never reconnects, and panics at End of Session. `before_roll` may exchange messages.
fn trade_across_rolls(address: SocketAddr, directory: &VenueDir, mut before_roll: impl FnMut(&mut Raw)) {
    let mut client = Raw::logged_in(address, directory, 1, 0);
    client.message(&gtc(1));
    assert_eq!(next(&mut client), ('A', Some(1)));
    for number in [1 << 31, u32::MAX, 2] {
        if number == 2 {
            client.message(&bid(1));
            assert_eq!(next(&mut client), ('J', Some(1)), "the GTC order has this number");
        }
        client.message(&bid(number));
        assert_eq!(next(&mut client), ('A', Some(number)));
        before_roll(&mut client);
        roll(directory);
        assert_eq!(next(&mut client), ('S', None));
        assert_eq!(next(&mut client), ('C', Some(number)), "the day order expires");
        // A request from before the roll is still recognised when it is resent.
        client.message(&bid(number));
    }
    let mut seller = Raw::logged_in(address, directory, 2, 0);
    seller.message(&crate::support::raw::order(1, lockstep_record::Side::Sell, 10_000));
    assert_eq!(next(&mut client), ('E', Some(1)));
}

#[test]
fn one_connection_outlasts_rolls_and_its_user_ref_nums() {
    let (fixture, venue) = Fixture::serving(continuous(plan()));
    trade_across_rolls(venue.address, &fixture.directory, |_| {});
    stop_cleanly(venue);
}

#[test]
fn one_bypassed_connection_outlasts_rolls() {
    let Some(wire) = wire() else { return };
    let (fixture, venue) = Fixture::serving(continuous(bypass_plan("required")));
    let mut admin = AdminClient::connect_within(&fixture.directory.admin_socket(), TIMEOUT).expect("the admin socket");
    let until_bypassed = |client: &mut Raw| {
        wait_until("the session is bypassed", || {
            client.message(b"Q");
            assert_eq!(next(client).0, 'Q');
            // A takeover needs a quiet moment.
            std::thread::sleep(std::time::Duration::from_millis(50));
            let status: BypassStatus = admin.ask(Command::ShowBypass, None).expect("the status");
            status.sessions.iter().any(|it| it.session == 1 && it.bypass)
        });
    };
    let trade = || trade_across_rolls(venue.address, &fixture.directory, until_bypassed);
    wire.as_client(trade).expect("the client namespace");
    stop_cleanly(venue);
}

#[test]
fn a_trader_whose_messages_were_trimmed_has_its_orders_restated() {
    const ORDERS: u32 = 1_500;
    let (fixture, venue) = Fixture::serving(continuous(plan()));
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 0);
    (1..=ORDERS).for_each(|number| client.message(&gtc(number)));
    client.receive_for(b'A', ORDERS);
    client.hang_up();
    (0..3).for_each(|_| roll(directory));
    wait_until("the first day is trimmed", || {
        // Faster logins would exhaust the user's limit (`logins.login_period`).
        std::thread::sleep(std::time::Duration::from_millis(500));
        let mut client = Raw::connect(venue.address);
        client.send(&login_packet(&directory.login(1, 1).expect("login")));
        matches!(client.next_packet(), Packet::Debug(text) if text.starts_with("first available"))
    });
    let mut flow = directory.flow_of_first(1, 5).expect("a trader");
    flow.connect(venue.address, TIMEOUT).expect("a login");
    let trader = &flow.traders().traders()[0];
    assert_eq!(trader.orders().live_count(), ORDERS as usize);
    let order = trader.orders().get(OrderId::new(ORDERS)).expect("the last order");
    assert_eq!((&order.symbol, order.price, order.open), (b"AAPL    ", Price(10_000), Quantity(100)));
    assert_eq!(trader.next_user_ref(), ORDERS + 1);
    stop_cleanly(venue);
}
