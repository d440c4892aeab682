//! `lockstep counters`: prints the metrics file of a node or gateway, whether or not it is running.

use crate::config_file::ConfigFile;
use crate::output::{print, print_error};
use clap::Args;
use lockstep_config::GatewayConfig;
use lockstep_runtime::counters::{COUNTERS, CountersView};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::{Table, escaped};
use serde_json::Value;
use std::path::PathBuf;

#[derive(Args)]
pub struct CountersArguments {
    /// Metrics file [default: that of the configured node or gateway]
    #[arg(value_name = "FILE")]
    path: Option<PathBuf>,
    #[command(flatten)]
    config: ConfigFile,
    /// Print one JSON object of names and values
    #[arg(long)]
    json: bool,
}

pub fn counters(arguments: &CountersArguments) -> Result<(), Fatal> {
    let (file, hint) = match (&arguments.path, arguments.config.find_gateway()) {
        (Some(path), _) => (path.clone(), String::new()),
        (None, Some(gateway)) => {
            let hint = "; `lockstep gateway` creates it, and a reboot removes it";
            (GatewayConfig::metrics_file_of(&gateway), hint.to_owned())
        }
        (None, None) => {
            let (data, file) = arguments.config.counters_file()?;
            let hint = format!("; `lockstep serve` creates it for {}, and a reboot removes it", data.display());
            (file, hint)
        }
    };
    let failed = |error| Fatal::new(ExitCode::Io, format!("metrics file {}: {error}{hint}", file.display()));
    let view = CountersView::open(&file).map_err(failed)?;
    let values = view.sample().map_err(failed)?.values();
    let values = values.iter().map(|it| (it.name.as_str(), it.value, it.decimals));
    if arguments.json {
        let numbers = values.map(|(name, value, decimals)| (name, number(value, decimals)));
        return print(&format!("{}\n", numbers.collect::<Value>()));
    }
    let health = view.health();
    if !health.is_up() {
        print_error(format_args!("lockstep: the node is {}; these are its last values", health.name()));
    }
    print(&table(values))
}

/// Each series with its value in the base unit, from its name, stored integer and decimals. The first series of a
/// metric has its description.
pub fn table<'a>(values: impl Iterator<Item = (&'a str, u64, u8)>) -> String {
    let mut table = Table::default().align_numbers();
    let mut previous = "";
    for (name, value, decimals) in values {
        let metric = name.split('{').next().unwrap_or(name);
        let metric = metric.strip_suffix("_count").unwrap_or(metric);
        let is_first = std::mem::replace(&mut previous, metric) != metric;
        let definition = COUNTERS.iter().find(|it| is_first && it.name == metric);
        let help = definition.map_or("", |it| it.help);
        table.row([&*escaped(name), &decimal(value, decimals), help]);
    }
    table.to_string()
}

/// `value` divided by 10 to the power of `decimals`, exactly.
fn decimal(value: u64, decimals: u8) -> String {
    let decimals = usize::from(decimals);
    let mut digits = format!("{value:0>width$}", width = decimals + 1);
    if decimals > 0 {
        digits.insert(digits.len() - decimals, '.');
    }
    digits
}

fn number(value: u64, decimals: u8) -> Value {
    match decimals {
        0 => value.into(),
        _ => (value as f64 / 10_f64.powi(decimals.into())).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_in_base_units_and_a_family_is_described_once() {
        let values =
            [("uptime_seconds", 12_034, 3), ("role{role=\"leader\"}", 1, 0), ("role{role=\"follower\"}", 0, 0)];
        let text = table(values.into_iter());
        assert!(text.contains(" 12.034 "), "{text}");
        assert_eq!(text.matches("current role").count(), 1, "{text}");
        assert_eq!(decimal(1_500, 9), "0.000001500");
        assert_eq!(number(1_500, 3), 1.5);
    }
}
