//! A reading in the Prometheus text format. The file describes its metrics, so those of another release are exported
//! too.

use crate::reading::{Reading, in_base_unit};
use lockstep_runtime::counters::{Metric, MetricType, Series};
use lockstep_runtime::health::NodeState;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType as Type;
use prometheus_client::registry::Registry;
use std::fmt;
use std::sync::Arc;

pub(crate) use prometheus_text::CONTENT_TYPE;

pub(crate) fn text(reading: Arc<Reading>) -> String {
    let mut registry = Registry::with_prefix("lockstep");
    let mut text = String::new();
    registry.register_collector(Box::new(reading));
    prometheus_text::encode(&mut text, &registry).expect("writing to a string cannot fail");
    text
}

impl Collector for Reading {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let health = self.health;
        for (name, help, value) in [
            ("up", "1 if the node's process lives and its heartbeat is fresh", health.is_up()),
            (
                "ready",
                "1 if the node has recovered and can serve, in any role; a gateway must have a leader",
                self.is_ready(),
            ),
        ] {
            encoder.encode_descriptor(name, help, None, Type::Gauge)?.encode_gauge(&u64::from(value))?;
        }
        if let Some(age) = health.heartbeat_age() {
            let help = "Time since the node's last heartbeat";
            let mut gauge = encoder.encode_descriptor("heartbeat_age_seconds", help, None, Type::Gauge)?;
            gauge.encode_gauge(&age.as_secs_f64())?;
        }
        if health.is_up() {
            let help = "1 for the node's current state";
            let mut family = encoder.encode_descriptor("node_state", help, None, Type::Gauge)?;
            for state in NodeState::ALL {
                let value = u64::from(health.state() == Some(state));
                family.encode_family(&[("state", state.name())])?.encode_gauge(&value)?;
            }
        }
        let mut metrics = self.metrics().iter().filter(|metric| !metric.series.is_empty());
        metrics.try_for_each(|metric| encode_metric(&mut encoder, metric))
    }
}

fn encode_metric(encoder: &mut DescriptorEncoder, metric: &Metric) -> fmt::Result {
    let (name, metric_type) = match metric.metric_type {
        // The encoder appends the suffix.
        MetricType::Counter => (metric.name.trim_end_matches("_total"), Type::Counter),
        MetricType::Gauge => (metric.name.as_str(), Type::Gauge),
        MetricType::Histogram => (metric.name.as_str(), Type::Histogram),
    };
    let mut family = encoder.encode_descriptor(name, &metric.help, None, metric_type)?;
    for series in &metric.series {
        if metric.label.is_empty() {
            encode_series(&mut family, metric, series)?;
        } else {
            let labels = [(metric.label.as_str(), series.label_value.as_str())];
            encode_series(&mut family.encode_family(&labels)?, metric, series)?;
        }
    }
    Ok(())
}

fn encode_series(encoder: &mut MetricEncoder, metric: &Metric, series: &Series) -> fmt::Result {
    let value = in_base_unit(metric, series.value);
    match metric.metric_type {
        MetricType::Counter if metric.decimals == 0 => {
            encoder.encode_counter::<NoLabelSet, _, u64>(&series.value, None)
        }
        MetricType::Gauge if metric.decimals == 0 => encoder.encode_gauge(&series.value),
        MetricType::Counter => encoder.encode_counter::<NoLabelSet, _, u64>(&value, None),
        MetricType::Gauge => encoder.encode_gauge(&value),
        MetricType::Histogram => {
            let distribution = series.distribution();
            let mut below = 0;
            // The encoder takes the count of each bucket, and adds `+Inf`.
            let bucket = |(bound, count): (u64, u64)| {
                (in_base_unit(metric, bound), count - std::mem::replace(&mut below, count))
            };
            let buckets: Vec<_> = distribution.cumulative().map(bucket).collect();
            let sum = in_base_unit(metric, distribution.sum_ns());
            encoder.encode_histogram::<NoLabelSet>(sum, distribution.count(), &buckets, None)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reading::tests::TestNode;
    use lockstep_runtime::counters::CounterId;
    use lockstep_runtime::counters::histogram;

    #[test]
    fn values_have_their_types_labels_and_base_units() {
        let node = TestNode::new();
        node.counters.labelled(CounterId::OrdersRejected, "halted").add(3);
        node.counters.counter(CounterId::UptimeMs).set(1500);
        let total = node.counters.histogram("total");
        histogram::record(total.cells(), 1000, 2);
        histogram::record(total.cells(), 2000, 1);
        histogram::record(total.cells(), 100_000_000_000, 1);
        let text = text(Arc::new(node.read()));
        for line in [
            "lockstep_up 1",
            "lockstep_node_state{state=\"running\"} 1",
            "# TYPE lockstep_orders_rejected_total counter",
            "lockstep_orders_rejected_total{reason=\"halted\"} 3",
            "lockstep_uptime_seconds 1.5",
            "lockstep_order_latency_seconds_sum{stage=\"total\"} 100.000004",
            "lockstep_order_latency_seconds_count{stage=\"total\"} 4",
        ] {
            assert!(text.lines().any(|it| it == line), "{line} is not in\n{text}");
        }
        let buckets = text.lines().filter(|it| it.contains("_bucket") && it.contains("\"total\""));
        let mut counts: Vec<_> = buckets.filter_map(|it| it.rsplit(' ').next()).collect();
        counts.dedup();
        assert_eq!(counts, ["2", "3", "4"]);
        assert!(!text.contains("standby_lag"), "an optional series is absent");
    }
}
