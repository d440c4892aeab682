//! The indexes of firms and sessions.

use super::*;
use lockstep_testkit_base::thread_scans;

/// Regression: each definition searched all firms or sessions for its name, so an import of 10,000 customers stopped
/// matching for 30 s.
#[test]
fn a_sign_up_an_import_and_a_login_scan_no_table() {
    let firm = DefineFirm { firm: 2, code: *b"NEW " };
    let session = DefineSession {
        session: 2,
        firm: 2,
        user: *b"BOB   ",
        cancel_on_disconnect: 0,
        order_entry: 1,
        _reserved: [0; 8],
    };
    let mut single = empty();
    let mut staged = empty();
    let before = thread_scans();

    apply_unchecked(&mut single, 0, &firm, &[]);
    apply_unchecked(&mut single, 0, &session, &[]);
    apply_unchecked(&mut staged, 0, &firm, &[(PartTag::STAGED, &0u32.to_le_bytes())]);
    apply_unchecked(&mut staged, 0, &session, &[(PartTag::STAGED, &1u32.to_le_bytes())]);
    let commit = CommitDefinition { revision: staged.definition_revision().0, records: 2, _reserved: 0 };
    apply_unchecked(&mut staged, 0, &commit, &[]);
    for machine in [&mut single, &mut staged] {
        apply_unchecked(machine, 2, &Login { user: session.user, ..login(6) }, &[]);
        assert!(machine.next_session_of(FirmId(2), SessionId(1)).unwrap().connected);
        assert_eq!(machine.find_firm(firm.code), Some(FirmId(2)));
        assert_eq!(machine.find_session(session.user), Some(SessionId(2)));
        assert_eq!((machine.session_count(), machine.free_session_id()), (2, None));
    }

    assert_eq!(thread_scans(), before);
    single.check_invariants().unwrap();
    assert!(thread_scans() > before, "scans are counted");
}

#[test]
fn an_outdated_index_violates_the_invariants() {
    let changes: [fn(&mut StateMachine); 4] = [
        |m| m.firms.ids.count += 1,
        |m| m.sessions.get_mut(SessionId(1)).user[0] += 1,
        |m| m.sessions.get_mut(SessionId(1)).permitted_count = 0,
        |m| m.sessions.get_mut(SessionId(1)).credential_sequence.0 += 1,
    ];
    for change in changes {
        let mut machine = empty();
        change(&mut machine);
        assert!(machine.check_invariants().is_err());
    }
}
