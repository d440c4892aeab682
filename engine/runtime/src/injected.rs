//! Fault injection: a test can arm one fault, which turns a debug build into a wrong release.
//!
//! No input of a client or a peer can arm a fault. A build without debug assertions has none.

use std::sync::OnceLock;

static FAULT: OnceLock<String> = OnceLock::new();

/// Set for the processes of a self-test.
pub const SELF_TEST_VARIABLE: &str = "LOCKSTEP_SELF_TEST";
/// The faults that model bugs which appear only in production. The processes of a self-test ignore them.
const IN_SERVICE: [&str; 3] = ["crashes", "hangs", "gateway-crashes-in-service"];

/// Arms the fault that follows `faulty-release-` in the path with which the process was started, if any.
pub fn select(path: &str, is_self_test: bool) {
    if let Some((_, fault)) = path.rsplit_once("/faulty-release-")
        && !(is_self_test && IN_SERVICE.contains(&fault))
    {
        arm(fault);
    }
}

/// Arms a fault for the rest of this process.
///
/// # Panics
/// If another fault is armed already.
pub fn arm(fault: &str) {
    assert_eq!(FAULT.get_or_init(|| fault.to_owned()), fault, "a process can have only one injected fault");
}

/// Whether this process has the fault.
#[inline(always)]
pub fn has(fault: &str) -> bool {
    cfg!(debug_assertions) && FAULT.get().is_some_and(|selected| selected == fault)
}
