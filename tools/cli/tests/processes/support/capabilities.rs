//! Checks the Linux capabilities of a venue's threads.

use crate::support::wait::wait_until;
use lockstep_venue_runner::child::children_of;
use lockstep_venue_runner::process::VenueProcess;
use std::fs;

/// `CAP_NET_ADMIN` and `CAP_NET_RAW`.
pub const FOR_FALLBACK: u64 = 1 << 12 | 1 << 13;
/// These, `CAP_PERFMON` and `CAP_BPF`.
pub const FOR_BYPASS: u64 = FOR_FALLBACK | 1 << 38 | 1 << 39;

/// Order entry runs on `agents-1`. It shares this thread with the journal, whose io_uring starts
/// worker threads.
pub const LAYOUT: &str = "[[thread]]\nidle = \"park\"\nagents = [\"stream\"]\n\
    [[thread]]\nidle = \"park\"\nagents = [\"order_entry\", \"sequencer\", \"consensus\", \"journal\", \"engine\"]";

/// A thread's name, and its effective, permitted, inheritable and ambient set.
pub fn capabilities(status: &str) -> (String, [u64; 4]) {
    let field = |name| {
        let value = status.lines().find_map(|line| line.strip_prefix(name));
        value.expect(name).trim()
    };
    let set = |name| u64::from_str_radix(field(name), 16).expect(name);
    let sets = ["CapEff:", "CapPrm:", "CapInh:", "CapAmb:"].map(set);
    (field("Name:").to_owned(), sets)
}

/// The capabilities of all threads of a process and of its child processes.
pub fn threads(process: u32) -> Vec<(String, [u64; 4])> {
    let tasks = fs::read_dir(format!("/proc/{process}/task"));
    let tasks = tasks.into_iter().flatten().flatten();
    // A thread may end meanwhile.
    let statuses = tasks.filter_map(|task| fs::read_to_string(task.path().join("status")).ok());
    let own = statuses.map(|status| capabilities(&status));
    own.chain(children_of(process).flat_map(threads)).collect()
}

/// Checks that of the capabilities for kernel bypass, the order entry thread has `of_order_entry` and
/// no other thread has any.
#[track_caller]
pub fn assert_capabilities(venue: &VenueProcess, of_order_entry: u64) {
    let mut last = Vec::new();
    // A thread drops them when it first runs, which can be after order entry has begun to listen.
    wait_until("the threads drop their capabilities", || {
        let now = threads(venue.id());
        if now != last {
            println!("{now:x?}");
            last = now;
        }
        let is_right = |(name, sets): &(String, [u64; 4])| {
            let held = sets.iter().fold(0, |all, set| all | set) & FOR_BYPASS;
            // The kernel's io_uring workers are copies of the thread that submits.
            let may_keep = name == "agents-1" || name.starts_with("iou-wrk");
            // It passes them to the next binary after `admin restart`, and has no network socket.
            name == "supervisor" || held == 0 && name != "agents-1" || may_keep && held == of_order_entry
        };
        let has = |wanted| last.iter().any(|(name, _)| name == wanted);
        ["log", "agents-0", "agents-1"].into_iter().all(has) && last.iter().all(is_right)
    });
}
