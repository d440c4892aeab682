//! The `[[firm]]` and `[[session]]` entries.

use crate::definition::{SessionDefinition, SessionFields, padded, permitted_firms};
use crate::error::{DefinitionError, SettingError};
use crate::keys::keys;
use crate::values::password::{Secret, parse_hash};
use crate::values::validate;
use crate::{LimitsConfig, ThrottleConfig};
use lockstep_core::PERMITTED_FIRMS_MAX;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

/// A trading firm.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct FirmConfig {
    /// 1 to `capacity.firms_max`. By default, an existing firm keeps its id, and a new firm gets a free one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u32>,
    /// 1 to 4 upper-case letters or digits.
    pub code: String,
    /// Risk limits. The table replaces all limits; if it is absent, they are kept.
    #[serde(default)]
    pub limits: Option<LimitsConfig>,
}

/// An order entry or drop copy session, and its login.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SessionConfig {
    /// 1 to `capacity.sessions_max`. By default, an existing session keeps its id, and a new session gets a free one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u32>,
    /// Login name: 1 to 6 letters or digits, case-insensitive.
    pub user: String,
    /// Code of the session's firm. It cannot change.
    pub firm: String,
    /// Password hash as a PHC string, from `lockstep admin hash-password`. If the key is absent, the session keeps its
    /// password, and a new session cannot log in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_argon2id: Option<Secret>,
    /// Codes of up to 16 other firms for which the session may enter orders. A drop copy session receives the orders of
    /// these firms. If the key is absent, the list is kept, and a new session has none.
    #[serde(default)]
    pub permitted_firms: Option<Vec<String>>,
    #[serde(flatten)]
    pub fields: SessionFields,
    /// Risk limits. The table replaces all limits; if it is absent, they are kept.
    #[serde(default)]
    pub limits: Option<LimitsConfig>,
    /// Limit of the request rate. An empty table removes it; if it is absent, it is kept.
    #[serde(default)]
    pub throttle: Option<ThrottleConfig>,
}

impl FirmConfig {
    pub(crate) fn check_code(&self) -> Result<(), SettingError> {
        let is_allowed = |b: &u8| b.is_ascii_uppercase() || b.is_ascii_digit();
        validate::name("code", &self.code, 4, "upper-case letters or digits", is_allowed)
    }
}

impl SessionConfig {
    /// The keys of an entry. serde has no list of them, because `fields` is flattened.
    pub(crate) fn keys() -> Vec<&'static str> {
        let own = vec!["id", "user", "firm", "password_argon2id", "permitted_firms", "limits", "throttle"];
        [own, keys::<SessionFields>()].concat()
    }

    /// Applies the entry to the current definition, or to the defaults if the session is new. `firms` has the ids by
    /// code.
    pub(crate) fn definition(
        &self,
        id: u32,
        current: Option<SessionDefinition>,
        firms: &HashMap<String, u32>,
    ) -> Result<SessionDefinition, DefinitionError> {
        if current.is_none() {
            let is_allowed = u8::is_ascii_alphanumeric;
            validate::name("user", &self.user, 6, "letters or digits", is_allowed)?;
        }
        let id_of = |key: &'static str, code: &String| {
            let undefined = || DefinitionError::UndefinedFirm { key, code: code.clone() };
            firms.get(code).copied().ok_or_else(undefined)
        };
        let firm = id_of("firm", &self.firm)?;
        let user = self.user.to_ascii_uppercase();
        let before = current.unwrap_or(SessionDefinition::new(id, firm, padded(&user)));
        let mut definition = before;
        definition.check_firm(firm)?;
        if let Some(codes) = &self.permitted_firms {
            let ids = codes.iter().map(|code| id_of("permitted_firms", code));
            let ids = permitted_firms(ids.collect::<Result<Vec<_>, _>>()?);
            definition.permitted_firms = ids.ok_or_else(|| {
                let count = codes.len();
                DefinitionError::TooManyPermittedFirms { count, max: PERMITTED_FIRMS_MAX }
            })?;
        }
        if let Some(hash) = &self.password_argon2id {
            definition.password = parse_hash(hash.expose())?;
        }
        let definition = definition.with(&self.fields);
        definition.check_broker(&before)?;
        Ok(definition)
    }
}
