//! Validation of user management requests.

use dwell_machine::{AuthMethods, EndConsoleSessions, Permission, PutUser, PutUserWhen};
use dwell_proto::{DEFAULT_NAMESPACE, metadata, v1};

use super::{Checked, invalid, namespace_name, under};
use crate::auth::{RabbitMqHash, Secret, compile};

const PASSWORD_BYTES_MIN: usize = 8;
const PASSWORD_BYTES_MAX: usize = 1024;

/// Validates a user name, which must be safe to send in a header. Colons and slashes are allowed because they appear in
/// Kubernetes service account names and SPIFFE IDs.
pub fn user_name(field: &str, name: &str) -> Checked<()> {
    crate::config::check_user_name(name).or_else(|problem| invalid(field, problem))
}

/// Checks that `user` is allowed to have a password and that the password is valid.
fn password_of(user: &str, given: &str) -> Checked<()> {
    has_password("password", user)?;
    password("password", given)
}

/// Checks that the user name can be used for password login. The name must not contain a colon, because HTTP Basic
/// authentication splits the credentials at the first colon (RFC 7617).
fn has_password(field: &str, user: &str) -> Checked<()> {
    if user.contains(':') {
        return invalid(field, "must be empty if the user name contains a colon; use a token or certificate instead");
    }
    Ok(())
}

/// Checks the length of a password.
pub fn password(field: &str, password: &str) -> Checked<()> {
    let length = password.len();
    if !(PASSWORD_BYTES_MIN..=PASSWORD_BYTES_MAX).contains(&length) {
        return invalid(
            field,
            format!("must be {PASSWORD_BYTES_MIN} to {PASSWORD_BYTES_MAX} bytes long (got {length})"),
        );
    }
    Ok(())
}

/// Validates a request to end console sessions.
pub fn end_sessions(request: v1::EndSessionsRequest) -> Checked<EndConsoleSessions> {
    let v1::EndSessionsRequest { user, session_id } = request;
    match (user.is_empty(), session_id.is_empty()) {
        (true, true) => invalid("user", "must be set unless `session_id` is"),
        (false, false) => invalid("user", "must be empty if `session_id` is set"),
        (false, true) => user_name("user", &user).map(|()| EndConsoleSessions { ids: Vec::new(), user }),
        (true, false) => {
            super::name("session_id", &session_id).map(|()| EndConsoleSessions { ids: vec![session_id], user })
        }
    }
}

/// Validates a request to add a user. Returns the command and the password, if any, which the caller must hash.
///
/// `of_call` is the namespace named in the request headers. The user's initial permissions apply to that namespace.
pub fn add_user(request: v1::AddUserRequest, of_call: Option<String>) -> Checked<(PutUser, Option<Secret>)> {
    user_name("user", &request.user)?;
    let secret = first_secret(&request.user, request.password, &request.rabbitmq_password_hash)?;
    let put = PutUser {
        user: request.user,
        when: PutUserWhen::New.into(),
        password_hash: None,
        administrator: Some(request.administrator),
        backup: Some(request.backup),
        permission: Some(permission(request.permission)?),
        auth_methods: request.auth_methods.map(|given| auth_methods(Some(given))).transpose()?,
        namespace: permission_namespace(metadata::NAMESPACE, of_call)?,
    };
    Ok((put, secret))
}

fn first_secret(user: &str, password: String, rabbitmq_password_hash: &str) -> Checked<Option<Secret>> {
    match (password.is_empty(), rabbitmq_password_hash.is_empty()) {
        (true, true) => Ok(None),
        (false, true) => {
            password_of(user, &password)?;
            Ok(Some(Secret::Password(password)))
        }
        (true, false) => {
            has_password("rabbitmq_password_hash", user)?;
            match RabbitMqHash::parse(rabbitmq_password_hash) {
                Some(hash) => Ok(Some(Secret::RabbitMq(hash))),
                None => invalid("rabbitmq_password_hash", "must be a base64-encoded 4-byte salt and SHA-256 hash"),
            }
        }
        (false, false) => invalid("rabbitmq_password_hash", "cannot be combined with `password`"),
    }
}

