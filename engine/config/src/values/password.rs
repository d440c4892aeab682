//! Password hashes in definitions.

use crate::error::PasswordError;
use argon2::password_hash::PasswordHasher;
use argon2::password_hash::phc::PasswordHash;
use argon2::{Algorithm, Argon2, Params, Version};
use lockstep_core::PASSWORD_HASH_MAX;
use lockstep_runtime::notation::WITHHELD;
use lockstep_wire::soup::Password;
use serde::{Deserialize, Serialize};

/// Limits of a hash's cost. Every node verifies passwords with the parameters in the log, so a hash that needs more
/// memory than a host has would abort one leader after the other.
const MEMORY_KIB_MAX: u32 = 256 * 1024;
const PASSES_MAX: u32 = 16;

/// The text of a password hash. It has no `Display`, and `Debug` omits it.
#[derive(Clone, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(transparent)]
#[cfg_attr(any(test, feature = "schema"), schemars(inline))]
pub struct Secret(String);

impl Secret {
    /// The text. Never print or log it.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(WITHHELD)
    }
}

/// Argon2 parameters. `DEFAULT` is OWASP's recommendation; `CHEAP` is for tests and demonstrations.
#[derive(Clone, Copy, Debug)]
pub struct HashCost {
    pub memory_kib: u32,
    pub passes: u32,
}

impl HashCost {
    pub const DEFAULT: Self = Self { memory_kib: 19 * 1024, passes: 2 };
    pub const CHEAP: Self = Self { memory_kib: 64, passes: 1 };
}

/// Creates the PHC string for `password_argon2id` in the configuration.
pub fn hash_password(password: &Password, cost: HashCost) -> Result<String, PasswordError> {
    let params =
        Params::new(cost.memory_kib, cost.passes, 1, None).map_err(|e| PasswordError::Hashing(e.to_string()))?;
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
    let hash = argon2.hash_password(password.as_bytes()).map_err(|e| PasswordError::Hashing(e.to_string()))?;
    Ok(hash.to_string())
}

/// Checks that `text` is an argon2id PHC string that a node can verify. The error does not contain `text`.
pub fn parse_hash(text: &str) -> Result<lockstep_core::PasswordHash, PasswordError> {
    let hash = PasswordHash::new(text).map_err(|e| PasswordError::NotPhc { why: e.to_string() })?;
    if hash.algorithm.as_str() != "argon2id" {
        return Err(PasswordError::Algorithm { algorithm: hash.algorithm.to_string() });
    }
    if hash.salt.is_none() || hash.hash.is_none() {
        return Err(PasswordError::Incomplete);
    }
    let params = Params::try_from(&hash).map_err(|e| PasswordError::Parameters { why: e.to_string() })?;
    let memory_kib = params.m_cost();
    let passes = params.t_cost();
    if memory_kib > MEMORY_KIB_MAX || passes > PASSES_MAX {
        return Err(PasswordError::TooCostly {
            memory_kib,
            passes,
            memory_kib_max: MEMORY_KIB_MAX,
            passes_max: PASSES_MAX,
        });
    }
    lockstep_core::PasswordHash::new(text.as_bytes()).ok_or_else(|| {
        let length = text.len();
        PasswordError::TooLong { length, max: PASSWORD_HASH_MAX }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_hashes_that_no_node_could_verify() {
        let with = |cost: &str| format!("$argon2id$v=19${cost},p=1$c29tZXNhbHQ$aGFzaGhhc2hoYXNo");
        assert!(parse_hash(&with("m=262144,t=16")).is_ok());
        for cost in ["m=4000000000,t=1", "m=64,t=17"] {
            let error = parse_hash(&with(cost)).unwrap_err().to_string();
            assert!(error.contains("at most m=262144,t=16"), "{error}");
        }
        assert!(parse_hash("$argon2id$v=19$m=64,t=1,p=1").is_err());
    }

    #[test]
    fn rejects_other_algorithms() {
        assert!(parse_hash("plain").is_err());
        assert!(parse_hash("$argon2i$v=19$m=64,t=1,p=1$c29tZXNhbHQ$aGFzaGhhc2hoYXNo").is_err());
    }
}
