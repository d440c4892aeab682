//! Disaster recovery: standbys, promotion, restores, and what follows a loss of data.

mod fencing;
mod lost_firms;
mod missed_timeline;
mod poison;
mod promotion;
mod recovery;
mod site;
mod suspension;
mod timeline;
mod wrong_release;
