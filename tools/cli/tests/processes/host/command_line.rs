//! Valid and invalid configurations and command lines.

use crate::cluster::Cluster;
use crate::support::cluster::CLUSTER;
use crate::support::fixture::{Fixture, assert_exit, plan, stop_cleanly};
use crate::support::process::{binary, run};
use crate::venue::{VenueDir, VenueOptions, format};
use argon2::Argon2;
use argon2::password_hash::PasswordVerifier;
use argon2::password_hash::phc::PasswordHash;
use lockstep_config::Config;
use lockstep_venue_runner::child::WithDeadline;
use lockstep_wire::soup::Password;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

/// Regression: the check passed, so `lockstep-release activate` stopped a node that could not start again.
#[test]
fn check_config_refuses_an_unknown_admin_group() {
    let directory = tempfile::tempdir().expect("a directory");
    let config = directory.path().join("venue.toml");
    let text = "data.directory = 'data'\nnetwork.listen = '127.0.0.1:0'\nadmin.view_groups = ['no-such-group']";
    std::fs::write(&config, text).expect("write");
    let config = config.to_str().expect("UTF-8");
    let output = run(&["serve", "--check-config", "--config", config]);
    let printed = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(10), "{printed}");
    assert!(printed.contains("no-such-group"), "{printed}");
}

/// Regression: the check passed, so `admin restart` stopped a node that neither binary could start again.
#[test]
fn check_config_refuses_an_unusable_cluster_key() {
    let directory = tempfile::tempdir().expect("a directory");
    let cluster = Cluster::create(binary(), directory.path(), 3, &plan(), CLUSTER);
    let config = cluster.expect("a cluster").nodes[0].directory.config();
    let config = config.to_str().expect("UTF-8");
    let check = || run(&["serve", "--check-config", "--config", config]);
    assert_eq!(check().status.code(), Some(0));
    let key = directory.path().join("cluster.key");
    std::fs::set_permissions(key, PermissionsExt::from_mode(0o644)).expect("chmod");
    let output = check();
    let printed = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(10), "{printed}");
    assert!(printed.contains("cluster.key has mode 0644"), "{printed}");
}

#[test]
fn check_config_prints_the_effective_configuration_without_hashes() {
    let fixture = Fixture::new(VenueOptions { network: String::new(), ..plan() });
    let config = fixture.directory.config();
    let output = run(&["serve", "--check-config", "--config", config.to_str().expect("UTF-8")]);
    let text = String::from_utf8(output.stdout).expect("UTF-8");
    assert_eq!(output.status.code(), Some(0));
    assert!(text.contains("connections_max = 1024"), "defaults are filled in: {text}");
    assert!(!text.contains("argon2id$"), "a hash was printed: {text}");
    // The output is a valid configuration, without the password hashes.
    let again: toml::Table = toml::from_str(&text).expect("TOML");
    assert_eq!(again["session"].as_array().map(Vec::len), Some(4));
    assert!(!fixture.directory.data().exists(), "the check created files");
}

/// Regression: the documentation required a configuration file but had no example.
#[test]
fn documented_example_configuration_serves() {
    let example = include_str!("../../../../../docs/reference/venue.toml");
    // The settings that are commented out in the example must be valid, too.
    let all = example.lines().map(|line| match line.strip_prefix('#') {
        Some(setting) if !setting.is_empty() && !setting.starts_with(' ') => setting,
        _ => line,
    });
    let all = Config::parse(&all.collect::<Vec<_>>().join("\n")).expect("every setting is valid");
    assert!(all.archive.directory.is_some() && all.log.file.is_some());
    assert_eq!((all.firms.len(), all.instruments.len()), (2, 2));
    // Passwords are not case-sensitive.
    let password = Password::new("test-only").expect("a password");
    for session in &all.sessions {
        let hash = session.password_argon2id.as_ref().expect("a password");
        let hash = PasswordHash::new(hash.expose()).expect("a hash");
        let verified = Argon2::default().verify_password(password.as_bytes(), &hash);
        verified.expect("the password that the example names");
    }
    let fixture = Fixture::new(plan());
    // Uses a free port of this machine, and allows a data directory in memory.
    let text = example
        .replace("127.0.0.1:9001", "127.0.0.1:0")
        .replace("127.0.0.1:9100", "127.0.0.1:0")
        .replace("[acknowledge]", "[acknowledge]\nallow_volatile = true");
    std::fs::write(fixture.directory.config(), text).expect("write");
    format(binary(), &fixture.directory).expect("format");
    stop_cleanly(fixture.start());
}

