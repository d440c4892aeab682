//! The libFuzzer entry point. Only `cargo xtask fuzz` and the nightly task link it, so all logic is in the library.
#![no_main]

use std::sync::LazyLock;

static RUN: LazyLock<fn(&[u8])> = LazyLock::new(lockstep_fuzz::prepare);

libfuzzer_sys::fuzz_target!(
    init: {
        LazyLock::force(&RUN);
    },
    |data: &[u8]| {
        (*RUN)(data);
    }
);
