//! The `[[firm]]` and `[[session]]` entries.

use super::definition::{SessionDefinition, SessionFields, padded, permitted_firms};
use super::password::{Secret, parse_hash};
use super::validate;
use lockstep_core::PERMITTED_FIRMS_MAX;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A trading firm.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct FirmConfig {
    /// 1 to `capacity.firms_max`.
    pub id: u32,
    /// 1 to 4 upper-case letters or digits.
    pub code: String,
}

/// An order entry session and its login.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct SessionConfig {
    /// 1 to `capacity.sessions_max`.
    pub id: u32,
    /// Login name: 1 to 6 letters or digits, case-insensitive.
    pub user: String,
    /// Code of the session's firm.
    pub firm: String,
    /// Password hash as a PHC string, from `lockstep admin hash-password`. If the key is absent, the session keeps its
    /// password, and a new session cannot log in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_argon2id: Option<Secret>,
    /// Codes of up to 16 other firms for which the session may enter orders. If the key is absent, the list is kept,
    /// and a new session has none.
    #[serde(default)]
    pub permitted_firms: Option<Vec<String>>,
    #[serde(flatten)]
    pub fields: SessionFields,
}

impl FirmConfig {
    pub(super) fn check(&self) -> Result<(), String> {
        let is_allowed = |b: &u8| b.is_ascii_uppercase() || b.is_ascii_digit();
        validate::name(
            "code",
            &self.code,
            4,
            "upper-case letters or digits",
            is_allowed,
        )
    }
}

impl SessionConfig {
    /// Applies the entry to the current definition, or to the defaults if the session is new. The entry must have been
    /// checked against `firms`.
    pub fn definition(
        &self,
        current: Option<SessionDefinition>,
        firms: &[FirmConfig],
    ) -> SessionDefinition {
        let id_of = |code: &String| firms.iter().find(|f| f.code == *code).map(|f| f.id);
        let user = padded(&self.user.to_ascii_uppercase());
        let current = current.unwrap_or(SessionDefinition::new(self.id, 0, user));
        let permitted = self.permitted_firms.as_ref();
        let permitted = permitted.and_then(|codes| permitted_firms(codes.iter().filter_map(id_of)));
        let password = self.password_argon2id.as_ref();
        let password = password.and_then(|text| parse_hash(text.expose()).ok());
        SessionDefinition {
            user,
            password: password.unwrap_or(current.password),
            firm: id_of(&self.firm).unwrap_or(current.firm),
            permitted_firms: permitted.unwrap_or(current.permitted_firms),
            ..current.with(&self.fields)
        }
    }

    pub(super) fn check(&self, firms: &[FirmConfig]) -> Result<(), String> {
        validate::name(
            "user",
            &self.user,
            6,
            "letters or digits",
            u8::is_ascii_alphanumeric,
        )?;
        let permitted = self.permitted_firms.as_deref().unwrap_or_default();
        for code in permitted.iter().chain([&self.firm]) {
            if !firms.iter().any(|f| f.code == *code) {
                return Err(format!(
                    "firm {code:?} is not defined; add a [[firm]] with this code"
                ));
            }
        }
        if permitted.len() > PERMITTED_FIRMS_MAX {
            return Err(format!(
                "permitted_firms has {} entries: must have at most {PERMITTED_FIRMS_MAX}",
                permitted.len()
            ));
        }
        let password = self.password_argon2id.as_ref();
        password.map_or(Ok(()), |text| parse_hash(text.expose()).map(drop))
    }
}
