//! Splits a source into tokens. Line breaks mean nothing, except that they end a comment.

use crate::error::{Fault, Span};
use crate::state::{is_in_name, is_name};
use crate::{Number, Problem, Type};
use alloc::format;
use alloc::string::String;

/// Longer ones first.
const PUNCTUATION: [&str; 15] = ["<=", ">=", "==", "!=", "<", ">", "=", "+", "-", "*", "(", ")", ",", ":", "."];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A keyword or a name.
    Word,
    Number(Number),
    /// Its bytes, padded right with spaces, as a little-endian integer.
    Text(i64),
    Punctuation,
    End,
}

#[derive(Clone, Copy)]
pub(crate) struct Token<'a> {
    pub kind: Kind,
    pub text: &'a str,
    pub span: Span,
}

impl Token<'_> {
    /// The error for this token in a place that needs `what`.
    pub fn instead_of(&self, what: &str) -> Fault {
        (self.span, Problem::Expected(what.into(), self.text.into()))
    }

    /// An error that quotes this token.
    pub fn fault(&self, problem: fn(String) -> Problem) -> Fault {
        (self.span, problem(self.text.into()))
    }
}

/// The tokens of a source, with one of lookahead.
pub(crate) struct Lexer<'a> {
    source: &'a str,
    pub next: Token<'a>,
}

impl<'a> Lexer<'a> {
    pub fn new(source: &'a str) -> Result<Self, Fault> {
        Ok(Self { source, next: token_after(source, 0)? })
    }

    pub fn take(&mut self) -> Result<Token<'a>, Fault> {
        let token = self.next;
        self.next = token_after(self.source, token.span.end)?;
        Ok(token)
    }

    /// Takes the next token if it is this keyword or punctuation.
    pub fn take_if(&mut self, text: &str) -> Result<Option<Token<'a>>, Fault> {
        (self.next.text == text).then(|| self.take()).transpose()
    }

    pub fn expect(&mut self, text: &str) -> Result<Token<'a>, Fault> {
        self.take_if(text)?.ok_or_else(|| self.next.instead_of(&format!("`{text}`")))
    }

    pub fn word(&mut self, what: &str) -> Result<Token<'a>, Fault> {
        if self.next.kind == Kind::Word { self.take() } else { Err(self.next.instead_of(what)) }
    }

    /// The value of a state field of this type: `true`, `false`, or a number with an optional minus sign.
    pub fn literal(&mut self, kind: Type) -> Result<Number, Fault> {
        let sign = if kind == Type::Number && self.take_if("-")?.is_some() { -1 } else { 1 };
        let token = self.take()?;
        match (kind, token.kind, token.text) {
            (Type::Number, Kind::Number(number), _) => Ok(Number::trimmed(sign * number.units(), number.places())),
            (Type::Bool, _, "true" | "false") => Ok((token.text == "true").into()),
            _ => Err(token.instead_of(if kind == Type::Bool { "`true` or `false`" } else { "a number" })),
        }
    }
}

fn token_after(source: &str, offset: usize) -> Result<Token<'_>, Fault> {
    let rest = skip_blanks(&source[offset..]);
    let start = source.len() - rest.len();
    let prefix = |belongs: fn(char) -> bool| &rest[..rest.len() - rest.trim_start_matches(belongs).len()];
    let (text, kind) = match rest.chars().next() {
        // Directly after the last token, so that an error there is shown on its line.
        None => return Ok(Token { kind: Kind::End, text: "", span: Span { start: offset, end: offset } }),
        Some('0'..='9') => {
            let text = prefix(|c| is_in_name(c) || c == '.');
            (text, number(text).map(Kind::Number).ok_or(Problem::InvalidNumber))
        }
        Some(first) if is_in_name(first) => {
            let text = prefix(is_in_name);
            (text, is_name(text).then_some(Kind::Word).ok_or(Problem::NameTooLong))
        }
        Some('"') => {
            let inside = rest[1..].find(['"', '\n']).filter(|&length| rest[1 + length..].starts_with('"'));
            let text = &rest[..inside.map_or(1, |length| length + 2)];
            (text, inside.and_then(|length| padded(&rest[1..=length])).map(Kind::Text).ok_or(Problem::InvalidText))
        }
        Some('/' | '%') => (&rest[..1], Err(Problem::Division)),
        Some(other) => match PUNCTUATION.into_iter().find(|text| rest.starts_with(text)) {
            Some(text) => (text, Ok(Kind::Punctuation)),
            None => (&rest[..other.len_utf8()], Err(Problem::Character(other))),
        },
    };
    let span = Span { start, end: start + text.len() };
    Ok(Token { kind: kind.map_err(|problem| (span, problem))?, text, span })
}

/// Skips white space and comments. Stops at a character that is not allowed in a comment, with which no token begins.
fn skip_blanks(mut rest: &str) -> &str {
    loop {
        rest = rest.trim_start_matches([' ', '\t', '\n']);
        if let Some(after) = rest.strip_prefix("\r\n") {
            rest = after;
        } else if rest.starts_with('#') {
            rest = rest.trim_start_matches(is_in_comment);
        } else {
            return rest;
        }
    }
}

/// Control characters, line separators and bidirectional overrides could show a reviewer other code than the checker
/// reads.
fn is_in_comment(c: char) -> bool {
    !matches!(c, '\0'..='\x08' | '\n'..='\x1F' | '\x7F'..='\u{9F}' | '\u{2028}'..='\u{202E}' | '\u{2066}'..='\u{2069}')
}

fn number(text: &str) -> Option<Number> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let mut groups = whole.split('_').chain(fraction.split('_'));
    if !groups.all(|group| !group.is_empty() && group.bytes().all(|byte| byte.is_ascii_digit())) {
        return None;
    }
    let fraction = fraction.trim_end_matches(['0', '_']).bytes().filter(u8::is_ascii_digit);
    let mut digits = whole.bytes().filter(u8::is_ascii_digit).chain(fraction.clone());
    let units = digits.try_fold(0i128, |units, digit| units.checked_mul(10)?.checked_add((digit - b'0').into()))?;
    Number::new(units, fraction.count().try_into().ok()?)
}

fn padded(text: &str) -> Option<i64> {
    let mut bytes = [b' '; 8];
    bytes.get_mut(..text.len())?.copy_from_slice(text.as_bytes());
    (!text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())).then_some(i64::from_le_bytes(bytes))
}
