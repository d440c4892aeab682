//! Not written yet.

use crate::step::Step;

pub const NIGHTLY: &[Step] = &[];
