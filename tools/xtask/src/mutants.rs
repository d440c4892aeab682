//! Not written yet.

use crate::step::Step;

pub const NIGHTLY: &[Step] = &[];

pub fn ci(_: &xshell::Shell) -> anyhow::Result<()> {
    anyhow::bail!("not written yet")
}
