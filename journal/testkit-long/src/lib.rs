//! Chooses between the default size of a test and its size in the nightly task.
//!
//! It is separate from `lockstep-testkit` so that the tests of low-level crates do not have to build the whole node.

/// Returns `long` if `LOCKSTEP_LONG=1` is set. Use it for repetitions and amounts, never to leave out a distinct case.
pub fn sized<T>(default: T, long: T) -> T {
    if std::env::var_os("LOCKSTEP_LONG").is_some_and(|value| value == "1") { long } else { default }
}