/// Validates a password change. Returns the command and the password, which the caller must hash.
pub fn set_password(request: v1::SetPasswordRequest) -> Checked<(PutUser, String)> {
    user_name("user", &request.user)?;
    password_of(&request.user, &request.password)?;
    let put = PutUser { user: request.user, when: PutUserWhen::Existing.into(), ..PutUser::default() };
    Ok((put, request.password))
}

/// Validates a permission change. If the request body does not specify a namespace, the permission applies to
/// `of_call`, the namespace from the request headers.
pub fn set_permission(request: v1::SetPermissionRequest, of_call: Option<String>) -> Checked<PutUser> {
    let namespace = match request.namespace {
        named if named.is_empty() => permission_namespace(metadata::NAMESPACE, of_call)?,
        named => permission_namespace("namespace", Some(named))?,
    };
    user_name("user", &request.user)?;
    let permission = Some(permission(request.permission)?);
    Ok(PutUser { user: request.user, when: PutUserWhen::Existing.into(), permission, namespace, ..PutUser::default() })
}

/// Validates the namespace that a permission applies to. The `default` namespace is returned as an empty string.
fn permission_namespace(field: &str, named: Option<String>) -> Checked<String> {
    let Some(named) = named.filter(|named| named != DEFAULT_NAMESPACE) else { return Ok(String::new()) };
    namespace_name(field, &named).map(|()| named)
}

/// Validates a change to a user's authentication methods.
pub fn set_auth_methods(request: v1::SetAuthMethodsRequest) -> Checked<PutUser> {
    user_name("user", &request.user)?;
    let auth_methods = Some(auth_methods(request.auth_methods)?);
    Ok(PutUser { user: request.user, when: PutUserWhen::Existing.into(), auth_methods, ..PutUser::default() })
}

fn auth_methods(auth_methods: Option<v1::AuthMethods>) -> Checked<AuthMethods> {
    let v1::AuthMethods { password, token, certificate } = auth_methods.unwrap_or_default();
    if !(password || token || certificate) {
        return invalid("auth_methods", "must include at least one of password, token and certificate");
    }
    Ok(AuthMethods { password, token, certificate })
}

/// Validates the patterns of a permission.
pub fn permission(permission: Option<v1::Permission>) -> Checked<Permission> {
    let v1::Permission { configure, write, read, recall, view, browse } = permission.unwrap_or_default();
    let patterns = [
        ("configure", &configure),
        ("write", &write),
        ("read", &read),
        ("recall", &recall),
        ("view", &view),
        ("browse", &browse),
    ];
    for (field, pattern) in patterns {
        under("permission", reject_shell_glob(field, pattern))?;
        under("permission", compile(pattern).map(drop).or_else(|error| invalid(field, error.to_string())))?;
    }
    Ok(Permission { configure, write, read, recall, view, browse })
}

