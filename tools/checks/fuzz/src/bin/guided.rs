//! The libFuzzer entry point. `LOCKSTEP_FUZZ_TARGET` names the target; `list` prints all names and
//! exits. If `LOCKSTEP_FUZZ_SEEDS` is set, the target's seeds are first written to that directory.
#![no_main]

use std::sync::OnceLock;

static RUN: OnceLock<fn(&[u8])> = OnceLock::new();

fn prepare() {
    let name = std::env::var("LOCKSTEP_FUZZ_TARGET").unwrap_or_default();
    if name == "list" {
        lockstep_fuzz::print_names();
        std::process::exit(0);
    }
    let Some(target) = lockstep_fuzz::target(&name) else {
        eprintln!("LOCKSTEP_FUZZ_TARGET={name}: no such target; `list` names them");
        std::process::exit(2);
    };
    if let Some(directory) = std::env::var_os("LOCKSTEP_FUZZ_SEEDS") {
        lockstep_fuzz::write_seeds(target, directory.as_ref());
    }
    RUN.get_or_init(|| target.run);
}

libfuzzer_sys::fuzz_target!(init: prepare(), |data: &[u8]| {
    if let Some(run) = RUN.get() {
        run(data);
    }
});
