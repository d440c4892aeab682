//! A release that forgets a debit, from its alert to resumed trading, closed books and a restored backup. The guides
//! are run as written, on the preset.

use crate::support::admin::json;
use crate::support::calendar::roll;
use crate::support::fixture::stop_cleanly;
use crate::support::guides::{Page, blocks, run_page};
use crate::support::preset::{Preset, assert_looks_like};
use crate::support::process::binary;
use crate::support::restart::{Binaries, back_out, executable, finish_all, wrong_release};
use crate::support::wait::wait_until;
use lockstep_core::image::Section;
use lockstep_core::{Capacity, StateMachine};
use lockstep_journal::directory::read_meta;
use lockstep_journal::snapshot::snapshot_name;
use lockstep_journal::storage::{DirectStorage, Storage};
use lockstep_record::Amount;
use lockstep_runtime::counters::CounterId;
use lockstep_storage::snapshot::{LoadedSnapshot, open_newest, save};
use lockstep_testkit_core::SavedImage;
use std::assert_matches;
use std::path::Path;

/// See `FORGETFUL_RELEASE` in the state machine.
const FORGETS_DEBIT: &str = "lockstep:forget-debit=";
const LEDGER: &str = include_str!("../../../../../docs/how-to/wrong-ledger.md");
const CLOSE_DAY: &str = include_str!("../../../../../docs/how-to/close-day.md");
const INVESTIGATE: &str = include_str!("../../../../../docs/how-to/investigate.md");
const SCRIPT: &str = include_str!("../../../../../net/python/examples/close_day.py");

const SOUND: &str = "
lockstep admin deposit ALFA 20000 USD --id 1
lockstep admin deposit BETA 1 BTC --id 1
alfa buy 0.01 BTC-USD 99000 --time-in-force gtc
";
/// The wrong release credits BETA without debiting ALFA.
const PAYMENT: &str = "lockstep admin transfer ALFA BETA 5000 USD --id 2";

fn is_debug_build() -> bool {
    if !cfg!(debug_assertions) {
        println!("SKIP: only debug builds can inject a faulty release");
    }
    cfg!(debug_assertions)
}

/// The number that follows `words` in a message.
#[track_caller]
fn number_after(words: &str, text: &str) -> String {
    let (_, rest) = text.split_once(words).unwrap_or_else(|| panic!("no {words:?} in {text}"));
    rest.trim_start().chars().take_while(char::is_ascii_digit).collect()
}

/// Regression: the node logged one line and paid the money out, and the release could not be backed out.
#[test]
fn a_release_that_invents_money_pays_nothing_out_and_is_backed_out() {
    if !is_debug_build() {
        return;
    }
    let binaries = Binaries::new();
    let (wrong, previous) = (wrong_release(&binaries, FORGETS_DEBIT), binaries.install("previous", binary()));
    let preset = Preset::new();
    let (fixture, node) = (&preset.fixture, &preset.fixture.directory);
    let venue = node.start(wrong.as_ref()).expect("the node listens");
    preset.run(SOUND);
    roll(node);
    let day = json(node, &["show", "day"])["date"].to_string();
    preset.run(&format!("{wrong} snapshot take"));
    assert_eq!(fixture.counter(CounterId::LedgerFault), 0);
    preset.run(PAYMENT);
    wait_until("the alert's gauge", || fixture.counter(CounterId::LedgerFault) == 1);
    let assert_is_frozen = || {
        assert!(preset.exits_with(1, "lockstep admin withdraw BETA 5000 USD --id 3").contains("add up"));
        preset.exits_with(1, "alfa buy 0.01 BTC-USD 80000");
        assert!(preset.exits_with(1, "lockstep admin enable --venue").contains("book the difference"));
        assert!(!preset.run("lockstep admin show balances").contains("add up to it"));
    };
    assert_is_frozen();

    let mut page = Page::open("Repair a ledger that does not add up");
    let found = preset.run(&page.next_text("any node").replace("lockstep ", &format!("{wrong} ")));
    assert!(
        found.contains(blocks(LEDGER, "text")[0].trim()) && found.contains("ALFA,USD,unexplained,5000,"),
        "{found}"
    );
    let replay = Page::open("Where do two releases first differ?").next_text("any node");
    let difference = preset.exits_with(19, &replay.replace("/opt/lockstep/previous", &previous));
    assert_looks_like(&difference, blocks(INVESTIGATE, "text")[2]);
    let refused = preset.exits_with(1, &format!("{previous} upgrade --allow-downtime --allow-idle --duration 0s"));
    assert!(refused.contains(" rollback "), "{refused}");

    let outcomes = finish_all(vec![back_out(node, &wrong, &previous, "")]);
    assert!(outcomes[0].is_ok() && executable(node) == Path::new(&previous), "{outcomes:?}");
    assert_is_frozen();
    preset.exits_with(1, "lockstep admin book-difference ALFA 1 USD --id 8");
    preset.run(&page.next_text("any node"));
    assert!(preset.run(&page.next_text("any node")).contains(blocks(LEDGER, "text")[1].trim()));
    page.close();
    wait_until("the alert ends", || fixture.counter(CounterId::LedgerFault) == 0);
    preset.run("beta sell 0.01 BTC-USD 99000; lockstep admin withdraw BETA 5000 USD --id 3");
    preset.run("lockstep admin transfer ALFA BETA 1 USD --id 10; lockstep admin transfer BETA ALFA 1 USD --id 10");

    assert!(preset.run("lockstep journal trace BETA01:1").contains("executed"));
    let later = preset.exits_with(27, "lockstep journal trace ALFA01:1");
    let earlier = preset.run(&format!("{wrong} journal trace ALFA01:1 --until {}", number_after("--until", &later)));
    assert!(later.contains("executed") && earlier.contains("accepted"), "{earlier}{later}");
    preset.run("lockstep journal verify; lockstep journal replay; lockstep snapshot verify; lockstep feature history");
    assert!(preset.exits_with(27, &format!("{wrong} journal verify --replay")).contains("was backed out"));
    preset.run("lockstep feature rehearse quantity_max=1000");
    let show_balances = || preset.run("lockstep admin show balances | grep -v sequence");
    let balances = show_balances();
    preset.await_backup();
    preset.run("cp -r copy copy-of-that-day");
    roll(node);
    close_books(&preset, &day, &wrong);
    let export = |out| preset.exits_with(27, &format!("lockstep journal export --format csv --day {day} --out {out}"));
    let advice = export("first");
    roll(node);
    preset.run("lockstep snapshot take");
    stop_cleanly(venue);
    // Regression: once the back-out's snapshot was archived, the tools took a later one for it.
    preset.run("lockstep journal archive --out copy --trim --retain-snapshots 1");
    assert!(
        !node
            .journal()
            .join(snapshot_name(number_after("--from-snapshot", &advice).parse().expect("an index")))
            .exists()
    );
    assert_eq!(export("second"), advice);

    preset.lose_disk();
    preset.run("rm -r copy; mv copy-of-that-day copy");
    run_page("Restore a single node from backup", &node.path);
    for _ in 0..2 {
        let venue = fixture.start();
        assert_eq!(show_balances(), balances);
        run_page("Resume trading", &node.path);
        stop_cleanly(venue);
    }
}