/// Rejects a pattern that looks like a shell glob. As a regular expression, `orders-*` matches `orders`, `orders-` and
/// `orders--`, which is unlikely to be intended.
fn reject_shell_glob(field: &str, pattern: &str) -> Checked<()> {
    if pattern.starts_with('*') {
        return invalid(field, format!("is `{pattern}`, which is not a regular expression; use `.{pattern}`"));
    }
    let characters: Vec<char> = pattern.chars().collect();
    let repeats_one = |at: usize| {
        let is_literal = characters[at].is_alphanumeric() || "-_/@: ".contains(characters[at]);
        characters[at + 1] == '*' && is_literal && (at == 0 || characters[at - 1] != '\\')
    };
    let Some(at) = (0..characters.len().saturating_sub(1)).find(|at| repeats_one(*at)) else { return Ok(()) };
    let before: String = characters[..at].iter().collect();
    let after: String = characters[at + 2..].iter().collect();
    let repeated = characters[at];
    invalid(
        field,
        format!(
            "is the regular expression `{pattern}`, in which `*` repeats the preceding `{repeated}`; use \
             `{before}{repeated}.*{after}` to match any text, or `{before}({repeated})*{after}` for the repetition"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_and_a_rabbitmq_hash_are_mutually_exclusive() {
        let of = |password: &str, hash: &str| {
            let request = v1::AddUserRequest {
                user: "a".into(),
                password: password.into(),
                rabbitmq_password_hash: hash.into(),
                ..Default::default()
            };
            add_user(request, None).map(|(_, secret)| secret.is_some()).map_err(|error| error.field)
        };
        let hash = "A".repeat(48);
        assert_eq!([of("", ""), of("12345678", ""), of("", &hash)], [Ok(false), Ok(true), Ok(true)]);
        let expected = Err("rabbitmq_password_hash".into());
        assert_eq!([of("12345678", &hash), of("", "AAAA")], [expected.clone(), expected]);
    }

    #[test]
    fn a_permission_defaults_to_the_namespace_of_the_call() {
        let of = |named: &str, of_call: Option<&str>| {
            let request = v1::SetPermissionRequest { user: "a".into(), namespace: named.into(), permission: None };
            set_permission(request, of_call.map(str::to_owned)).map(|put| put.namespace).map_err(|error| error.field)
        };
        assert_eq!([of("", None), of("default", Some("shop"))], [Ok(String::new()), Ok(String::new())]);
        assert_eq!([of("", Some("shop")), of("bank", Some("shop"))], [Ok("shop".into()), Ok("bank".into())]);
        assert_eq!([of("a b", None), of("", Some("a b"))], [Err("namespace".into()), Err("dwell-namespace".into())]);
        let new = v1::AddUserRequest { user: "a".into(), ..Default::default() };
        assert_eq!(add_user(new, Some("shop".into())).unwrap().0.namespace, "shop");
    }

    #[test]
    fn invalid_names_and_passwords_are_rejected() {
        for wrong in ["", "a b", "a\n", "ä", &"x".repeat(256)] {
            assert!(user_name("user", wrong).is_err(), "{wrong}");
        }
        for right in ["ada.b-c_d@example", "system:serviceaccount:shop:worker", "spiffe://example/worker"] {
            assert!(user_name("user", right).is_ok(), "{right}");
        }
        let with_colon = v1::SetPasswordRequest { user: "a:b".into(), password: "12345678".into() };
        assert_eq!(set_password(with_colon).err().unwrap().field, "password");
        assert!(password("password", "1234567").is_err() && password("password", "12345678").is_ok());
        assert!(password("password", &"x".repeat(1025)).is_err());
    }

    #[test]
    fn a_shell_glob_is_rejected_with_suggestions() {
        let check = |pattern: &str| reject_shell_glob("write", pattern).map_err(|error| error.problem);
        let problem = check("orders-*").unwrap_err();
        assert!(problem.contains("`orders-.*`") && problem.contains("`orders(-)*`"), "{problem}");
        assert!(
            check("orders-*-eu").unwrap_err().contains("`orders-.*-eu`"),
            "the suggested pattern must not grant more than the glob would"
        );
        assert!(check("*").unwrap_err().contains("`.*`"));
        assert!(check("a|b*").is_err() && check("x*y").is_err());
        for meant in ["", ".*", "orders-.*", "(a|b)*", "[a-z]*", r"team-\d*", "orders", "a.*b"] {
            assert_eq!(check(meant), Ok(()), "{meant}");
        }
    }

    #[test]
    fn an_invalid_pattern_names_its_field() {
        let permission = v1::Permission { read: "(".into(), ..Default::default() };
        let request =
            v1::AddUserRequest { user: "a".into(), permission: Some(permission.clone()), ..Default::default() };
        assert_eq!(add_user(request, None).err().unwrap().field, "permission.read");
        let request = v1::SetPermissionRequest { user: "a".into(), permission: Some(permission), ..Default::default() };
        assert_eq!(set_permission(request, None).unwrap_err().field, "permission.read");
    }
}
