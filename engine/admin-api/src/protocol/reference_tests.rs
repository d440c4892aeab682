//! Generates the reference in docs/reference/admin-protocol.md from the JSON schemas, and fails if the document is
//! stale.

use crate::protocol::{Command, Declaration, Problem};
use lockstep_config::Role;
use schemars::SchemaGenerator;
use serde_json::{Map, Value};

const DOCUMENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/admin-protocol.md");
const MARKER: &str = "<!-- Generated from engine/admin-api/src/protocol. To update: LOCKSTEP_BLESS=1 cargo test -p lockstep-admin-api -->\n";

/// A command with its schemas.
struct Entry {
    name: String,
    description: String,
    declaration: Declaration,
    arguments: Option<Value>,
    reply: Value,
}

/// All commands, and the definitions of the types that they refer to.
fn schemas() -> (Vec<Entry>, Map<String, Value>) {
    let mut generator = SchemaGenerator::default();
    generator.subschema_for::<Command>();
    generator.subschema_for::<Problem>();
    let replies = Command::ALL.iter();
    let replies: Vec<_> = replies.map(|it| (it.reply_schema)(&mut generator).to_value()).collect();
    let mut types = generator.take_definitions(true);
    let command = types.remove("Command").unwrap();
    let variants = command["oneOf"].as_array().unwrap();
    assert_eq!(variants.len(), Command::ALL.len());
    let entry = |(declaration, reply): (&Declaration, Value)| {
        let has_name = |variant: &&Value| tag(variant).replace('_', "").eq_ignore_ascii_case(declaration.variant);
        let variant = variants.iter().find(has_name).expect(declaration.variant);
        let arguments = reference(&variant["properties"][tag(variant)]);
        Entry {
            name: tag(variant).to_owned(),
            description: description(variant),
            declaration: *declaration,
            arguments: arguments.map(|name| types[name].clone()),
            reply,
        }
    };
    (Command::ALL.iter().zip(replies).map(entry).collect(), types)
}

/// The name of an enum variant, with or without content.
fn tag(variant: &Value) -> &str {
    let name = variant["const"].as_str().or(variant["required"][0].as_str());
    name.unwrap_or_default()
}

fn reference(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.strip_prefix("#/$defs/")
}