#[test]
fn invalid_configuration_exits_with_10_and_names_the_error() {
    let fixture = Fixture::new(plan());
    let config = fixture.directory.config();
    let good = std::fs::read_to_string(&config).expect("configuration");
    let cases = [
        ("speed = 1\n".to_owned() + &good, "speed"),
        (good.replace("[journal]", "[journal]\nsegment_byte = 1"), "segment_byte"),
        (good.replace("\"DEMO\"\npassword", "\"NONE\"\npassword"), "NONE"),
        (
            // With its header, the default batch is larger than a quarter of this ring.
            good.replace("log_buffer_bytes = 4194304", "log_buffer_bytes = 1048576"),
            "batch_bytes_max",
        ),
        (good.replace("127.0.0.1:0", "nowhere"), "socket address"),
        (good.replace("idle = \"park\"", "idle = \"sleep\""), "sleep"),
        ("[data".to_owned(), "venue.toml"),
    ];
    for (text, name) in cases {
        std::fs::write(&config, text).expect("write");
        assert_exit(&fixture.serve_until_exit(), 10, &[name, "venue.toml", "(exit code 10)"]);
    }
    std::fs::remove_file(&config).expect("remove");
    assert_exit(&fixture.serve_until_exit(), 10, &["venue.toml", "specify a readable file"]);
    Config::parse(&good).expect("the unmodified file is valid");
}

/// Runs a command line in `directory`, with `LOCKSTEP_CONFIG` set to `variable`. Returns its exit code and all output.
fn run_in(directory: &Path, variable: &str, line: &str) -> (i32, String) {
    let output = Command::new(binary())
        .args(line.split(' '))
        .current_dir(directory)
        .env("LOCKSTEP_CONFIG", variable)
        .output_in_time()
        .expect("an exit");
    let text = [output.stdout, output.stderr].concat();
    let code = output.status.code().expect("an exit code");
    (code, String::from_utf8_lossy(&text).into_owned())
}

/// Regression: `admin` needed `--config` even beside `venue.toml`, and `journal` and `counters` rejected it.
#[test]
fn every_command_searches_flag_then_variable_then_current_directory() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let at = directory.path();
    for name in ["flag", "variable", "venue"] {
        let text = format!("[data]\ndirectory = \"of-{name}\"\n[network]\nlisten = \"127.0.0.1:0\"\n");
        std::fs::write(at.join(format!("{name}.toml")), text).expect("write");
    }
    // Each of these prints the data directory, most of them in an error.
    for command in [
        "serve --check-config",
        "admin status",
        "cluster status",
        "feature list",
        "counters",
        "journal verify",
        "journal trace 1:1",
        "journal repair --cut-at 1",
        "snapshot list",
    ] {
        for (variable, line, expected) in [
            ("variable.toml", format!("{command} --config flag.toml"), "of-flag"),
            ("variable.toml", format!("--config flag.toml {command}"), "of-flag"),
            ("variable.toml", command.to_owned(), "of-variable"),
            ("", command.to_owned(), "of-venue"),
        ] {
            let (_, text) = run_in(at, variable, &line);
            assert!(text.contains(expected), "{line}: {text}");
        }
        let (code, text) = run_in(at, "missing.toml", command);
        assert!(code == 10 && text.contains("missing.toml"), "{command}: {text}");
    }
    let (_, text) = run_in(at, "variable.toml", "journal verify copy --config flag.toml");
    assert!(text.contains("copy") && !text.contains("of-"), "{text}");
}

#[test]
fn destructive_commands_print_their_directory_and_need_a_valid_file() {
    let fixture = Fixture::formatted(plan());
    let config = fixture.directory.config();
    let at = config.parent().expect("a directory");
    let valid = std::fs::read_to_string(&config).expect("configuration");
    let journal = fixture.directory.data().join("journal");
    let target = format!("acting on {}\n", journal.canonicalize().expect("a journal").display());
    for line in
        ["journal repair --cut-at 1", "journal archive --out archive --trim", "journal restore --archive archive"]
    {
        std::fs::write(&config, &valid).expect("write");
        let (_, text) = run_in(at, "", line);
        assert!(text.contains(&target), "{line}: {text}");
        std::fs::write(&config, format!("unknown = 1\n{valid}")).expect("write");
        let (code, text) = run_in(at, "", line);
        assert!(code == 10 && !text.contains("acting on"), "{line}: {text}");
    }
    let (code, text) = run_in(at, "", "snapshot list");
    assert!(code == 0 && text.contains("continuing with the data directory"), "{text}");
}

