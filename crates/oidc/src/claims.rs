//! Reads the user name and the groups from verified claims.

use dwell_server::SignOnError;
use openidconnect::AdditionalClaims;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The claims that OpenID Connect does not define, such as `groups`.
#[derive(Debug, Serialize, Deserialize)]
pub struct OtherClaims {
    #[serde(flatten)]
    claims: Map<String, Value>,
}

impl AdditionalClaims for OtherClaims {}

/// Returns the values of a claim that is a string or a list of strings, or `None` if there is no such claim. A `name`
/// that starts with a slash is a JSON pointer.
///
/// # Errors
/// Refuses an email address that the provider marks as unverified, because anyone could have entered it.
pub fn strings(claims: &Value, name: &str) -> Result<Option<Vec<String>>, SignOnError> {
    if matches!(name, "email" | "/email") && claims["email_verified"].as_bool() == Some(false) {
        return Err(SignOnError::Refused("the email address is not verified; verify it at the provider".into()));
    }
    Ok(match if name.starts_with('/') { claims.pointer(name) } else { claims.get(name) } {
        Some(Value::String(value)) => Some(vec![value.clone()]),
        Some(Value::Array(values)) => Some(values.iter().filter_map(Value::as_str).map(str::to_owned).collect()),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_claim_can_be_a_string_a_list_or_nested() {
        let claims = json!({"hd": "a", "https://example.com/groups": ["a", 1], "realm": {"roles": ["a"]}});
        for name in ["hd", "https://example.com/groups", "/realm/roles"] {
            assert_eq!(strings(&claims, name), Ok(Some(vec!["a".to_owned()])), "{name}");
        }
        assert_eq!(strings(&claims, "realm"), Ok(None));
    }
}
