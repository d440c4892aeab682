//! Holds the admin protocol and the configuration files to what each release has published
//! (docs/reference/compatibility.md).
//!
//! `tests/golden/RELEASE` has what that release added, if anything: sample files, sample commands, and `facts.txt`.
//! That file has one line for each field, value and key, and for what the release made of each sample. Every later
//! build must produce all of these lines. The only line that a release may withdraw is that an input is required; it
//! repeats the line after a `-`.
//!
//! Put new samples into the directory of the `-dev` version, and run this test with `LOCKSTEP_BLESS=1`, which writes
//! only its `facts.txt`. The lines have the names of types, so a renamed type needs `#[schemars(rename)]`.

use crate::frame::write_frame;
use crate::protocol::{Command, Problem, Request};
use lockstep_config::proposals::{self, VenueDefinition};
use lockstep_config::{Config, GatewayConfig};
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden");
const THIS_RELEASE: &str = concat!(
    env!("CARGO_PKG_VERSION_MAJOR"),
    ".",
    env!("CARGO_PKG_VERSION_MINOR"),
    ".",
    env!("CARGO_PKG_VERSION_PATCH")
);

#[derive(Default)]
struct Facts(BTreeSet<String>);

impl Facts {
    /// The facts of this build, with the samples of all releases.
    fn of_this_build() -> Self {
        let mut facts = Self::default();
        facts.add_type::<Command>("request");
        facts.add_type::<Config>("node");
        facts.add_type::<GatewayConfig>("gateway");
        facts.add_replies();
        for (text, command) in commands() {
            // The checksum of these bytes identifies a retry, also at a leader of another release.
            let written = serde_json::to_string(&command).unwrap();
            facts.add(format!("written {text} as {written}"));
        }
        let mut names = BTreeSet::new();
        for file in releases().iter().flat_map(|release| entries(release)) {
            if file.extension().is_some_and(|it| it == "toml") {
                let is_new = names.insert(file.file_name().unwrap().to_owned());
                assert!(is_new, "{}: an earlier release has a sample of this name; choose another", file.display());
                facts.add_configuration(&file);
            }
        }
        facts
    }

    fn add(&mut self, fact: String) {
        self.0.insert(fact);
    }

    fn add_type<T: JsonSchema>(&mut self, area: &str) {
        let mut generator = SchemaGenerator::default();
        generator.subschema_for::<T>();
        self.add_definitions(area, generator);
    }

    fn add_replies(&mut self) {
        let mut generator = SchemaGenerator::default();
        generator.subschema_for::<Problem>();
        for command in Command::ALL {
            let name = command.variant;
            let attributes = command.attributes;
            let role = attributes.role;
            let is_forwarded = attributes.is_forwarded;
            self.add(format!("command {name}: role {role:?}, forwarded {is_forwarded}"));
            let reply = (command.reply_schema)(&mut generator);
            self.add_schema(&format!("command {name} reply"), reply.as_value());
        }
        self.add_definitions("reply", generator);
    }

    fn add_definitions(&mut self, area: &str, mut generator: SchemaGenerator) {
        for (name, schema) in generator.take_definitions(true) {
            let name = type_name(&name);
            self.add_schema(&format!("{area} {name}"), &schema);
            for field in values(&schema["required"]).iter().filter_map(Value::as_str) {
                self.add(format!("{area} {name}.{field} required"));
            }
        }
    }

