//! The exit codes of the process, by which operators and supervisors distinguish errors.

use std::fmt;

/// Why the process ends. The discriminant is the exit code; codes are never reused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum ExitCode {
    /// Clean stop.
    Success = 0,
    /// A command's check failed (for example `journal verify` found damage).
    CheckFailed = 1,
    /// The command line could not be understood (clap's own code).
    Usage = 2,
    /// A bench of `lockstep-dev` has measured valid figures that miss its target.
    TargetMissed = 3,
    /// The configuration is missing, unreadable or wrong.
    Configuration = 10,
    /// The journal directory does not exist or is not a journal.
    JournalMissing = 11,
    /// Another process holds the journal.
    JournalLocked = 12,
    /// The journal cannot be written (read-only directory or file system).
    JournalReadOnly = 13,
    /// The disk is full.
    DiskFull = 14,
    /// A read, write or sync failed, or a file has disappeared under the node.
    Io = 15,
    /// Policy `durable` on a volatile file system.
    VolatileStorage = 16,
    /// The journal has a newer format, or uses features that this binary does not have.
    NewerFormat = 17,
    /// The journal is corrupt at a position where it must not be truncated.
    JournalDamaged = 18,
    /// Replay disagrees with a digest in the log.
    Diverged = 19,
    /// The capacities in the log need more memory than this node has for its state (`memory.state_bytes_max`).
    BoundsExceedNode = 20,
    /// The driver, a ring or memory could not be set up.
    Setup = 21,
    /// The listening address could not be bound.
    Bind = 22,
    /// The wall clock changed by more than the limit.
    Clock = 23,
    /// No node listens on the admin socket.
    NotRunning = 24,
    /// This user may not do that over the admin socket.
    NotPermitted = 25,
    /// A command was sent to a node, and its result is not known.
    Unconfirmed = 26,
    /// A journal tool's result is incomplete, because retention has removed part of the log.
    Incomplete = 27,
    /// The cluster has recorded a different journal for this node id; that journal was lost.
    OtherJournal = 28,
    /// This node was removed from its cluster, or fenced.
    Removed = 29,
    /// Applying a record aborts the process, and no operator has decided yet whether to skip it.
    PoisonRecord = 30,
}

impl ExitCode {
    pub const ALL: &[Self] = &[
        Self::Success,
        Self::CheckFailed,
        Self::Usage,
        Self::TargetMissed,
        Self::Configuration,
        Self::JournalMissing,
        Self::JournalLocked,
        Self::JournalReadOnly,
        Self::DiskFull,
        Self::Io,
        Self::VolatileStorage,
        Self::NewerFormat,
        Self::JournalDamaged,
        Self::Diverged,
        Self::BoundsExceedNode,
        Self::Setup,
        Self::Bind,
        Self::Clock,
        Self::NotRunning,
        Self::NotPermitted,
        Self::Unconfirmed,
        Self::Incomplete,
        Self::OtherJournal,
        Self::Removed,
        Self::PoisonRecord,
    ];

    /// Whether a node that ends with this code must stay down until an operator has acted, because a restart would fail
    /// in the same way or hide the fault. These codes are `RestartPreventExitStatus` in the systemd units.
    pub const fn needs_operator(self) -> bool {
        match self {
            Self::Usage
            | Self::Configuration
            | Self::JournalMissing
            | Self::JournalReadOnly
            | Self::VolatileStorage
            | Self::NewerFormat
            | Self::JournalDamaged
            | Self::Diverged
            | Self::BoundsExceedNode
            | Self::OtherJournal
            | Self::Removed
            | Self::PoisonRecord => true,
            // A start cannot distinguish a forward step from downtime, and would write the wrong time into the log for
            // good.
            Self::Clock => true,
            // The cause may pass: a lock or port is released, space is freed, an address appears.
            Self::JournalLocked | Self::DiskFull | Self::Io | Self::Setup | Self::Bind => false,
            // A node does not fail with these.
            Self::Success
            | Self::CheckFailed
            | Self::TargetMissed
            | Self::NotRunning
            | Self::NotPermitted
            | Self::Unconfirmed
            | Self::Incomplete => false,
        }
    }
}

/// An error of the environment that ends the process. The message states what is wrong, where, and
/// the remedy.
#[derive(Debug)]
pub struct Fatal {
    pub code: ExitCode,
    pub message: String,
}

impl Fatal {
    pub fn new(code: ExitCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// A shutdown was requested before the node was running. This is not an error.
    pub fn stop(message: impl Into<String>) -> Self {
        Self::new(ExitCode::Success, message)
    }

    /// Reclassifies an error of a node whose recovery has succeeded. A missing file has then disappeared since, and the
    /// next start decides whether that needs an operator.
    #[must_use]
    pub fn after_recovery(self) -> Self {
        if self.code != ExitCode::JournalMissing {
            return self;
        }
        Self::new(ExitCode::Io, format!("{}; start the node again, which restores what it can", self.message))
    }

    pub fn is_stop(&self) -> bool {
        self.code == ExitCode::Success
    }
}

impl fmt::Display for Fatal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (exit code {})", self.message, self.code as u8)
    }
}

impl std::error::Error for Fatal {}
