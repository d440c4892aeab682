//! The run-time switch of the mutants (docs/design/simulator.md).
//!
//! No product crate has this module. `cargo xtask` adds it to each patched crate in its copy of the sources, so that
//! patches need no new dependency. It must compile in crates with `no_std` and `forbid(unsafe_code)`.

extern crate std;

use std::ffi::OsString;
use std::io::{Write, stderr};
use std::path::Path;
use std::sync::{LazyLock, Once};

/// The environment variable with the name of the selected mutant. Without it, the code behaves as if it had no patch.
pub const VARIABLE: &str = "LOCKSTEP_MUTANT";
/// Printed to standard error when the selected mutant's switch is first evaluated.
pub const REACHED: &str = "the switch of the mutant was reached";

static SELECTED: LazyLock<Option<OsString>> = LazyLock::new(read_selection);

/// Returns whether the mutant `name` is selected. Inner loops call this: for most other names it only compares lengths.
#[inline]
pub fn mutant(name: &str) -> bool {
    static REPORT: Once = Once::new();
    let is_selected = SELECTED.as_deref().is_some_and(|selected| selected == name);
    if is_selected {
        // The test harness would capture `eprintln!`, and discard it if the test passes.
        REPORT.call_once(|| writeln!(stderr(), "{REACHED}").expect("standard error is open"));
    }
    is_selected
}

/// Exits if no patch has the selected name. A panic would count as a kill.
fn read_selection() -> Option<OsString> {
    let name = std::env::var_os(VARIABLE)?;
    // A list of names in this file would recompile every crate for each new mutant.
    let patch = Path::new(file!()).with_file_name(&name).with_added_extension("patch");
    if !patch.is_file() {
        let _ = writeln!(stderr(), "{VARIABLE}={} is not a mutant: there is no {}", name.display(), patch.display());
        std::process::exit(2);
    }
    Some(name)
}
