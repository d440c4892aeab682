//! Runs docs/how-to/investigate.md, and the restore to a point in docs/how-to/backup.md, as they are written.

use crate::support::fixture::{assert_exit, stop_cleanly};
use crate::support::guides::{Page, blocks, run_page};
use crate::support::preset::{Preset, assert_looks_like};

const GUIDE: &str = include_str!("../../../../../docs/how-to/investigate.md");
const BACKUP: &str = include_str!("../../../../../docs/how-to/backup.md");
const TIME: &str = "2026-12-30T15:04:05+01:00";

/// The guide's last question needs a wrong release, so `upgrades/wrong_ledger.rs` asks it.
#[test]
fn the_guides_show_an_order_and_the_state_at_a_time_and_restore_that_state() {
    let preset = Preset::new();
    let node = &preset.fixture.directory;
    let venue = preset.fixture.start();
    preset.run(
        "lockstep admin deposit ALFA 60000 USD --id 1; lockstep admin deposit BETA 1 BTC --id 1
        alfa buy 0.5 BTC-USD 100000; beta sell 0.1 BTC-USD 100000",
    );
    let time = preset.run("TZ=Etc/GMT-1 date +%FT%T.%N%:z");
    preset.run("beta sell 0.2 BTC-USD 100000; lockstep admin withdraw BETA 5000 USD --id 2; lockstep admin kill --firm ALFA --yes");
    let answer = |heading| preset.run(&Page::open(heading).replacing(TIME, time.trim()).next_text("any node"));
    assert_looks_like(&answer("What happened to this order, and who cancelled it?"), blocks(GUIDE, "text")[0]);
    assert_looks_like(&answer("What were the book and this firm's balances at that time?"), blocks(GUIDE, "text")[1]);

    preset.await_backup();
    stop_cleanly(venue);
    let restore = Page::open("Restore to a point in time").replacing(TIME, time.trim()).next_text("the drill machine");
    let assert_is_as_then = || {
        assert!(preset.run("lockstep admin show balances BETA").contains(" 0.9 "));
        assert!(preset.run("lockstep admin show orders ALFA01").contains(" 0.4"));
    };
    preset.lose_disk();
    assert_looks_like(&preset.run(&restore), blocks(BACKUP, "text")[2]);
    let venue = preset.fixture.start();
    assert_is_as_then();
    assert!(stop_cleanly(venue).log.contains("this journal is a drill"));

    preset.lose_disk();
    preset.run(&format!("mkdir -p data/journal.preparing/interrupted\n{restore} --production"));
    assert_exit(&preset.fixture.serve_until_exit(), 10, &["name an empty directory"]);
    preset.run("sed -i 's/\"copy\"/\"new-copy\"/' venue.toml");
    let venue = preset.fixture.start();
    assert_is_as_then();
    run_page("Resume trading", &node.path);
    assert!(preset.run("beta sell 0.4 BTC-USD 100000; beta balances").contains("total 0.5,"));
    stop_cleanly(venue);
    let venue = preset.fixture.start();
    preset.await_backup();
    stop_cleanly(venue);
    preset.lose_disk();
    preset.run("lockstep journal restore data --archive new-copy --rebuild; lockstep journal verify --replay");
}
