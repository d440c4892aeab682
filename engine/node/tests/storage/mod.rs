//! Damaged and lost files, power loss and retention.

mod deletions;
mod disks;
mod loss;
mod power;
mod repair;
mod retention;
mod small_files;
