//! Crashes, damaged files, snapshots and backups.

mod backup;
mod bad_sector;
mod copies;
mod damage;
mod directory;
mod full_disk;
mod kill_loop;
mod memory;
mod poison;
mod repair;
mod snapshots;
