//! Reads the values that an operator gives to state fields. The log has their text, so what is accepted never changes.

use crate::error::{Fault, Span};
use crate::lexer::{Kind, Lexer};
use crate::{FIELDS_MAX, Problem, Schemas, Scope, State};

pub(crate) fn apply(schemas: &Schemas, scope: Scope, mut state: State, text: &[u8]) -> Result<State, Fault> {
    // An auditor and a second operator read this text, so no comment or line break may hide a part of it.
    if let Some(at) = text.iter().position(|byte| !matches!(byte, b' '..=b'~') || *byte == b'#') {
        return Err((Span { start: at, end: at + 1 }, Problem::Character(text[at].into())));
    }
    let mut tokens = Lexer::new(str::from_utf8(text).expect("the text is ASCII"))?;
    let mut is_assigned = [false; FIELDS_MAX];
    loop {
        let name = tokens.word("a state field")?;
        let field = schemas.find(name.text).ok_or_else(|| name.fault(Problem::UnknownField))?;
        if field.scope != scope {
            return Err((name.span, Problem::FieldScope(name.text.into(), field.scope)));
        }
        if core::mem::replace(&mut is_assigned[usize::from(field.index)], true) {
            return Err(name.fault(Problem::AssignedTwice));
        }
        tokens.expect("=")?;
        state.set(field.index.into(), tokens.literal(field.kind)?);
        if tokens.next.kind == Kind::End {
            return Ok(state);
        }
    }
}
