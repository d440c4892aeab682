//! The options LongClOrdID and KeepPriority in random order flow. `scenarios/client-options.txt` has the messages.

use crate::common::flow::{Mix, step};
use crate::common::oracle::fault::Fault;
use crate::common::pair::{BOUNDS, Pair};
use crate::common::*;
use lockstep_core::inspect::OrderView;
use lockstep_record::command::AccountQuery;
use lockstep_record::event::UserRef;
use lockstep_record::{ClientOrderId, PartTag, Quantity};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

fn orders(driver: &Driver) -> Vec<OrderView> {
    driver.machine.sessions().flat_map(|it| driver.machine.open_orders(it.session)).collect()
}

/// The long id that belongs to a ClOrdID. Every third order has none.
fn long_id(short: &[u8; 14]) -> ClientOrderId {
    let number: usize = str::from_utf8(short).unwrap().parse().unwrap();
    let id = if number.is_multiple_of(3) {
        String::new()
    } else {
        format!("{number:x>width$}", width = (number % 70).min(ClientOrderId::LENGTH_MAX))
    };
    ClientOrderId::new(id).unwrap_or_default()
}

/// Calls `check` after each random command, with a venue whose orders have long ids and one whose orders have none.
fn for_each_state(mut check: impl FnMut(usize, &mut Driver, &Driver)) {
    let mut runner = TestRunner::deterministic();
    for (round, mix) in [Mix::Stops, Mix::Auctions, Mix::Allocations, Mix::Pegs].repeat(3).into_iter().enumerate() {
        let mut plain = Pair::new(Fault::None, BOUNDS[round % 2], round as u16);
        plain.send(&activate("corrections_0_3", 1)).unwrap();
        plain.send(&activate("corrections_0_4", 1)).unwrap();
        let mut named = plain.driver.copy();
        for number in 0..400 {
            let step = step().new_tree(&mut runner).unwrap().current();
            let step = if round % 3 == 0 { step } else { step.about_depth() };
            let mut command = step.command_of(&plain.oracle, mix);
            let short = format!("{number:014}").into_bytes().try_into().unwrap();
            let mut id = long_id(&short);
            match &mut command.request {
                Request::EnterOrder(body) => body.client_order_id = short,
                Request::ReplaceOrder(body) => body.client_order_id = short,
                _ => id = ClientOrderId::NONE,
            }
            plain.send(&command).unwrap();
            named.send(&[if id.is_none() {
                command
            } else {
                command.option(PartTag::LONG_CLIENT_ORDER_ID, id.as_bytes())
            }]);
            check(number, &mut named, &plain.driver);
        }
    }
}

/// Slots are reused, stops trigger, icebergs are refreshed and days begin.
#[test]
fn a_live_order_has_the_id_of_its_last_request_and_the_id_changes_nothing_else() {
    let mut named_count = 0;
    for_each_state(|number, named, plain| {
        if number % 16 == 0 {
            named.reload().unwrap();
        }
        let with_id = |order: OrderView| OrderView { long_client_order_id: long_id(&order.client_order_id), ..order };
        let expected = Vec::from_iter(orders(plain).into_iter().map(with_id));
        assert_eq!(orders(named), expected);
        named_count += expected.iter().filter(|order| !order.long_client_order_id.is_none()).count();
    });
    assert!(named_count > 10_000, "{named_count}");
}

#[test]
fn a_replace_that_keeps_the_priority_has_the_effect_of_a_modify() {
    let mut compared = 0;
    for_each_state(|number, named, _| {
        let live = orders(named);
        // A view has the working price of a pegged order, and a replace needs its limit. Such orders are hidden.
        let reducible = Vec::from_iter(
            live.iter().filter(|it| it.open >= Quantity(20) && it.display != b'N' && !it.price.is_market()),
        );
        let Some(order) = reducible.get(number % reducible.len().max(1)).filter(|_| number % 4 == 0) else { return };
        let epoch = named.machine.session(order.session).unwrap().epoch.0;
        let on_channel = |request: Request| {
            command(order.session.0, epoch, request).option(PartTag::USER_REF_IDX, [order.user_ref.index])
        };
        let total = order.executed + order.open - Quantity(10);
        let mut modified = named.copy();
        let output = modified.send(&[on_channel(modify(order.user_ref.number, order.side, total.0).into())]);
        if !output.iter().any(|it| matches!(it, Output::Event { message: Message::Modified(_), .. })) {
            return;
        }

        let mut replaced = named.copy();
        let output = replaced.send(&[on_channel(AccountQuery { _reserved: 0 }.into())]);
        let Some(Output::Event { message: Message::AccountQueryResponse(response), .. }) = output.last() else {
            return;
        };
        let user_ref = UserRef { number: response.next.number, ..order.user_ref };
        if live.iter().any(|it| (it.session, it.user_ref) == (order.session, user_ref)) {
            return;
        }
        let mut body = replace(order.user_ref.number, user_ref.number, total.0, order.price.0);
        (body.time_in_force, body.display, body.client_order_id) =
            (order.time_in_force, order.display, order.client_order_id);
        let output = replaced.send(&[on_channel(body.into()).option(PartTag::KEEP_PRIORITY, "Y")]);
        // A modify is allowed in a halt and without order entry, but no replace is.
        if output.iter().any(|it| matches!(it, Output::Event { message: Message::Rejected(_), .. })) {
            return assert_eq!(orders(&replaced), live);
        }

        let renamed = |it: OrderView| {
            if it.reference == order.reference {
                OrderView { user_ref, long_client_order_id: ClientOrderId::NONE, ..it }
            } else {
                it
            }
        };
        assert_eq!(
            orders(&replaced),
            Vec::from_iter(orders(&modified).into_iter().map(renamed)),
            "{order:?}: {output:?}"
        );
        replaced.reload().unwrap();
        compared += 1;
    });
    assert!(compared > 300, "{compared}");
}

#[test]
fn a_revert_discards_the_ids_and_another_activation_does_not_restore_them() {
    let mut driver = venue();
    let order = command(1, 1, enter(1, b'B', 10, 10_000)).option(PartTag::LONG_CLIENT_ORDER_ID, "name");
    driver.send(&[activate("corrections_0_3", 1), activate("corrections_0_4", 1), order]);
    assert_eq!(orders(&driver)[0].long_client_order_id.as_bytes(), b"name");
    for change in [revert("corrections_0_4"), activate("corrections_0_4", 1)] {
        assert_eq!(refusal(&mut driver, change), None);
        assert!(orders(&driver)[0].long_client_order_id.is_none());
        assert_eq!(orders(&driver.copy()), orders(&driver));
    }
}