    fn add_schema(&mut self, path: &str, schema: &Value) {
        let names = values(&schema["type"]).iter().chain(values(&schema["format"]));
        let reference = schema["$ref"].as_str().map(type_name);
        for name in names.filter_map(Value::as_str).chain(reference) {
            self.add(format!("{path}: {name}"));
        }
        for value in values(&schema["enum"]).iter().chain(schema.get("const")) {
            self.add(format!("{path} = {value}"));
        }
        for alternative in values(&schema["oneOf"]).iter().chain(values(&schema["anyOf"])) {
            self.add_schema(path, alternative);
        }
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            self.add_schema(&format!("{path}.{name}"), field);
        }
        for element in ["items", "additionalProperties"].iter().filter_map(|key| schema.get(key)) {
            self.add_schema(&format!("{path}[]"), element);
        }
    }

    /// The value of each setting that the file has, and the records with which it seeds a venue.
    fn add_configuration(&mut self, file: &Path) {
        let name = file.file_name().unwrap().display();
        let text = fs::read_to_string(file).unwrap();
        let mut written: Value = toml::from_str(&text).unwrap();
        let read = if GatewayConfig::is_in(&text) {
            json!(GatewayConfig::parse(&text).unwrap_or_else(|why| panic!("{name}: {why}")))
        } else {
            let config = Config::parse(&text).unwrap_or_else(|why| panic!("{name}: {why}"));
            let plan = proposals::plan(&config.definition(), &VenueDefinition::default(), false);
            for (at, record) in plan.unwrap().staged().iter().enumerate() {
                self.add(format!("record {name} {at:02} {}", hex::encode(record)));
            }
            let sections = written.as_object_mut().unwrap();
            sections.retain(|key, _| !["firm", "session", "instrument"].contains(&key.as_str()));
            json!(config)
        };
        self.add_settings(&format!("setting {name} "), &written, &read);
    }

    fn add_settings(&mut self, path: &str, written: &Value, read: &Value) {
        match written {
            Value::Object(table) => {
                for (key, value) in table {
                    self.add_settings(&format!("{path}/{key}"), value, &read[key]);
                }
            }
            Value::Array(items) => {
                for (at, item) in items.iter().enumerate() {
                    self.add_settings(&format!("{path}/{at}"), item, &read[at]);
                }
            }
            _ => self.add(format!("{path} = {read}")),
        }
    }

    /// How these facts break with those of a release.
    fn conflicts(&self, released: &Self) -> Vec<String> {
        let old = &released.0;
        // An input may become optional.
        let may_go = |fact: &str| fact.ends_with(" required") && !fact.starts_with("reply ");
        let gone = old.difference(&self.0).filter(|fact| !may_go(fact));
        let is_in_old_type = |fact: &str| {
            let owner = fact.split_inclusive('.').next().unwrap();
            old.iter().any(|fact| fact.starts_with(owner))
        };
        let new = self.0.difference(old);
        let required = new.filter(|fact| fact.ends_with(" required") && is_in_old_type(fact));
        let gone = gone.map(|fact| format!("changed or removed: {fact}"));
        gone.chain(required.map(|fact| format!("new: {fact}"))).collect()
    }

    /// The `facts.txt` that leads from `earlier` to these facts.
    fn changes_since(&self, earlier: &Self) -> String {
        let withdrawn = earlier.0.difference(&self.0).flat_map(|fact| ["-", fact, "\n"]);
        withdrawn.chain(self.0.difference(&earlier.0).flat_map(|fact| [fact, "\n"])).collect()
    }

    /// Applies the `facts.txt` of the next release.
    fn apply(&mut self, changes: &str) {
        for line in changes.lines() {
            let has_changed = match line.strip_prefix('-') {
                Some(fact) => self.0.remove(fact),
                None => self.0.insert(line.to_owned()),
            };
            assert!(has_changed, "an earlier release says the same: {line}");
        }
    }
}

/// schemars numbers types of the same name in the order in which it finds them, which a new field would change.
fn type_name(reference: &str) -> &str {
    let name = reference.trim_start_matches("#/$defs/");
    name.trim_end_matches(|c: char| c.is_ascii_digit())
}

/// The elements of a list, or a single value.
fn values(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        single => std::slice::from_ref(single),
    }
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

/// The directories of the releases, oldest first.
fn releases() -> Vec<PathBuf> {
    let mut releases = entries(Path::new(GOLDEN));
    releases.sort_by_key(|release| {
        let version = release.file_name().unwrap().to_str().unwrap();
        Vec::from_iter(version.split('.').map(|number| number.parse::<u32>().expect(version)))
    });
    assert!(releases[0].ends_with("0.1.0"), "{releases:?}");
    releases
}

/// A release that adds nothing to a file does not have it.
fn additions(file: &Path) -> String {
    if file.exists() { fs::read_to_string(file).unwrap() } else { String::new() }
}

