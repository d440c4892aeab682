//! Shows an error in a rule as a compiler does: the source line, a marker under the fault, and the remedy.

use crate::output::shown;
use annotate_snippets::{AnnotationKind, Level, Renderer, Snippet};
use lockstep_rule::Error;
use lockstep_runtime::notation::escaped;
use std::path::Path;

/// Formats the error that `source` has caused. The source may be any bytes.
pub fn render(path: &Path, source: &[u8], error: &Error) -> String {
    // The parts are converted separately, so that the span lies on character boundaries of the result.
    let (before, rest) = source.split_at(error.span.start);
    let (marked, after) = rest.split_at(error.span.len());
    let parts = [before, marked, after].map(printable);
    let span = parts[0].len()..parts[0].len() + parts[1].len();
    let snippet = Snippet::source(parts.concat()).path(shown(path)).annotation(AnnotationKind::Primary.span(span));
    let help = Some(error.problem.help()).filter(|help| !help.is_empty()).map(|help| Level::HELP.message(help));
    let report = Level::ERROR.primary_title(error.problem.to_string()).element(snippet).elements(help);
    Renderer::plain().render(&[report])
}

/// Replaces what could control a terminal, one character for one, so that columns stay correct.
pub fn printable(source: &[u8]) -> String {
    let is_plain = |character: char| {
        let text = character.to_string();
        matches!(character, '\n' | '\t') || escaped(&text) == text
    };
    let text = String::from_utf8_lossy(source).replace("\r\n", "\n");
    text.chars().map(|character| if is_plain(character) { character } else { char::REPLACEMENT_CHARACTER }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_rule::{Rule, SOURCE_BYTES_MAX};

    fn rendered(source: &[u8]) -> String {
        render(Path::new("a.rule"), source, &Rule::check(source, |_| None).unwrap_err())
    }

    #[test]
    fn marks_the_fault_and_names_the_remedy() {
        let text = rendered(b"# A comment.\r\nreject restricted if quantity + is_buy > 5\r\n");
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[..2], ["error: expected a number, found a bool", " --> a.rule:2:33"], "{text}");
        assert_eq!(lines[3].find("is_buy").unwrap(), lines[4].find("^^^^^^").unwrap(), "{text}");
        assert!(text.contains("help: to count a condition"), "{text}");
    }

    #[test]
    fn renders_any_bytes_without_control_characters() {
        // The length limit falls inside a character.
        let long = format!("#{}", "é".repeat(SOURCE_BYTES_MAX));
        let sources: [&[u8]; 6] = [b"", b"\n", b"let a =", b"\xff\xfe\n", b"# \x1b[2J\r", long.as_bytes()];
        for source in sources {
            let text = rendered(source);
            assert!(text.starts_with("error: ") && text.contains("a.rule"), "{text}");
            assert!(!text.contains(['\x1b', '\r']), "{text:?}");
        }
    }
}
