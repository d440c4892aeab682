//! Counts the requests that each order rule rejects, under the rule's name.
//!
//! A series lasts through all versions of its rule. It also outlasts the rule, until another one takes its slot, so
//! that the rejects of a rule that a guard has removed can still be seen.

use lockstep_core::{RULE_SLOTS, StateMachine};
use lockstep_record::event::RejectingRule;
use lockstep_runtime::counters::{CounterId, Counters, NamedCounter, SeriesName};

/// The rejects since the last publication, by slot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RuleTally([(SeriesName, u64); RULE_SLOTS]);

impl RuleTally {
    pub const EMPTY: Self = Self([(SeriesName::NONE, 0); RULE_SLOTS]);

    #[cold]
    pub fn count(&mut self, rule: RejectingRule<'_>) {
        let name = SeriesName::new(rule.name);
        let (counted, count) = self.0[rule.slot];
        self.0[rule.slot] = (name, if counted == name { count + 1 } else { 1 });
    }
}

#[derive(Debug)]
pub(crate) struct RuleMetrics(Vec<NamedCounter>);

impl RuleMetrics {
    pub fn new(counters: &Counters) -> Self {
        Self(counters.named(CounterId::RuleRejects))
    }

    pub fn add(&mut self, tally: RuleTally) {
        for (slot, (name, count)) in tally.0.into_iter().enumerate().filter(|(_, (_, count))| *count != 0) {
            self.series(slot, name).add(count);
        }
    }

    /// Creates the series of each rule in force, so that a rate includes its first rejects.
    pub fn publish(&mut self, machine: &StateMachine) {
        for slot in 0..RULE_SLOTS {
            if let Some(stored) = machine.rule_in_force(slot) {
                self.series(slot, SeriesName::new(stored.label()));
            }
        }
    }

    /// A rule that was switched off can return in another slot. Its earlier series then ends.
    fn series(&mut self, slot: usize, name: SeriesName) -> &NamedCounter {
        if self.0[slot].name() != name {
            self.0.iter_mut().filter(|other| other.name() == name).for_each(|other| other.rename(SeriesName::NONE));
            self.0[slot].rename(name);
        }
        &self.0[slot]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_follows_its_name_and_not_its_slot_or_version() {
        let counters = Counters::private().unwrap();
        let mut metrics = RuleMetrics::new(&counters);
        let mut publish = |rejects: &[(usize, u32, &str)]| {
            let mut tally = RuleTally::EMPTY;
            rejects.iter().for_each(|&(slot, number, name)| tally.count(RejectingRule { slot, number, name }));
            metrics.add(tally);
            let sample = counters.sample();
            let series = sample.metric(CounterId::RuleRejects).unwrap().series.iter();
            Vec::from_iter(series.map(|it| format!("{}={}", it.label_value, it.value))).join(" ")
        };
        let longest = "Z".repeat(32);
        assert_eq!(publish(&[]), "");
        assert_eq!(publish(&[(1, 1, "band"), (3, 2, &longest), (1, 3, "band")]), format!("band=2 {longest}=1"));
        assert_eq!(publish(&[(1, 4, "band"), (3, 5, "ratio")]), "band=3 ratio=1");
        assert_eq!(publish(&[(2, 6, "band")]), "band=1 ratio=1");
    }
}
