//! Generates the key tables of docs/reference/configuration.md from the JSON schema of [`Config`], and checks that the
//! page is up to date. With `LOCKSTEP_BLESS=1` the test rewrites the page.

use super::definition::{InstrumentDefinition, SessionDefinition};
use super::gateway::NODE_ONLY_KEYS;
use super::{Config, GatewayConfig};
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md");
/// The text up to the end of the line with this marker is maintained manually.
const MARKER: &str = "<!-- Generated";

fn schema<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
    settings.into_generator().into_root_schema_for::<T>().to_value()
}

/// Unwraps the schema of an `Option`.
fn non_null(schema: &Value) -> &Value {
    schema["anyOf"].get(0).unwrap_or(schema)
}

/// The schema of a list's elements, or of the value itself.
fn element(schema: &Value) -> &Value {
    let schema = non_null(schema);
    schema.get("items").unwrap_or(schema)
}

/// The keys of a table or of a list of tables: the required ones first, then alphabetically.
fn keys(schema: &Value) -> Vec<(&String, &Value, bool)> {
    let table = element(schema);
    let required = table["required"].as_array().cloned().unwrap_or_default();
    let properties = table["properties"].as_object().into_iter().flatten();
    let key = |(key, schema)| (key, schema, required.contains(&json!(key)));
    let mut keys: Vec<(&String, &Value, bool)> = properties.map(key).collect();
    keys.sort_by_key(|&(key, _, is_required)| (!is_required, key));
    keys
}

fn description(schema: &Value) -> String {
    schema["description"].as_str().unwrap_or_default().replace('\n', " ")
}

/// The values of an enum, each with its description, which may be empty.
fn variants(schema: &Value) -> Vec<(String, String)> {
    if let Some(groups) = schema["oneOf"].as_array() {
        return groups.iter().flat_map(variants).collect();
    }
    if let Some(name) = schema["const"].as_str() {
        return vec![(format!("`{name}`"), description(schema))];
    }
    let names = schema["enum"].as_array().into_iter().flatten().filter_map(Value::as_str);
    names.map(|name| (format!("`{name}`"), String::new())).collect()
}

fn type_name(schema: &Value) -> String {
    let schema = non_null(schema);
    let (names, _): (Vec<_>, Vec<_>) = variants(schema).into_iter().unzip();
    let json_type = schema["type"].get(0).unwrap_or(&schema["type"]);
    match (json_type.as_str(), schema["format"].as_str()) {
        _ if !names.is_empty() => names.join(", "),
        (Some("array"), _) => format!("list: {}", type_name(&schema["items"])),
        (Some("object"), _) => "table".to_owned(),
        (Some("string"), Some(unit)) => unit.trim_end_matches("-with-unit").replace('-', " "),
        (Some(name), _) => name.to_owned(),
        (None, _) => panic!("no type in {schema}"),
    }
}

/// Appends a row for each key of `table`, including nested ones. `new` has the values of a new definition.
fn write_rows(page: &mut String, prefix: &str, table: &Value, new: &Value) {
    for (key, schema, is_required) in keys(table) {
        let default = match (&schema["default"], &new[key]) {
            _ if is_required => "required".to_owned(),
            (Value::Null, Value::Null) => "–".to_owned(),
            (Value::Null, new) => format!("kept; new: `{new}`"),
            (default, _) => format!("`{default}`"),
        };
        let mut text = description(schema);
        assert!(!text.is_empty(), "{prefix}{key} has no doc comment");
        for (name, meaning) in variants(element(schema)) {
            if !meaning.is_empty() {
                text += &format!("<br>{name}: {meaning}");
            }
        }
        *page += &format!("| `{prefix}{key}` | {} | {default} | {text} |\n", type_name(schema));
        write_rows(page, &format!("{prefix}{key}."), schema, &Value::Null);
    }
}

fn generated() -> String {
    let new = json!({
        "instrument": InstrumentDefinition::new(1, [b' '; 8]).fields(),
        "session": SessionDefinition::new(1, 1, [b' '; 6]).fields(),
    });
    let mut page = String::new();
    for (name, section, _) in keys(&schema::<Config>()) {
        let header = if section["type"] == "array" { format!("[[{name}]]") } else { format!("[{name}]") };
        page += &format!("\n## `{header}`\n\n{}\n\n", description(element(section)));
        page += "| key | type | default | description |\n|---|---|---|---|\n";
        write_rows(&mut page, &format!("{name}."), section, &new[name]);
    }
    page + &gateway_section()
}

/// The sections that only a gateway's file has.
fn gateway_section() -> String {
    let node_only = NODE_ONLY_KEYS.map(|key| format!("`{key}`")).join(", ");
    let mut page = format!(
        "\n## gateway.toml\n\nThe file of [`lockstep gateway`](../how-to/gateway.md); `--check-config` validates it. It has \
         [`[log]`](#log), [`[monitor]`](#monitor) and [`[network]`](#network) as above, but without {node_only}. \
         `network.connections_max` counts clients, at most 4,900.\n"
    );
    let schema = schema::<GatewayConfig>();
    for name in ["gateway", "thread"] {
        let section = &schema["properties"][name];
        page += &format!("\n### `[{name}]` of a gateway\n\n{}\n\n", description(section));
        page += "| key | type | default | description |\n|---|---|---|---|\n";
        write_rows(&mut page, &format!("{name}."), section, &Value::Null);
    }
    page
}

#[test]
fn page_is_up_to_date() {
    let page = std::fs::read_to_string(PAGE).expect("the page");
    let marker = page.find(MARKER).expect("the marker");
    let end = marker + page[marker..].find('\n').expect("the end of its line");
    let expected = format!("{}\n{}", &page[..end], generated());
    if std::env::var_os("LOCKSTEP_BLESS").is_some() {
        return std::fs::write(PAGE, expected).expect("write the page");
    }
    assert!(page == expected, "docs/reference/configuration.md is stale: run this test with LOCKSTEP_BLESS=1");
}

#[test]
fn the_keys_that_most_venues_set_exist() {
    let page = std::fs::read_to_string(PAGE).expect("the page");
    let generated = generated();
    let introduction = &page[..page.find(MARKER).expect("the marker")];
    let keys = Vec::from_iter(introduction.split("[`").filter_map(|link| Some(link.split_once("`](#")?.0)));
    assert!(keys.len() >= 20, "{keys:?}");
    for key in keys {
        assert!(generated.contains(&format!("| `{key}` |")), "docs/reference/configuration.md names {key}");
    }
}

/// The schema's defaults come from serde attributes, but `Config::parse` could override them.
#[test]
fn schema_defaults_are_the_effective_values() {
    let config = Config::parse("data.directory = \"d\"\nnetwork.listen = \"127.0.0.1:0\"").unwrap();
    let effective = json!(config);
    let mut compared = 0;
    for (name, section, _) in keys(&schema::<Config>()) {
        if effective[name].is_null() {
            continue;
        }
        let optional = keys(section).into_iter().filter(|(.., is_required)| !is_required);
        for (key, schema, _) in optional.filter(|_| section["type"] != "array") {
            assert_eq!(schema["default"], effective[name][key], "{name}.{key}");
            compared += 1;
        }
    }
    assert!(compared > 50, "only {compared} defaults compared");
}
