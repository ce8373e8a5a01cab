//! Requests about users.

use dwell_machine::limits::NAME_BYTES_MAX;
use dwell_machine::{Permission, Proofs, PutUser, PutUserWhen};
use dwell_proto::{DEFAULT_NAMESPACE, metadata, v1};

use super::{Checked, invalid, namespace_name, under};
use crate::access::{RabbitMqHash, Secret, compile};

const PASSWORD_BYTES_MIN: usize = 8;
const PASSWORD_BYTES_MAX: usize = 1024;

/// Checks a user's name, which travels in headers. Those of Kubernetes' service accounts have colons, and SPIFFE's slashes.
pub fn user_name(field: &str, name: &str) -> Checked<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._@-:/".contains(&byte);
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(is_allowed) {
        return invalid(field, format!("must have 1 to {NAME_BYTES_MAX} letters, digits and `. _ @ - : /`"));
    }
    Ok(())
}

/// Checks the password of a user.
fn password_of(user: &str, given: &str) -> Checked<()> {
    has_password("password", user)?;
    password("password", given)
}

/// Checks that a user may have a password. A login by password ends the name at the first colon (RFC 7617).
fn has_password(field: &str, user: &str) -> Checked<()> {
    if user.contains(':') {
        return invalid(field, "must be empty for a user with a colon in its name: it proves itself in other ways");
    }
    Ok(())
}

/// Checks a password.
pub fn password(field: &str, password: &str) -> Checked<()> {
    let length = password.len();
    if !(PASSWORD_BYTES_MIN..=PASSWORD_BYTES_MAX).contains(&length) {
        return invalid(field, format!("must have {PASSWORD_BYTES_MIN} to {PASSWORD_BYTES_MAX} bytes, not {length}"));
    }
    Ok(())
}

/// Checks a user that is to be made, with a permission in the namespace that the call names. Its password, if it has one, is still to be hashed.
pub fn add_user(request: v1::AddUserRequest, of_call: Option<String>) -> Checked<(PutUser, Option<Secret>)> {
    user_name("user", &request.user)?;
    let secret = first_secret(&request.user, request.password, &request.rabbitmq_password_hash)?;
    let put = PutUser {
        user: request.user,
        when: PutUserWhen::New.into(),
        password_hash: None,
        administrator: Some(request.administrator),
        permission: Some(permission(request.permission)?),
        proofs: request.proofs.map(|given| proofs(Some(given))).transpose()?,
        namespace: place(metadata::NAMESPACE, of_call)?,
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
                None => invalid("rabbitmq_password_hash", "must be the base64 of 36 bytes: a salt of 4, and a SHA-256"),
            }
        }
        (false, false) => invalid("rabbitmq_password_hash", "must be empty beside a password"),
    }
}

/// Checks another password for a user, which is still to be hashed.
pub fn set_password(request: v1::SetPasswordRequest) -> Checked<(PutUser, String)> {
    user_name("user", &request.user)?;
    password_of(&request.user, &request.password)?;
    let put = PutUser { user: request.user, when: PutUserWhen::Existing.into(), ..PutUser::default() };
    Ok((put, request.password))
}

/// Checks another permission for a user. It holds where the request says, or else in the namespace that the call names.
pub fn set_permission(request: v1::SetPermissionRequest, of_call: Option<String>) -> Checked<PutUser> {
    let namespace = match request.namespace {
        named if named.is_empty() => place(metadata::NAMESPACE, of_call)?,
        named => place("namespace", Some(named))?,
    };
    user_name("user", &request.user)?;
    let permission = Some(permission(request.permission)?);
    Ok(PutUser { user: request.user, when: PutUserWhen::Existing.into(), permission, namespace, ..PutUser::default() })
}

/// Where a permission holds, as a command says it: `default` is empty, as members of earlier versions know it.
fn place(field: &str, named: Option<String>) -> Checked<String> {
    let Some(named) = named.filter(|named| named != DEFAULT_NAMESPACE) else { return Ok(String::new()) };
    namespace_name(field, &named).map(|()| named)
}

/// Checks other ways for a user to prove who it is.
pub fn set_proofs(request: v1::SetProofsRequest) -> Checked<PutUser> {
    user_name("user", &request.user)?;
    let proofs = Some(proofs(request.proofs)?);
    Ok(PutUser { user: request.user, when: PutUserWhen::Existing.into(), proofs, ..PutUser::default() })
}

fn proofs(proofs: Option<v1::Proofs>) -> Checked<Proofs> {
    let v1::Proofs { password, token, certificate } = proofs.unwrap_or_default();
    if !(password || token || certificate) {
        return invalid("proofs", "must have one way at least: nobody could be this user otherwise");
    }
    Ok(Proofs { password, token, certificate })
}

fn permission(permission: Option<v1::Permission>) -> Checked<Permission> {
    let v1::Permission { configure, write, read, recall } = permission.unwrap_or_default();
    let patterns =
        [("configure", Some(&configure)), ("write", Some(&write)), ("read", Some(&read)), ("recall", recall.as_ref())];
    for (field, pattern) in patterns.into_iter().filter_map(|(field, pattern)| Some((field, pattern?))) {
        under("permission", not_of_a_shell(field, pattern))?;
        under("permission", compile(pattern).map(drop).or_else(|error| invalid(field, error.to_string())))?;
    }
    Ok(Permission { configure, write, read, recall })
}

/// Refuses what a shell would read otherwise: `orders-*` matches `orders`, `orders-` and `orders--`, and not what is meant, most likely.
fn not_of_a_shell(field: &str, pattern: &str) -> Checked<()> {
    if pattern.starts_with('*') {
        return invalid(field, format!("is `{pattern}`, which is no regular expression: write `.{pattern}`"));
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
            "is `{pattern}`, where `*` repeats the `{repeated}` before it: write `{before}{repeated}.*{after}` for anything in that \
             place, or `{before}({repeated})*{after}` if you mean the repetition"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_has_one_password() {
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
    fn a_permission_holds_where_the_request_says_or_else_where_the_call_does() {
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
    fn names_and_passwords_have_their_limits() {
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
    fn a_pattern_that_a_shell_would_read_otherwise_is_refused_with_both_readings() {
        let check = |pattern: &str| not_of_a_shell("write", pattern).map_err(|error| error.problem);
        let problem = check("orders-*").unwrap_err();
        assert!(problem.contains("`orders-.*`") && problem.contains("`orders(-)*`"), "{problem}");
        assert!(
            check("orders-*-eu").unwrap_err().contains("`orders-.*-eu`"),
            "what is offered permits no more than was meant"
        );
        assert!(check("*").unwrap_err().contains("`.*`"));
        assert!(check("a|b*").is_err() && check("x*y").is_err());
        for meant in ["", ".*", "orders-.*", "(a|b)*", "[a-z]*", r"team-\d*", "orders", "a.*b"] {
            assert_eq!(check(meant), Ok(()), "{meant}");
        }
    }

    #[test]
    fn a_pattern_that_is_none_is_refused_by_its_path() {
        let permission = v1::Permission { read: "(".into(), ..Default::default() };
        let request =
            v1::AddUserRequest { user: "a".into(), permission: Some(permission.clone()), ..Default::default() };
        assert_eq!(add_user(request, None).err().unwrap().field, "permission.read");
        let request = v1::SetPermissionRequest { user: "a".into(), permission: Some(permission), ..Default::default() };
        assert_eq!(set_permission(request, None).unwrap_err().field, "permission.read");
    }
}