fn description(schema: &Value) -> String {
    let words = schema["description"].as_str().unwrap_or_default().split_whitespace();
    words.collect::<Vec<_>>().join(" ")
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn alternatives(schema: &Value) -> impl Iterator<Item = &Value> {
    list(&schema["oneOf"]).iter().chain(list(&schema["anyOf"]))
}

#[derive(Default)]
struct Page {
    text: String,
    /// The types that the text links to.
    linked: Vec<String>,
}

impl Page {
    fn type_of(&mut self, schema: &Value) -> String {
        if let Some(name) = reference(schema) {
            if !self.linked.iter().any(|linked| linked == name) {
                self.linked.push(name.to_owned());
            }
            return format!("[{name}](#{})", name.to_lowercase());
        }
        let constants = list(&schema["enum"]).iter().chain(schema.get("const"));
        let mut names: Vec<_> = constants.map(|value| format!("`{value}`")).collect();
        let some = alternatives(schema).filter(|it| it["type"] != "null");
        names.extend(some.map(|it| self.type_of(it)));
        if !names.is_empty() {
            return names.join(", ");
        }
        // An optional value has a list of types, with `null` last.
        match schema["type"].as_str().or(schema["type"][0].as_str()) {
            Some("array") => format!("list of {}", self.type_of(&schema["items"])),
            Some("object") if schema.get("properties").is_some() => {
                let name = tag(schema);
                format!("`{{\"{name}\":…}}` with {}", self.type_of(&schema["properties"][name]))
            }
            Some("object") => format!("map to {}", self.type_of(&schema["additionalProperties"])),
            Some("integer") => schema["format"].as_str().unwrap_or("integer").to_owned(),
            Some(other) => match schema["format"].as_str() {
                Some(format) => format!("{other} ({format})"),
                None => other.to_owned(),
            },
            None => panic!("a schema without a type: {schema}"),
        }
    }

    /// Appends the fields of a struct, required ones first, or the variants of an enum.
    fn members(&mut self, schema: &Value) {
        if let Some(fields) = schema["properties"].as_object() {
            self.text += "\n| field | type | description |\n|---|---|---|\n";
            let required = list(&schema["required"]).iter().filter_map(Value::as_str);
            let required: Vec<_> = required.collect();
            let optional = fields.keys().map(String::as_str).filter(|name| !required.contains(name));
            for name in required.iter().copied().chain(optional) {
                let mark = if required.contains(&name) { "" } else { "?" };
                let kind = self.type_of(&fields[name]);
                let text = description(&fields[name]);
                self.text += &format!("| `{name}`{mark} | {kind} | {} |\n", text.replace('|', "\\|"));
            }
        } else if alternatives(schema).any(|variant| variant.get("description").is_some()) {
            self.text += "\n| value | description |\n|---|---|\n";
            for variant in alternatives(schema) {
                let value = self.type_of(variant);
                self.text += &format!("| {value} | {} |\n", description(variant));
            }
        } else {
            let values = self.type_of(schema);
            self.text += &format!("\nValues: {values}.\n");
        }
    }
}

fn generate() -> String {
    let (commands, types) = schemas();
    let mut page = Page::default();
    page.text += "\n## Commands\n";
    for command in &commands {
        let attributes = command.declaration.attributes;
        let role = match attributes.role {
            Role::View => "view",
            Role::Transfer => "transfer",
            Role::Operate => "operate",
        };
        let nodes = if attributes.is_forwarded {
            "the leader, to which any node forwards it"
        } else {
            "the node that receives it"
        };
        let irreversible = attributes.confirmation.map_or("", |_| " Irreversible.");
        let reply = page.type_of(&command.reply);
        page.text += &format!(
            "\n### `{}`\n\n{}\n\nRole: {role}. Runs on {nodes}.{irreversible} Reply: {reply}.\n",
            command.name, command.description
        );
        if let Some(arguments) = &command.arguments {
            page.members(arguments);
        }
    }
    page.text += "\n## Types\n";
    page.linked.push("Problem".to_owned());
    let mut next = 0;
    while let Some(name) = page.linked.get(next).cloned() {
        page.text += &format!("\n### {name}\n\n{}\n", description(&types[&name]));
        page.members(&types[&name]);
        next += 1;
    }
    page.text
}

#[test]
fn reference_is_current() {
    let document = std::fs::read_to_string(DOCUMENT).unwrap();
    let (introduction, _) = document.split_once(MARKER).expect("the marker");
    let expected = format!("{introduction}{MARKER}{}", generate());
    if std::env::var_os("LOCKSTEP_BLESS").is_some() {
        return std::fs::write(DOCUMENT, expected).unwrap();
    }
    assert!(
        document == expected,
        "docs/reference/admin-protocol.md is stale: run `LOCKSTEP_BLESS=1 cargo test -p lockstep-admin-api`"
    );
}

/// A misspelt filter that is ignored would widen a mass cancel.
#[test]
fn every_command_is_described_and_rejects_unknown_fields() {
    let (commands, _) = schemas();
    assert!(commands.len() > 35);
    for Entry { name, description, arguments, .. } in commands {
        assert!(!description.is_empty(), "{name}");
        // A command with flattened fields reports a missing `id` before an unknown field.
        let json = format!(r#"{{"{name}":{{"no_such_field":1,"id":1}}}}"#);
        let error = serde_json::from_str::<Command>(&json).unwrap_err().to_string();
        let expected = if arguments.is_some() { "unknown field" } else { "unit" };
        assert!(error.contains(expected), "{name}: {error}");
    }
}