fn close_books(preset: &Preset, day: &str, wrong: &str) {
    let guide = blocks(CLOSE_DAY, "sh")[0].replace("20261230", day);
    let error = preset.exits_with(27, &guide);
    let hash = preset.run(&format!("sha256sum {wrong}"));
    assert!(error.contains(&hash[..12]), "{error}");
    let mut split = Page::open("A day with a back-out")
        .replacing("/opt/lockstep/new", wrong)
        .replacing("$DAY", day)
        .replacing("--until 57", &format!("--until {}", number_after("--until", &error)))
        .replacing("--from-snapshot 41", &format!("--from-snapshot {}", number_after("--from-snapshot", &error)));
    if preset.run("command -v python3 || true").is_empty() {
        return println!("SKIP: the guide's script needs python3");
    }
    std::fs::write(preset.fixture.directory.path.join("close_day.py"), SCRIPT).expect("write");
    assert!(preset.run(&split.next_text("any node")).contains("proved: "));
    let totals = preset.run(&format!("cat {day}/totals.csv"));
    assert!(totals.ends_with("\nUSD,20000,0,-5000,0,0,0,5000,-5000,15000\n"), "{totals}");
}

#[test]
fn without_a_running_release_the_guide_finds_the_last_point_on_which_the_binaries_agree() {
    if !is_debug_build() {
        return;
    }
    let binaries = Binaries::new();
    let (wrong, previous) = (wrong_release(&binaries, FORGETS_DEBIT), binaries.install("previous", binary()));
    let preset = Preset::new();
    let node = &preset.fixture.directory;
    let page = Page::open("If the back-out is refused").replacing("/opt/lockstep/new", &wrong);
    let compare = page.replacing("/opt/lockstep/previous", &previous).next_text("each node");
    let venue = node.start(wrong.as_ref()).expect("the node listens");
    preset.run(SOUND);
    stop_cleanly(venue);
    let digests =
        |printed: &str| Vec::from_iter(printed.lines().filter(|it| it.starts_with("digest  ")).map(str::to_owned));
    assert_matches!(&digests(&preset.run(&compare))[..], [first, second] if first == second);

    let venue = node.start(wrong.as_ref()).expect("the node listens");
    preset.run(PAYMENT);
    // No later batch has the digest of this one.
    let printed = preset.run(&compare);
    assert_matches!(&digests(&printed)[..], [first, second] if first != second, "{printed}");
    preset.run(&format!("{wrong} snapshot take"));
    preset.await_backup();
    stop_cleanly(venue);
    let refused = finish_all(vec![back_out(node, &wrong, &previous, "")]).remove(0);
    assert!(refused.as_ref().is_err_and(|why| why.contains("wrong-release.md")), "{refused:?}");

    let agreed = number_after("sequence", preset.exits_with(19, &compare).split_once("same up to").expect("a row").1);
    assert_eq!(number_after("what follows sequence", &printed), agreed);
    preset.lose_disk();
    let restored = preset.run(&format!("lockstep journal restore data --archive copy --until {agreed} --production"));
    for text in [restored, preset.run("cat data/journal/left-behind.txt")] {
        let parts = ["transfer ALFA BETA 5000 USD", "[outcome unknown]", "NOT LISTED"];
        assert!(parts.iter().all(|part| text.contains(part)), "{text}");
    }
    preset.run("sed -i 's/\"copy\"/\"new-copy\"/' venue.toml");
    let venue = preset.fixture.start();
    run_page("Resume trading", &node.path);
    assert!(preset.run("lockstep admin show balances").contains("add up to it"));
    assert!(preset.run("beta sell 0.01 BTC-USD 99000; beta balances").contains("total 0.99,"));
    stop_cleanly(venue);
}

