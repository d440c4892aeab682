//! Start-up with a system clock that contradicts the log.

use crate::support::admin::{good, json};
use crate::support::fixture::{Fixture, assert_exit, plan, stop_cleanly};
use crate::support::process::binary;
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueDir;
use lockstep_config::Config;
use lockstep_journal::SealFields;
use lockstep_record::batch::BatchKind;
use lockstep_runtime::platform::system_time_ns;
use lockstep_storage::recovery::recover;
use lockstep_venue_runner::process::VenueProcess;

const HOUR_NS: u64 = 3_600_000_000_000;

/// Appends an empty batch with this time to the log, as a run with a wrong clock would have done.
fn write_batch_at(directory: &VenueDir, timestamp: u64) {
    let config = Config::load(&directory.config()).expect("configuration");
    let mut recovered = recover(&config, |_| ()).expect("recovery");
    let log = &mut recovered.log;
    let tail = *log.appender.tail();
    log.appender.begin(0).expect("capacity");
    let published = log.appender.seal(&SealFields {
        kind: BatchKind::Commands as u8,
        term: log.term.0,
        index: tail.index + 1,
        first_sequence: tail.next_sequence,
        timestamp,
        commit_index: tail.index,
        digest_index: 0,
        digest: 0,
        feature_set_version: 0,
    });
    wait_until("the batch is written", || {
        log.preparer.do_work();
        log.writer.do_work().expect("written");
        log.writer.is_drained()
    });
    log.buffer.publish_commit(published.index, published.end());
    recovered.finish.after_clean_stop().expect("a clean stop");
}

fn serve(fixture: &Fixture, arguments: &[&str]) -> VenueProcess {
    fixture.directory.spawn(binary(), arguments).expect("a process")
}

/// Regression: the clock was an hour behind the last batch at start-up, so venue time was frozen for an
/// hour. Throttles were not reset, auctions did not end, GTD orders did not expire, and nothing was
/// logged.
#[test]
fn clock_behind_log_is_refused_unless_accepted() {
    let (fixture, venue) = Fixture::serving(plan());
    stop_cleanly(venue);
    write_batch_at(&fixture.directory, system_time_ns() + HOUR_NS);
    let refused = serve(&fixture, &[]).ended(TIMEOUT).expect("an exit");
    let names = ["before the log's last batch", "UTC", "--accept-clock"];
    assert_exit(&refused, 23, &names);

    let mut venue = serve(&fixture, &["--accept-clock"]);
    venue.wait_listening().expect("the venue listens");
    let directory = &fixture.directory;
    let status = json(directory, &["show", "status"]);
    let ahead_ns = status["clock_ahead_ns"].as_u64().expect("a number");
    assert!(ahead_ns > HOUR_NS * 9 / 10, "{ahead_ns}");
    let call = ["start-auction", "AAPL", "volatility", "--duration", "50ms"];
    good(directory, &call);
    wait_until("the auction ends by venue time", || {
        json(directory, &["show", "instrument", "AAPL"])["state"] == "trading"
    });
    stop_cleanly(venue);
}

/// Regression: a venue was started once with the clock a year ahead, and wrote batches with next year's time. Every
/// later start was refused because its clock was before the log's last batch.
#[test]
fn clock_far_ahead_of_log_is_refused_before_writing() {
    let fixture = Fixture::formatted(plan());
    write_batch_at(&fixture.directory, system_time_ns() - 365 * 24 * HOUR_NS);
    for _ in 0..2 {
        let refused = serve(&fixture, &[]).ended(TIMEOUT).expect("an exit");
        let names = ["365 d after the log's last batch", "--accept-clock"];
        assert_exit(&refused, 23, &names);
    }
    let mut venue = serve(&fixture, &["--accept-clock"]);
    venue.wait_listening().expect("the venue listens");
    stop_cleanly(venue);
    stop_cleanly(fixture.start());
}
