//! Checks the snapshots and seals of a journal, for `verify`.

use super::finding::Finding;
use super::journal_dir::OpenedJournal;
use crate::print::output::{Failure, storage_failure};
use clap::Args;
use lockstep_core::Capacity;
use lockstep_journal::seal::{Hash, Seal, SealError, SealKey, SealKind, SealReport, find_losses, verify_seals};
use lockstep_journal::snapshot::SnapshotFile;
use lockstep_journal::storage::exists;
use lockstep_runtime::fatal::ExitCode;
use lockstep_storage::snapshot::{Unusable, load};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};

/// The label of the lines that `verify` prints and `--anchors` reads.
pub const LAST_SEAL: &str = "last seal";

#[derive(Args)]
pub struct SealArguments {
    /// File with the HMAC key of the seals, the chained hashes of segments and snapshots (`seal.key_file`)
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// File with the `last seal` lines that an earlier `verify` printed; fail unless the journal still has those seals
    #[arg(long, value_name = "FILE")]
    anchors: Option<PathBuf>,
}

/// The result of verifying snapshots and seals.
#[derive(Default)]
pub struct Integrity {
    pub snapshots: u64,
    pub seals: Vec<SealReport>,
    pub findings: Vec<Finding>,
}

impl Integrity {
    pub fn check(opened: &OpenedJournal, arguments: &SealArguments) -> Result<Self, Failure> {
        let mut integrity = Self::default();
        integrity.check_snapshots(opened)?;
        integrity.check_seals(opened, arguments)?;
        Ok(integrity)
    }

    /// Loads each snapshot, and checks its sections, its state hash, and its log position.
    fn check_snapshots(&mut self, opened: &OpenedJournal) -> Result<(), Failure> {
        for listed in &opened.snapshots {
            let file = SnapshotFile::open(&opened.storage, listed.index, opened.meta.cluster_id);
            let loaded = file.map_err(Unusable::from).and_then(|file| load(&file, Capacity::default()));
            match loaded {
                Ok(_) => self.snapshots += 1,
                Err(Unusable::File(lockstep_journal::snapshot::SnapshotError::Storage(error))) => {
                    return Err(storage_failure(&error));
                }
                Err(unusable) => {
                    let mut finding = Finding::damage("snapshot", unusable.to_string()).row("R22");
                    finding.index = Some(listed.index);
                    self.findings.push(finding);
                }
            }
        }
        Ok(())
    }

    fn check_seals(&mut self, opened: &OpenedJournal, arguments: &SealArguments) -> Result<(), Failure> {
        let key = arguments.key.as_deref().map(read_key).transpose()?;
        let anchors = arguments.anchors.as_deref().map(read_anchors);
        let anchors = anchors.transpose()?.unwrap_or_default();
        let is_missing = |kind: &SealKind| exists(opened.storage.journal(), kind.file_name()) == Ok(false);
        if key.is_some() && SealKind::ALL.iter().all(is_missing) {
            let message =
                "--key was given, but the journal has no seals: they were deleted, or `[seal]` is not enabled";
            self.findings.push(Finding::damage("seal", message));
        }
        for kind in SealKind::ALL {
            // `verify_seals` reports a chain that cannot be read, or has a damaged or foreign entry.
            let losses = find_losses(opened.storage.journal(), &opened.meta, kind).unwrap_or_default();
            for loss in losses {
                if !matches!(loss, SealError::Damaged { .. } | SealError::OtherCluster { .. }) {
                    self.findings.push(Finding::damage("seal", loss.to_string()));
                }
            }
            let of_kind = |anchor: &&(SealKind, u64, Hash)| anchor.0 == kind;
            let mut expected: Vec<Option<(u64, Hash)>> =
                anchors.iter().filter(of_kind).map(|a| Some((a.1, a.2))).collect();
            if expected.is_empty() {
                expected.push(None);
            }
            for anchor in expected {
                let report = verify_seals(&opened.storage, &opened.meta, kind, key.as_ref(), anchor);
                match report {
                    Ok(report) => self.take(kind, report),
                    Err(SealError::Storage(error)) => {
                        return Err(storage_failure(&error));
                    }
                    Err(error) => self.findings.push(Finding::damage("seal", error.to_string())),
                }
            }
        }
        Ok(())
    }

    fn take(&mut self, kind: SealKind, report: SealReport) {
        for found in &report.findings {
            let message = format!("{} {}: {}", kind.name(), found.number, found.fault);
            let mut finding = if found.fault.is_damage() {
                Finding::damage("seal", message)
            } else {
                Finding::note("sealed_absent", message)
            };
            match kind {
                SealKind::Segment => finding.segment = Some(found.number),
                SealKind::Snapshot => finding.index = Some(found.number),
            }
            self.findings.push(finding);
        }
        if !self.seals.iter().any(|known| known.kind == kind) {
            self.seals.push(report);
        }
    }

    /// The newest seal of each chain. Stored elsewhere, it later proves that nothing before it was
    /// modified.
    pub fn last_seals(&self) -> impl Iterator<Item = &Seal> {
        self.seals.iter().filter_map(|report| report.last.as_ref())
    }

    pub fn to_json(&self) -> Value {
        let seals = self.seals.iter().map(|report| {
            json!({
                "kind": report.kind.name(),
                "count": report.seal_count,
                "contents": report.content_count,
                "last": report.last.as_ref().map(Seal::to_string),
                "chain": report.last.as_ref().map(|last| hex::encode(last.chain)),
            })
        });
        json!(seals.collect::<Vec<_>>())
    }
}

fn read_key(path: &Path) -> Result<SealKey, Failure> {
    let wrong = |message: String| Failure::new(ExitCode::Configuration, format!("{}: {message}", path.display()));
    let bytes = fs::read(path).map(zeroize::Zeroizing::new).map_err(|error| wrong(error.to_string()))?;
    SealKey::new(&bytes).map_err(|error| wrong(error.to_string()))
}

fn read_anchors(path: &Path) -> Result<Vec<(SealKind, u64, Hash)>, Failure> {
    let wrong = |message: String| Failure::new(ExitCode::Configuration, format!("{}: {message}", path.display()));
    let text = fs::read_to_string(path).map_err(|error| wrong(error.to_string()))?;
    if text.trim().is_empty() {
        return Err(wrong(format!("the file has no `{LAST_SEAL}` line, so there is nothing to compare")));
    }
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    lines
        .map(|line| {
            let parsed = Seal::parse_line(line.trim().trim_start_matches(LAST_SEAL));
            let (kind, ordinal, _, chain, _) = parsed.ok_or_else(|| wrong(format!("invalid seal line `{line}`")))?;
            Ok((kind, ordinal, chain))
        })
        .collect()
}