/// Regression: the restore succeeded, but a start replayed the whole day, and diverged.
#[test]
fn a_point_after_a_wrong_payment_is_restored_only_from_a_snapshot_of_the_wrong_release() {
    if !is_debug_build() {
        return;
    }
    let binaries = Binaries::new();
    let wrong = wrong_release(&binaries, FORGETS_DEBIT);
    let preset = Preset::new();
    let venue = preset.fixture.directory.start(wrong.as_ref()).expect("the node listens");
    preset.run(SOUND);
    let sequence_of = |script| number_after("(sequence", &preset.run(script));
    let payment = sequence_of(PAYMENT);
    preset.run("lockstep admin deposit BETA 1 USD --id 3");
    preset.run(&format!("{wrong} snapshot take"));
    let later = sequence_of("lockstep admin deposit BETA 2 USD --id 4");
    preset.run("lockstep admin deposit BETA 4 USD --id 5");
    preset.await_backup();
    wait_until("the snapshot in the backup", || preset.run("ls copy").contains(".snapshot"));
    stop_cleanly(venue);
    preset.lose_disk();

    let restore = "lockstep journal restore data --archive copy --until";
    assert!(preset.exits_with(19, &format!("{restore} {payment}")).contains("nothing was restored"));
    preset.run(&format!("{restore} {later}"));
    let _venue = preset.fixture.start();
    assert!(preset.run("lockstep admin show balances BETA").contains(" 5003 "));
}

/// Changes the only balance of 700 USD in the newest snapshot, as a flipped bit in memory would. The running sum stays.
fn corrupt_a_balance(journal: &Path) {
    let storage = DirectStorage::open(journal).expect("the journal");
    let cluster_id = read_meta(&storage).expect("its identity").cluster_id;
    let loaded = open_newest(&storage, cluster_id, Capacity::default(), &mut |why| panic!("{why}"));
    let LoadedSnapshot { machine, streams, checkpoint, header } = loaded.expect("a read").expect("a snapshot");
    let mut image = SavedImage::of(&machine);
    let (_, funds) = image.0.iter_mut().find(|(section, _)| *section == Section::Funds).expect("the ledger");
    let balance = funds.windows(16).position(|bytes| bytes == (700 * Amount::ONE.0).to_le_bytes());
    funds[balance.expect("the balance")] ^= 1;
    let sections = Vec::from_iter(image.0.iter().map(|(section, bytes)| (*section, &bytes[..])));
    let machine = StateMachine::load_image(Capacity::default(), &sections).expect("a state");
    storage.delete(&snapshot_name(header.info.tail.index)).expect("a removal");
    save(&storage, &machine, &streams, &checkpoint, &header.info.tail, (cluster_id, header.info.timeline_id))
        .expect("a write");
}

#[test]
fn a_failed_scan_pages_and_suspends_nothing() {
    let preset = Preset::new();
    let (fixture, node) = (&preset.fixture, &preset.fixture.directory);
    let venue = fixture.start();
    preset.run("lockstep admin deposit ALFA 700 USD --id 1; lockstep admin deposit BETA 300 USD --id 1");
    roll(node);
    wait_until("a snapshot", || fixture.counter(CounterId::SnapshotIndex) != 0);
    assert_eq!(fixture.counter(CounterId::LedgerScanFailed), 0);
    stop_cleanly(venue);
    corrupt_a_balance(&node.journal());

    let _venue = fixture.start();
    roll(node);
    wait_until("the alert's gauge", || fixture.counter(CounterId::LedgerScanFailed) == 1);
    assert!(preset.run("lockstep admin status").contains("SCAN OF THE LEDGER HAS FAILED"));
    assert!(!preset.run("lockstep admin show balances").contains("add up to it"));
    assert_eq!(fixture.counter(CounterId::LedgerFault), 0);
    preset.run("beta buy 0.001 BTC-USD 99000; lockstep admin withdraw BETA 100 USD --id 2");
}