/// The sample commands of all releases.
fn commands() -> Vec<(String, Command)> {
    let parse = |line: &str| {
        let request = Request::parse(format!(r#"{{"version":0,"command":{line}}}"#).as_bytes());
        (line.to_owned(), request.expect(line).command)
    };
    let texts = Vec::from_iter(releases().iter().map(|release| additions(&release.join("commands.jsonl"))));
    texts.iter().flat_map(|text| text.lines()).map(parse).collect()
}

#[test]
fn every_release_is_still_understood() {
    let facts = Facts::of_this_build();
    let mut released = Facts::default();
    for release in releases().iter().filter(|release| !release.ends_with(THIS_RELEASE)) {
        released.apply(&additions(&release.join("facts.txt")));
        let conflicts = facts.conflicts(&released);
        assert!(conflicts.is_empty(), "{}: {conflicts:#?}", release.display());
    }
    let directory = Path::new(GOLDEN).join(THIS_RELEASE);
    let file = directory.join("facts.txt");
    let changes = facts.changes_since(&released);
    assert!(
        changes.is_empty() || THIS_RELEASE.ends_with(".0"),
        "{THIS_RELEASE} is a patch release, which adds nothing: raise the minor number (CONTRIBUTING.md). New:\n{changes}"
    );
    if additions(&file) == changes {
        return;
    }
    assert!(
        env!("CARGO_PKG_VERSION").ends_with("-dev") && std::env::var_os("LOCKSTEP_BLESS").is_some(),
        "{} is stale: unless {THIS_RELEASE} is released, run `LOCKSTEP_BLESS=1 cargo test -p lockstep-admin-api`. Expected:\n{changes}",
        file.display()
    );
    fs::create_dir_all(directory).unwrap();
    if changes.is_empty() { fs::remove_file(file) } else { fs::write(file, changes) }.unwrap();
}

#[test]
fn every_command_with_an_idempotency_key_has_a_sample() {
    let samples = commands();
    for command in Command::ALL {
        let reply = (command.reply_schema)(&mut SchemaGenerator::default());
        let has_key = reply.as_value()["$ref"] == "#/$defs/CommandResult";
        let is_it = |(_, it): &(_, Command)| it.declaration().variant == command.variant;
        assert!(!has_key || samples.iter().any(is_it), "{}", command.variant);
    }
}

fn facts_of(lines: &str) -> Facts {
    Facts(lines.lines().map(str::to_owned).collect())
}

#[test]
fn only_incompatible_changes_are_conflicts() {
    let released = facts_of("reply A.x: string\nreply A.x required\nrequest B.y required\n");
    let conflicts = |now: &str| facts_of(now).conflicts(&released);
    let extended = "reply A.x: string\nreply A.x required\nreply A.z: string\nreply C.z required";
    assert_eq!(conflicts(extended), [""; 0]);
    assert_eq!(
        conflicts("reply A.x: integer\nreply A.z required"),
        ["changed or removed: reply A.x required", "changed or removed: reply A.x: string", "new: reply A.z required"]
    );
}

#[test]
fn an_input_that_became_optional_stays_optional() {
    let mut released = facts_of("request B.y: string\nrequest B.y required");
    let changes = facts_of("request B.y: string\nrequest B.z: string").changes_since(&released);
    assert_eq!(changes, "-request B.y required\nrequest B.z: string\n");
    released.apply(&changes);
    let required_again = facts_of("request B.y: string\nrequest B.y required\nrequest B.z: string");
    assert_eq!(required_again.conflicts(&released), ["new: request B.y required"]);
}

#[test]
fn frames_and_envelopes_of_version_0() {
    let content = r#"{"version":0,"id":7,"note":"why","idempotency_key":"9","command":"show_firms","after":3}"#;
    let request = Request::parse(content.as_bytes()).unwrap();
    let mut frame = Vec::new();
    write_frame(&mut frame, &request.content());
    assert_eq!(frame, [&[88, 0, 0, 0], content.as_bytes()].concat());
    for content in [
        r#"{"version":0,"id":7,"ok":[],"next":4}"#,
        r#"{"version":0,"id":7,"error":{"code":"version","message":"why"}}"#,
    ] {
        let response = (request.command.declaration().decode_response)(content.as_bytes());
        assert_eq!(serde_json::to_string(&response.unwrap()).unwrap(), content);
    }
}
