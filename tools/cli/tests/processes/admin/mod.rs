//! An operator's commands on a running venue.

mod apply;
mod capacity;
mod close_day;
mod days;
mod definition_files;
mod emergency;
mod feature;
mod funds;
mod investigate;
mod listing;
mod operator;
mod rule;
mod socket;
