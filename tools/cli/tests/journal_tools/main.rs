//! Runs `lockstep journal …` as an operator does, on complete, live and damaged journals.

mod auditor;
mod brokers;
mod damage;
mod decimals;
mod diff;
mod export;
mod feed;
#[path = "../golden.rs"]
mod golden;
mod golden_files;
mod golden_metrics;
mod inspect;
mod loss;
mod pipes;
mod rehearse;
mod repair;
mod replay;
mod restore_point;
mod selection;
mod snapshots;
mod support;
mod trace;
mod verify;

use lockstep_testkit_core as common;
