//! The conditions of a measurement: machine, build and options. They are printed with every figure.

use super::clock::read_cost_ns;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::OnceLock;

static BUILD: OnceLock<Build> = OnceLock::new();

/// How the running binary was built. Only a binary knows that, so it calls `this_build!().register()`.
#[derive(Clone, Copy, Debug)]
pub struct Build {
    pub commit: &'static str,
    pub profile: &'static str,
    pub target_cpu: &'static str,
}

/// The [`Build`] of the calling crate, which must have the workspace's build script.
#[macro_export]
macro_rules! this_build {
    () => {
        $crate::measure::setting::Build {
            commit: env!("LOCKSTEP_COMMIT"),
            profile: env!("LOCKSTEP_PROFILE"),
            target_cpu: env!("LOCKSTEP_TARGET_CPU"),
        }
    };
}

impl Build {
    const UNKNOWN: Self = Self { commit: "unknown", profile: "unknown", target_cpu: "unknown" };

    /// Makes all later reports of this process name this build.
    pub fn register(self) {
        BUILD.get_or_init(|| self);
    }
}

/// The machine, as the kernel describes it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Machine {
    pub cpu_model: String,
    /// Cores that are online.
    pub cores: usize,
    pub kernel: String,
    pub clock_source: String,
    /// Whether the cores are virtual, so that the host may steal time from them.
    pub is_virtual: bool,
}

/// Everything that a reader needs to compare two figures.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Setting {
    /// Socket driver of the client.
    pub driver: String,
    /// Acknowledgement policy of the venue; `none` for an echo server, and empty if it is not known.
    pub policy: String,
    /// Threads, cores and idle strategies of both ends.
    pub layout: String,
    /// How the venue differs from the 24/7 preset. `None` if the bench has not set up a venue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changes: Option<BTreeSet<String>>,
    pub machine: Machine,
    /// The commit of this binary.
    pub commit: &'static str,
    /// Build profile. Only figures of `release`, the shipped binary, are meaningful.
    pub build: &'static str,
    /// The compiler's `target-cpu`.
    pub target_cpu: &'static str,
    pub clock_read_ns: u64,
}

impl Setting {
    pub fn new(driver: &str, policy: &str, layout: &str) -> Self {
        let build = BUILD.get().unwrap_or(&Build::UNKNOWN);
        Self {
            driver: driver.to_owned(),
            policy: policy.to_owned(),
            layout: layout.to_owned(),
            changes: None,
            machine: Machine::probe(),
            commit: build.commit,
            build: build.profile,
            target_cpu: build.target_cpu,
            clock_read_ns: read_cost_ns(),
        }
    }

    /// For a bench that has started from the preset.
    pub fn with_changes(self, changes: impl IntoIterator<Item = String>) -> Self {
        Self { changes: Some(changes.into_iter().collect()), ..self }
    }
}

impl Machine {
    /// Reads `/proc` and `/sys`. Missing values become `unknown`.
    pub fn probe() -> Self {
        let cpu_info = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let clock_source = "/sys/devices/system/clocksource/clocksource0/current_clocksource";
        Self {
            cpu_model: cpu_field(&cpu_info, "model name").unwrap_or("unknown").to_owned(),
            cores: cpu_info.lines().filter(|line| line.starts_with("processor")).count(),
            kernel: read_line("/proc/sys/kernel/osrelease"),
            clock_source: read_line(clock_source),
            is_virtual: cpu_field(&cpu_info, "flags")
                .is_some_and(|flags| flags.split(' ').any(|flag| flag == "hypervisor")),
        }
    }
}

fn read_line(path: &str) -> String {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let line = text.lines().next().unwrap_or_default().trim();
    if line.is_empty() { "unknown" } else { line }.to_owned()
}

/// Value of the first `name : value` line.
fn cpu_field<'a>(cpu_info: &'a str, name: &str) -> Option<&'a str> {
    cpu_info.lines().find_map(|line| {
        let (key, value) = line.split_once(':')?;
        (key.trim() == name).then(|| value.trim())
    })
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Machine { cpu_model, cores, kernel, clock_source, is_virtual } = &self.machine;
        let kind = if *is_virtual { "virtual" } else { "physical" };
        let policy = if self.policy.is_empty() { String::new() } else { format!(" · policy {}", self.policy) };
        writeln!(f, "driver {}{policy} · {}", self.driver, self.layout)?;
        if let Some(changes) = &self.changes {
            let list = Vec::from_iter(changes.iter().map(String::as_str)).join(" · ");
            writeln!(
                f,
                "changes to the 24/7 preset, in some or all processes: {}",
                if list.is_empty() { "none" } else { &list }
            )?;
        }
        writeln!(
            f,
            "{cpu_model}, {cores} {kind} cores · Linux {kernel} · clock {clock_source}, {} ns per read",
            self.clock_read_ns
        )?;
        write!(f, "commit {} · {} build · target CPU: {}", self.commit, self.build, self.target_cpu)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_is_described() {
        let setting = Setting::new("epoll", "local", "client core 0 spin");
        assert!(setting.machine.cores > 0);
        assert_ne!(setting.machine.kernel, "");
        let text = setting.to_string();
        assert!(text.contains("driver epoll · policy local · client core 0 spin"), "{text}");
        let json = serde_json::to_value(&setting).expect("json");
        for field in ["driver", "policy", "layout", "machine", "commit", "build", "clock_read_ns"] {
            assert!(json.get(field).is_some(), "{field}");
        }
    }

    #[test]
    fn cpu_fields_are_found() {
        let text = "processor\t: 0\nmodel name\t: Some CPU @ 3: fast\nflags\t\t: fpu hypervisor\n";
        assert_eq!(cpu_field(text, "model name"), Some("Some CPU @ 3: fast"));
        assert_eq!(cpu_field(text, "missing"), None);
    }
}
