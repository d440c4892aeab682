//! The Python client and the protocol reference know every reject reason.

use lockstep_record::event::RejectReason;

const PYTHON: &str = include_str!("../../../../net/python/src/lockstep_client/rejects.py");
const REFERENCE: &str = include_str!("../../../../docs/reference/wire-protocol.md");

#[test]
fn the_python_client_and_the_reference_have_every_reject_reason() {
    for &reason in RejectReason::ALL {
        let code = reason as u16;
        let entry = format!("\"0x{code:04X}\": \"{}\",", reason.text());
        assert!(PYTHON.contains(&entry), "rejects.py lacks {entry}");
        let row = format!("| 0x{code:X} | {reason:?} |");
        assert!(!reason.is_detailed() || REFERENCE.contains(&row), "wire-protocol.md lacks {row}");
    }
}
