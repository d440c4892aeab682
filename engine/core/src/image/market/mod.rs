//! Market phases and price protection in the image: the day, the calendar, schedules, collars and the price band.

mod band;
pub(crate) mod calendar;
mod collar;
pub(crate) mod day;
pub(crate) mod schedule;
pub(crate) mod statistics;
