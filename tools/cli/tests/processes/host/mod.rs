//! A node on its host: start-up, resources, monitoring and kernel bypass.

mod bypass;
mod bypass_links;
mod bypass_preflight;
mod clock;
mod command_line;
mod event_log;
mod init;
mod metrics;
mod monitor;
mod reset_watcher;
mod resources;
mod supervision;
mod transient_faults;
mod tuned;
mod workers;
