//! What a shadow has compared, and whether that is enough to pass. `upgrade` reads its JSON, also from another release.

use lockstep_runtime::fatal::{ExitCode, Fatal};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A comparison that has found no difference.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    /// The replay began after this batch.
    pub from_index: u64,
    pub to_index: u64,
    /// Those that the node ran meanwhile.
    pub releases: Vec<String>,
    pub checksums: Vec<Compared>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Compared {
    pub name: String,
    /// Whether the node calculates this checksum.
    #[serde(rename = "enabled")]
    pub is_enabled: bool,
    /// The number of batches after which it was compared, and the last of them.
    pub samples: u64,
    pub last_index: u64,
    /// The accepted orders that those samples cover. A checksum that begins again on a new day covers no earlier order.
    pub orders: u64,
    /// Why there is no sample.
    pub not_compared: Option<String>,
}

impl Report {
    /// Fails unless every checksum of the node covers an order, or with `allows_idle` unless any was compared.
    pub fn passed(self, allows_idle: bool) -> Result<Self, Fatal> {
        let idle = self.titles(|it| it.is_enabled && it.orders == 0);
        let what = if self.checksums.iter().all(|it| it.samples == 0) {
            "not passed: no checksum was compared; run the command again".to_owned()
        } else if !idle.is_empty() && !allows_idle {
            format!(
                "not passed: no order was compared for the {idle}, up to batch {}. Repeat this while orders arrive, or accept \
                 it with --allow-idle",
                self.to_index
            )
        } else {
            return Ok(self);
        };
        Err(Fatal::new(ExitCode::CheckFailed, what))
    }

    fn titles(&self, is_wanted: impl Fn(&&Compared) -> bool) -> String {
        Vec::from_iter(self.checksums.iter().filter(is_wanted).map(|it| title(&it.name))).join(", ")
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Compared { name, samples, last_index, orders, not_compared, .. } in &self.checksums {
            write!(f, "{:<16} ", title(name))?;
            match not_compared {
                Some(why) => writeln!(f, "NOT COMPARED: {why}")?,
                None => writeln!(f, "equal for {orders} orders, in {samples} samples up to batch {last_index}")?,
            }
        }
        let (from, to, releases) = (self.from_index, self.to_index, self.releases.join(", "));
        write!(f, "passed: no difference from release {releases} between batches {from} and {to}")?;
        match self.titles(|it| it.orders == 0) {
            idle if idle.is_empty() => writeln!(f),
            idle => writeln!(f, ", but no order was compared for the {idle}"),
        }
    }
}

/// The name of a checksum in a sentence.
pub(super) fn title(name: &str) -> String {
    if name == "digest" { name.to_owned() } else { format!("{name} checksum") }
}
