//! The definition of drop copy sessions. `engine/feed` tests their streams.

use crate::common::flow::{Mix, step};
use crate::common::oracle::fault::Fault;
use crate::common::pair::{BOUNDS, Pair};
use crate::common::*;
use lockstep_core::{Access, DROP_COPY_SESSIONS_MAX, DropCopy};
use lockstep_record::event::{Control, LoginRejectReason, Refusal};
use lockstep_record::*;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

/// Checks the commands as a commit would, without applying them.
fn check(driver: &Driver, commands: &[Command]) -> Result<(), (u32, Refusal)> {
    let bytes = |command: &Command| command.with_bytes(<[u8]>::to_vec);
    let records: Vec<_> = commands.iter().map(bytes).collect();
    let records = records.iter().map(Vec::as_slice);
    driver.machine.check_definition(records)
}

#[test]
fn has_no_order_entry_login_and_no_private_stream() {
    let mut driver = venue();
    assert_eq!(driver.send(&[define_drop_copy(5, b'V', &[1])]), []);
    let rejected = lines(&driver.send(&[login(5, &drop_copy_user(5), 1)]));
    assert_eq!(rejected, ["-: login on connection 5 rejected A"]);
    driver.send(&[roll_day(20_250_102), close_day(), open_day(20_250_103)]);
    driver.reload().unwrap();
    let session = driver.machine.session(SessionId(5)).unwrap();
    assert_eq!(session.next_outbound, StreamNumber(1));
    assert_eq!(session.drop_copy, Some(DropCopy::Venue));
}

#[test]
fn the_entitlement_funds_needs_its_feature_and_prevents_a_revert() {
    let mut pair = Pair::with(Driver::logging(), Fault::None, BOUNDS[0], 7);
    let funds = || define_drop_copy(5, b'M', &[1]);
    assert_eq!(check(&pair.driver, &[funds()]), Err((0, Refusal::Value)));
    for (command, scope, is_active) in [
        (activate("corrections_0_3", 1), None, false),
        (funds(), None, false),
        (activate("corrections_0_4", 1), None, true),
        (funds(), Some(DropCopy::Funds), true),
        (revert("corrections_0_4"), Some(DropCopy::Funds), true),
        (define_drop_copy(5, b'V', &[1]), Some(DropCopy::Venue), true),
        (revert("corrections_0_4"), Some(DropCopy::Venue), false),
        (funds(), Some(DropCopy::Venue), false),
    ] {
        pair.send(&command).unwrap();
        pair.driver.reload().unwrap();
        let machine = &pair.driver.machine;
        assert_eq!(machine.session(SessionId(5)).and_then(|it| it.drop_copy), scope);
        assert_eq!(machine.features().corrections_0_4, is_active);
    }
}

/// Otherwise the new owner could replay the stream of the former one.
#[test]
fn kind_user_and_firm_never_change() {
    let renamed = define_session(5, 1, b"OTHER ").option(PartTag::DROP_COPY, "F");
    let changes = [
        (renamed, Refusal::DropCopyOwnerFixed),
        (define_drop_copy(5, b'O', &[2]), Refusal::DropCopyOwnerFixed),
        (define_session(5, 1, &drop_copy_user(5)), Refusal::SessionKindFixed),
        (define_drop_copy(2, b'F', &[2]), Refusal::SessionKindFixed),
        (define_drop_copy(5, b'X', &[1]), Refusal::Value),
    ];
    for (change, refusal) in changes {
        let mut driver = venue();
        let first = define_drop_copy(5, b'F', &[1]);
        let together = [first.clone(), change.clone()];
        assert_eq!(check(&driver, &together), Err((1, refusal)));
        driver.send(&[first]);
        assert_eq!(check(&driver, &together[1..]), Err((0, refusal)));
        driver.send(&[change]);
        assert_eq!(driver.machine.counters().refused, 1);
    }
}

#[test]
fn number_of_streams_is_limited() {
    let mut driver = venue();
    let mut larger = bounds(64, 32);
    if let Request::SetBounds(body) = &mut larger.request {
        body.sessions_max = 300;
    }
    driver.send(&[larger]);
    let limit = DROP_COPY_SESSIONS_MAX;
    assert!(Refusal::DropCopyCapacity.text().contains(&limit.to_string()));
    let define = |id| define_drop_copy(id, b'F', &[1]);
    let all: Vec<_> = (10..).take(limit + 1).map(define).collect();
    let full = Refusal::DropCopyCapacity;
    assert_eq!(check(&driver, &all), Err((limit as u32, full)));
    driver.send(&all[..limit]);
    assert_eq!(check(&driver, &all[limit..]), Err((0, full)));
    assert_eq!(check(&driver, &[define_drop_copy(10, b'V', &[1])]), Ok(()));
    let swap = [define_drop_copy(10, b'O', &[1]), all[limit].clone()];
    assert_eq!(check(&driver, &swap), Ok(()));
}

/// Each node closes the connections that were verified against an older credential.
#[test]
fn operator_commands_renew_the_credential() {
    let define = |scope| define_drop_copy(5, scope, &[1]).option(PartTag::PASSWORD_HASH, "$hash");
    let mut driver = venue();
    for (command, is_renewed, access) in [
        (define(b'F'), true, Access::DropCopy),
        (define(b'V'), false, Access::DropCopy),
        (set_entry_state(b'F', 1, b'K'), false, Access::DropCopy),
        (operator_disconnect(5), true, Access::DropCopy),
        (set_entry_state(b'S', 5, b'D'), true, Access::Suspended),
        (set_entry_state(b'S', 5, b'E'), true, Access::DropCopy),
        (define(b'O'), true, Access::Suspended),
        (define(b'F'), true, Access::DropCopy),
    ] {
        driver.send(std::slice::from_ref(&command));
        driver.reload().unwrap();
        let machine = &driver.machine;
        assert_eq!(machine.counters().refused, 0, "{command:?}");
        let credential = machine.credential(SessionId(5)).unwrap();
        assert_eq!(credential.access, access, "{command:?}");
        assert_eq!(credential.sequence == machine.last_sequence(), is_renewed, "{command:?}");
        assert_eq!(machine.access_sequence(), credential.sequence);
    }
}

#[test]
fn random_definitions_agree_with_the_oracle() {
    let mut runner = TestRunner::deterministic();
    let mut rejected = 0;
    for _ in 0..20 {
        let mut pair = Pair::new(Fault::None, BOUNDS[1], 7);
        pair.events = Some(Vec::new());
        for _ in 0..200 {
            let step = step().new_tree(&mut runner).unwrap().current().about_rolls();
            pair.send(&step.drop_copy_command()).unwrap();
            pair.send(&step.command_of(&pair.oracle, Mix::All)).unwrap();
        }
        pair.reload().unwrap();
        let machine = &pair.driver.machine;
        assert!(machine.sessions().any(|it| it.drop_copy.is_some()));
        let is_rejected = |output: &&Output| {
            matches!(
                output,
                Output::Control(Control::LoginRejected {
                    connection: 5..=7,
                    reason: LoginRejectReason::NotAuthorized,
                    ..
                })
            )
        };
        rejected += pair.events.iter().flatten().filter(is_rejected).count();
    }
    assert!(rejected > 100, "{rejected}");
}
