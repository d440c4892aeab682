//! An instrument's daily schedule, as declared in the configuration file and in the `set_schedule` command.

use crate::values::units::{ClockTime, Milliseconds, Value};
use clap::Args;
use lockstep_core::inspect::Schedule;
use serde::{Deserialize, Serialize};

/// The daily state transitions of an instrument, in the venue's time zone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ScheduleTimes {
    /// Start of the pre-open phase.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "TIME")]
    pub pre_open: Option<Value<ClockTime>>,
    /// Start of the opening auction.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "TIME")]
    pub opening_auction: Option<Value<ClockTime>>,
    /// Start of continuous trading; ends the opening auction.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "TIME")]
    pub trading: Option<Value<ClockTime>>,
    /// Start of the closing auction.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "TIME")]
    pub closing_auction: Option<Value<ClockTime>>,
    /// The close; ends the closing auction.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "TIME")]
    pub closed: Option<Value<ClockTime>>,
    /// Maximum random extension of a scheduled auction, at most 1h. By default there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "DURATION")]
    pub random_end: Option<Value<Milliseconds>>,
}

impl ScheduleTimes {
    /// The schedule as the log stores it.
    pub fn schedule(&self) -> Schedule {
        let times = [self.pre_open, self.opening_auction, self.trading, self.closing_auction, self.closed];
        let random_end_ms = self.random_end.map_or(0, |duration| duration.get());
        Schedule::new(times.map(|time| Some(time?.get())), random_end_ms)
    }

    /// Returns whether no transition has a time.
    pub fn is_empty(&self) -> bool {
        self.schedule().times() == [None; 5]
    }
}

impl From<Schedule> for ScheduleTimes {
    fn from(schedule: Schedule) -> Self {
        let [pre_open, opening_auction, trading, closing_auction, closed] =
            schedule.times().map(|time| time.map(Value::from));
        Self {
            pre_open,
            opening_auction,
            trading,
            closing_auction,
            closed,
            random_end: (schedule.random_end_ms != 0).then(|| schedule.random_end_ms.into()),
        }
    }
}
