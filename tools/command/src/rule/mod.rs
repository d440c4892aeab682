//! Reads and type-checks the file of an order rule.

pub mod diagnostic;

use crate::output::{print_error, shown};
use lockstep_api::admin::protocol::{RuleField, RuleView};
use lockstep_rule::{NAME_BYTES_MAX, Rule, SOURCE_BYTES_MAX, Schema, Schemas, Type};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Reads at most one byte more than a rule may have, which the checker then refuses.
pub fn read(path: &Path) -> Result<Vec<u8>, Fatal> {
    let mut source = Vec::new();
    let read = File::open(path).and_then(|file| file.take(SOURCE_BYTES_MAX as u64 + 1).read_to_end(&mut source));
    read.map_err(|error| Fatal::new(ExitCode::Usage, format!("cannot read {}: {error}", shown(path))))?;
    Ok(source)
}

/// Checks a file, and prints the diagnostic if it is refused. Calls `stored` only if the rule upgrades another.
pub fn check(path: &Path, stored: impl FnOnce() -> Result<Vec<RuleView>, Fatal>) -> Result<Rule, Fatal> {
    let source = read(path)?;
    let mut failure = None;
    let checked = Rule::check(&source, |number| match stored() {
        Ok(rules) => rules.iter().find(|rule| rule.number == number).and_then(schemas_of),
        Err(why) => {
            let message = format!("cannot look up rule {number}, which {} upgrades: {why}", shown(path));
            failure = Some(Fatal::new(why.code, message));
            None
        }
    });
    checked.map_err(|error| {
        failure.unwrap_or_else(|| {
            print_error(diagnostic::render(path, &source, &error));
            Fatal::new(ExitCode::CheckFailed, format!("{} is not a valid rule; nothing was done", shown(path)))
        })
    })
}

/// Builds the canonical form, because the source of a stored rule cannot be checked again once the rule that it
/// upgrades is evicted.
fn schema_of(fields: &[RuleField]) -> Option<Schema> {
    let mut bytes = Vec::new();
    for RuleField { name, value_type } in fields {
        let kind = [Type::Number, Type::Bool].into_iter().find(|kind| kind.to_string() == *value_type)?;
        bytes.extend_from_slice(format!("{name:NAME_BYTES_MAX$}").as_bytes());
        bytes.push(kind as u8);
    }
    bytes.resize(Schema::BYTES, 0);
    Schema::from_bytes(bytes.first_chunk()?)
}

/// Makes `rule`, which has no `upgrades`, take over the state of `in_force`. `None` unless it has each of that rule's
/// fields, with the same name, type and scope.
pub fn carrying_state(rule: &Rule, in_force: &RuleView) -> Option<Rule> {
    let source = rule.source_upgrading(in_force.number)?;
    // Without `migrate` and `revert`, the checker refuses a field that is dropped or changed.
    Rule::check(source.as_bytes(), |_| schemas_of(in_force)).ok()
}

fn schemas_of(rule: &RuleView) -> Option<Schemas> {
    Some(Schemas([schema_of(&rule.fields)?, schema_of(&rule.firm_fields)?]))
}
