//! Changes of the binary, and their reversal.

mod draining;
mod handover;
mod probation;
mod releases;
mod restart;
mod shadow;
mod site_upgrade;
mod upgrade;
mod wrong_ledger;
mod wrong_release;