/// Regression: each of these took a destructive default. The drill marked the production directory, and a list flag
/// without its value erased the list.
#[test]
fn an_omitted_argument_selects_nothing_destructive() {
    let fixture = Fixture::formatted(plan());
    let config = fixture.directory.config();
    for (line, remedy) in [
        ("journal restore --archive archive --drill", "<DIR>"),
        ("admin define instrument --id 1 --tick-bands", "a value is required"),
        ("admin define session --id 1 --permitted-firms=", "`none`"),
        ("admin set-schedule AAPL --random-end 1s", "--trading"),
    ] {
        let (code, text) = run_in(config.parent().expect("a directory"), "", line);
        assert!(code == 2 && text.contains(remedy), "{line}: {text}");
    }
}

#[test]
fn an_address_in_use_is_exit_code_22() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("bind");
    let address = taken.local_addr().expect("address").to_string();
    let fixture = Fixture::formatted(VenueOptions { listen: address.clone(), ..plan() });
    assert_exit(&fixture.serve_until_exit(), 22, &[&address]);
    drop(taken);
    // The failed start changed nothing: the same directory works as soon as the port is free.
    stop_cleanly(fixture.start());
}

#[test]
fn an_unknown_command_is_exit_code_2() {
    for arguments in
        [&["trade"][..], &["demo", "--config", "venue.toml"], &["serve", "--config"], &["demo", "--duration", "0s"]]
    {
        assert_eq!(run(arguments).status.code(), Some(2), "{arguments:?}");
    }
}

#[test]
fn counters_are_readable_while_running_and_after_the_end() {
    let (fixture, venue) = Fixture::serving(plan());
    let file = fixture.directory.counters();
    let file = file.to_str().expect("UTF-8");
    let has_names = |text: &[u8]| String::from_utf8_lossy(text).contains("applied_sequence");
    let running = run(&["counters", file]);
    assert!(running.status.success() && has_names(&running.stdout));
    let ended = stop_cleanly(venue);
    let after = run(&["counters", "--json", file]);
    let object: serde_json::Value = serde_json::from_slice(&after.stdout).expect("JSON");
    let (_, sequence) = ended.state().expect("a state");
    assert_eq!(object["applied_sequence"].as_u64(), Some(sequence));
    assert_eq!(run(&["counters", "/nonexistent"]).status.code(), Some(15));
}

/// Regression: a load test with an unknown instrument never finished. The venue rejected every order and
/// ignored the cancels, so the load generator waited forever for their responses.
#[test]
fn rejected_load_exits_with_the_reason() {
    let (fixture, venue) = Fixture::serving(plan());
    let login = format!("{}:{}", VenueDir::user(1), fixture.directory.password);
    let address = venue.address.to_string();
    let bench = |symbol: &str| {
        let fixed = ["bench", "order", "--warm-up", "0s", "--duration", "200ms"];
        let rest = ["--idle", "park", "--rate", "2000", "--symbol", symbol];
        let named = ["--address", &address, "--login", &login];
        run(&[&fixed[..], &rest, &named].concat())
    };
    let refused = bench("NONE");
    let printed = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert_ne!(refused.status.code(), Some(0), "{printed}");
    assert!(printed.contains("0x17") && printed.contains("NONE"), "{printed}");
    let served = bench(&fixture.directory.plan.symbols[0]);
    let printed = String::from_utf8_lossy(&served.stdout).into_owned();
    assert!(printed.contains("completed"), "{printed}");
    stop_cleanly(venue);
}

/// Regression: an unoptimised binary was benchmarked as if it were the release build, and nothing
/// identified its profile.
#[test]
fn the_version_names_the_commit_and_the_profile() {
    let text = String::from_utf8(run(&["--version"]).stdout).expect("UTF-8");
    let directory = Path::new(env!("CARGO_BIN_EXE_lockstep")).parent();
    let profile = directory.and_then(|path| path.file_name()).expect("a name");
    let start = concat!("lockstep ", env!("CARGO_PKG_VERSION"), " (commit ");
    let end = format!(", profile {})\n", profile.display());
    assert!(text.starts_with(start) && text.ends_with(&end), "{text}");
}
