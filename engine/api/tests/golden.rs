//! Holds the admin protocol and the configuration files to what each release has published (docs/reference/compatibility.md).
//!
//! `golden/RELEASE` has sample files, sample commands, and `facts.txt`: one line for each field, value and key of that release, and
//! for what it made of each sample. Every later build must produce all of these lines. The directory of a `-dev` version
//! begins as a copy of the last release's. Extend its samples, and run this test with `LOCKSTEP_BLESS=1`, which writes only that directory.
//! The lines have the names of types, so a renamed type needs `#[schemars(rename)]`.
#![allow(clippy::disallowed_methods)]

use lockstep_api::admin::frame::write_frame;
use lockstep_api::admin::protocol::{Command, Problem, Request};
use lockstep_api::config::{Config, GatewayConfig};
use lockstep_api::proposals::{self, VenueDefinition};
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
    fn of(release: &Path) -> Self {
        let mut facts = Self::default();
        facts.add_type::<Command>("request");
        facts.add_type::<Config>("node");
        facts.add_type::<GatewayConfig>("gateway");
        facts.add_replies();
        for (text, command) in commands(release) {
            // The checksum of these bytes identifies a retry, also at a leader of another release.
            let written = serde_json::to_string(&command).unwrap();
            facts.add(format!("written {text} as {written}"));
        }
        for file in entries(release) {
            if file.extension().is_some_and(|it| it == "toml") {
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
            let (name, attributes) = (command.variant, command.attributes);
            let (role, is_forwarded) = (attributes.role, attributes.is_forwarded);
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
        let (name, text) = (file.file_name().unwrap().display(), fs::read_to_string(file).unwrap());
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
    fn conflicts(&self, released: &str) -> Vec<String> {
        let old: BTreeSet<_> = released.lines().collect();
        // An input may become optional.
        let may_go = |fact: &str| fact.ends_with(" required") && !fact.starts_with("reply ");
        let gone = old.iter().filter(|fact| !self.0.contains(**fact) && !may_go(fact));
        let is_in_old_type = |fact: &str| {
            let owner = fact.split_inclusive('.').next().unwrap();
            old.iter().any(|fact| fact.starts_with(owner))
        };
        let new = self.0.iter().filter(|fact| !old.contains(fact.as_str()));
        let required = new.filter(|fact| fact.ends_with(" required") && is_in_old_type(fact));
        let gone = gone.map(|fact| format!("changed or removed: {fact}"));
        gone.chain(required.map(|fact| format!("new: {fact}"))).collect()
    }

    fn text(&self) -> String {
        self.0.iter().flat_map(|fact| [fact, "\n"]).collect()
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

fn commands(release: &Path) -> Vec<(String, Command)> {
    let parse = |line: &str| {
        let request = Request::parse(format!(r#"{{"version":0,"command":{line}}}"#).as_bytes());
        (line.to_owned(), request.expect(line).command)
    };
    let text = fs::read_to_string(release.join("commands.jsonl")).unwrap();
    text.lines().map(parse).collect()
}

#[test]
fn every_release_is_still_understood() {
    let releases = entries(Path::new(GOLDEN));
    assert!(!releases.is_empty());
    let is_unreleased = env!("CARGO_PKG_VERSION_PRE") == "dev";
    for release in releases {
        let (facts, file) = (Facts::of(&release), release.join("facts.txt"));
        if !release.ends_with(THIS_RELEASE) {
            let conflicts = facts.conflicts(&fs::read_to_string(file).unwrap());
            assert!(conflicts.is_empty(), "{}: {conflicts:#?}", release.display());
        } else if is_unreleased && std::env::var_os("LOCKSTEP_BLESS").is_some() {
            fs::write(file, facts.text()).unwrap();
        } else {
            assert!(
                fs::read_to_string(&file).unwrap() == facts.text(),
                "{} is stale: unless {THIS_RELEASE} is released, run `LOCKSTEP_BLESS=1 cargo test -p lockstep-api`",
                file.display()
            );
        }
    }
}

#[test]
fn every_command_with_an_idempotency_key_has_a_sample_in_this_release() {
    let samples = commands(&Path::new(GOLDEN).join(THIS_RELEASE));
    for command in Command::ALL {
        let reply = (command.reply_schema)(&mut SchemaGenerator::default());
        let has_key = reply.as_value()["$ref"] == "#/$defs/CommandResult";
        let is_it = |(_, it): &(_, Command)| it.declaration().variant == command.variant;
        assert!(!has_key || samples.iter().any(is_it), "{}", command.variant);
    }
}

#[test]
fn only_incompatible_changes_are_conflicts() {
    let released = "reply A.x: string\nreply A.x required\nrequest B.y required\n";
    let conflicts = |now: &str| Facts(now.lines().map(str::to_owned).collect()).conflicts(released);
    let extended = "reply A.x: string\nreply A.x required\nreply A.z: string\nreply C.z required";
    assert_eq!(conflicts(extended), [""; 0]);
    assert_eq!(
        conflicts("reply A.x: integer\nreply A.z required"),
        ["changed or removed: reply A.x required", "changed or removed: reply A.x: string", "new: reply A.z required"]
    );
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
