use super::*;
use clap::Parser;
use lockstep_bench::load::options::Pace;
use lockstep_bench::measure::thread::Idle;
use lockstep_net::DriverKind;
use lockstep_wire::soup::Login;
use std::time::Duration;

#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    args: BenchArgs,
}

const ORDER: &str = "order --address 127.0.0.1:9000 --login a:b";

fn parse(line: &str) -> Result<BenchArgs, String> {
    let words = std::iter::once("bench").chain(line.split_whitespace());
    Cli::try_parse_from(words).map(|cli| cli.args).map_err(|error| error.to_string())
}

#[test]
fn clap_definition_is_valid() {
    use clap::CommandFactory;
    Cli::command().debug_assert();
}

/// Hidden benches are only discoverable through the documentation.
#[test]
fn every_bench_is_documented() {
    use clap::CommandFactory;
    let document = include_str!("../../../docs/reference/bench.md");
    for bench in Cli::command().get_subcommands() {
        let row = format!("\n| `{}` |", bench.get_name());
        assert!(document.contains(&row), "docs/reference/bench.md is missing {row}");
    }
}

#[test]
fn an_invalid_run_fails_and_a_missed_target_does_not() {
    assert_eq!(ignore_targets(Verdict::TargetMissed), Verdict::Ok);
    assert_eq!(ignore_targets(Verdict::Invalid), Verdict::Invalid);
}

#[test]
fn parses_order_options() {
    let line = "order --address 127.0.0.1:9000 --login a:pw --login b:pw --idle-login c:pw --rate 5000 \
                --mix 1:2:3:4 --warm-up 250ms --duration 1500ms --core 1 --idle park --symbol A --symbol B --driver epoll \
                --price 101.25";
    let Ok(BenchCommand::Order(args)) = parse(line).map(|args| args.command) else {
        panic!("{:?}", parse(line));
    };
    let options = args.load.options(args.addresses[0], args.logins.clone(), args.idle_logins.clone());
    let markets = args.load.markets(&[]).expect("valid");
    assert_eq!((options.logins.len(), options.idle_logins.len(), markets.len()), (2, 1, 2));
    assert_eq!(options.pace, Pace::Rate { per_s: 5000 });
    assert_eq!((options.mix.enter, options.mix.cross), (1, 4));
    assert_eq!(options.warm_up, Duration::from_millis(250));
    assert_eq!(options.duration, Duration::from_millis(1500));
    assert_eq!((options.core, options.idle, options.driver), (Some(1), Idle::Park, DriverKind::Epoll));
    assert_eq!((markets[0].price, markets[0].tick), (1_012_500, 100));
    assert_eq!(markets[1].symbol, *b"B       ");
}

#[test]
fn each_symbol_can_have_its_own_price_and_quantity() {
    let markets = |options: &str| match parse(&format!("{ORDER} --symbol A,B {options}")).map(|args| args.command) {
        Ok(BenchCommand::Order(args)) => args.load.markets(&[]).map_err(|error| error.to_string()),
        other => panic!("{other:?}"),
    };
    let own = markets("--price 1,2 --quantity 7").expect("valid");
    assert!(own.iter().map(|it| (it.price, it.quantity.0)).eq([(10_000, 7), (20_000, 7)]), "{own:?}");
    assert!(markets("--quantity 1,2,3").is_err_and(|error| error.contains("--quantity has 3 values for 2")));
}

#[test]
fn invalid_options_report_expected_form() {
    let cases: [(&str, _); _] = [
        ("order --address 127.0.0.1:9000", "--login"),
        ("order --address 127.0.0.1:9000 --login a", "USER:PASSWORD"),
        ("order --address 127.0.0.1:9000 --login toolong:pw", "toolong:pw"),
        ("order --address nowhere --login a:b", "nowhere"),
        (&format!("{ORDER} --mix 1:2:3"), "four weights"),
        (&format!("{ORDER} --mix 0:0:0:0"), "not all 0"),
        (&format!("{ORDER} --mix 1:2:3:x"), "four weights"),
        (&format!("{ORDER} --duration 2"), "not a duration"),
        (&format!("{ORDER} --duration 25h"), "from 1ms to 24h"),
        ("journal --size 1KiB", "from 1MiB to 512MiB"),
        (&format!("{ORDER} --driver kqueue"), "choose auto, io_uring or epoll"),
        (&format!("{ORDER} --symbol TOOLONGSYMBOL"), "1 to 8"),
        (&format!("{ORDER} --rate 1 --in-flight 1"), "cannot be used with"),
        (&format!("{ORDER} --rate 0"), "1..=50000000"),
        (&format!("{ORDER} --in-flight 0"), "1..=1048576"),
        (&format!("{ORDER} --in-flight-max 0"), "1..=1048576"),
        (&format!("{ORDER} --profile bursts:0"), "bursts:N"),
        (&format!("{ORDER} --sweep 5:4"), "FROM:TO"),
        (&format!("{ORDER} --sweep 1:2 --rate 5"), "cannot be used with"),
        ("order --address 127.0.0.1:9000 --sessions 2", "--login-pattern"),
        ("order --address 127.0.0.1:9000 --login-pattern A%:b", "--sessions"),
        ("jitter --duration 0s", "from 1ms to 24h"),
    ];
    for (line, expected) in cases {
        let error = parse(line).expect_err(line);
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn a_login_pattern_names_every_session() {
    let senders = |line: &str| match parse(line).map(|args| args.command) {
        Ok(BenchCommand::Order(args)) => args.senders(),
        other => panic!("{other:?}"),
    };
    let line = "order --address 127.0.0.1:9000 --sessions 3 --login-pattern T%:secret%";
    let users: Vec<_> = senders(line)
        .expect("valid")
        .iter()
        .map(|login| String::from_utf8_lossy(login.user.as_bytes()).trim().to_owned())
        .collect();
    assert_eq!(users, ["T1", "T2", "T3"]);
    let line = "order --address 127.0.0.1:9000 --sessions 2 --login-pattern T:secret";
    assert!(senders(line).is_err_and(|error| error.to_string().contains('%')));
}

#[test]
fn idle_sessions_are_numbered_after_the_senders() {
    let line = "order --address 127.0.0.1:9000 --sessions 2 --login-pattern T%:pw --idle-sessions 3";
    let Ok(BenchCommand::Order(args)) = parse(line).map(|args| args.command) else {
        panic!("{:?}", parse(line));
    };
    let names = |logins: &[Login]| -> Vec<String> {
        let name = |login: &Login| String::from_utf8_lossy(login.user.as_bytes()).trim().to_owned();
        logins.iter().map(name).collect()
    };

    assert_eq!(names(&args.idle().expect("valid")), ["T3", "T4", "T5"]);
    let line = "order --address 127.0.0.1:9000 --login a:b --idle-sessions 1";
    let Ok(BenchCommand::Order(args)) = parse(line).map(|args| args.command) else {
        panic!("{:?}", parse(line));
    };
    let error = args.idle().expect_err("no pattern").to_string();
    assert!(error.contains("--login-pattern"), "{error}");
}
