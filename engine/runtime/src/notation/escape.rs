//! Escapes text from clients, files and other operators before it is shown on a terminal, and removes password hashes
//! from it.

use std::borrow::Cow;
use std::fmt::Write;

/// Makes everything visible that could control a terminal or mislead a reader: control characters (colours, cursor
/// movements, line ends), and characters that are invisible or change the direction of text.
pub fn escaped(text: &str) -> Cow<'_, str> {
    if text.chars().all(is_plain) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len() + 8);
    for letter in text.chars() {
        // Writing to a String cannot fail.
        let _ = match letter {
            letter if is_plain(letter) => write!(shown, "{letter}"),
            letter if u32::from(letter) < 0x100 => write!(shown, "\\x{:02x}", u32::from(letter)),
            letter => write!(shown, "{}", letter.escape_unicode()),
        };
    }
    Cow::Owned(shown)
}

/// What tools print in place of a password hash.
pub const WITHHELD: &str = "(withheld)";

/// Replaces each argon2 PHC string in `text` by [`WITHHELD`].
pub fn without_hashes(text: &str) -> String {
    let is_phc = |letter: char| letter.is_ascii_alphanumeric() || "$=,+/.-".contains(letter);
    let mut shown = String::new();
    let mut rest = text;
    while let Some(at) = rest.find("$argon2") {
        shown += &rest[..at];
        shown += WITHHELD;
        rest = rest[at..].trim_start_matches(is_phc);
    }
    shown + rest
}

fn is_plain(letter: char) -> bool {
    let misleads = matches!(
        letter,
        '\u{ad}' | '\u{61c}' | '\u{feff}'
            | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}'
            | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}'
    );
    !letter.is_control() && !misleads
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_removed_from_text() {
        let hash = "$argon2id$v=19$m=64,t=1,p=1$c29tZX+h/HQ$aGFzaGhhc2hoYXNo";
        let text = format!("{{\"a\":\"{hash}\",\"b\":\"$5\"}} {hash}");
        let shown = "{\"a\":\"(withheld)\",\"b\":\"$5\"} (withheld)";
        assert_eq!(without_hashes(&text), shown);
    }

    /// Regression: a client order id with `ESC [2J` cleared the operator's screen, and one with a line end added a row
    /// to a table.
    #[test]
    fn nothing_that_steers_a_terminal_is_left() {
        let cases = [
            ("order 7", "order 7"),
            ("Zürich", "Zürich"),
            ("\x1b[2Jgone", "\\x1b[2Jgone"),
            ("a\r\nb\tc\x7f", "a\\x0d\\x0ab\\x09c\\x7f"),
            ("\u{9b}31m", "\\x9b31m"),
            ("ab\u{202e}dc", "ab\\u{202e}dc"),
        ];
        for (text, shown) in cases {
            assert_eq!(escaped(text), shown);
        }
    }
}
