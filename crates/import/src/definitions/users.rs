//! Conversion of users and their permissions.

use dwell_client::Permission;

use super::schema::{File, PermissionEntry, User, is_in};

/// RabbitMQ's default user. It is never imported, because its password is well known and RabbitMQ accepts it only from
/// localhost.
const GUEST: &str = "guest";

/// A user to import.
#[derive(Debug, Clone, PartialEq)]
pub struct ImportedUser {
    /// The user name.
    pub name: String,
    /// RabbitMQ's hash of the password, or an empty string. It may use an algorithm that Dwell does not support.
    pub password_hash: String,
    /// The plaintext password from a handwritten file. Empty if there is none, or if there is a hash.
    pub password: String,
    /// Whether the user may manage the cluster and its users.
    pub administrator: bool,
    /// The user's permissions in the virtual host.
    pub permission: Permission,
}

impl ImportedUser {
    /// Returns the name of the password's hashing algorithm if Dwell does not support it.
    pub fn unsupported_algorithm(&self) -> Option<&'static str> {
        // Old exports do not name the algorithm, but the length of the Base64 text identifies it.
        match self.password_hash.len() {
            28 => Some("MD5"),
            92 => Some("SHA-512"),
            _ => None,
        }
    }
}

/// Returns the users who are administrators or have permissions in `vhost`.
pub fn convert(file: &File, vhost: &str, warnings: &mut Vec<String>) -> Vec<ImportedUser> {
    let permissions = || file.permissions.iter().filter(|granted| is_in(&granted.vhost, vhost));
    let mut users = Vec::new();
    for User { name, password_hash, password, tags, limits } in &file.users {
        let granted = permissions().find(|granted| granted.user == *name);
        let administrator = tags.has("administrator");
        if name == GUEST {
            warnings.push("user guest skipped: its default password is well known".to_owned());
            continue;
        }
        if granted.is_none() && !administrator {
            // A user with permissions in another virtual host is imported with that virtual host.
            if file.permissions.iter().all(|granted| granted.user != *name) {
                warnings.push(format!("user {name} skipped: no permissions in any virtual host"));
            }
            continue;
        }
        if limits.as_object().is_some_and(|limits| !limits.is_empty()) {
            warnings.push(format!("user {name}: connection and channel limits are not imported"));
        }
        if tags.has("impersonator") {
            warnings.push(format!("user {name}: the impersonator tag is not supported; `user_id` must be {name}"));
        }
        let password_hash = password_hash.clone().unwrap_or_default();
        let password = password.clone().filter(|_| password_hash.is_empty()).unwrap_or_default();
        let permission = granted.map(permission).unwrap_or_default();
        users.push(ImportedUser { name: name.clone(), password_hash, password, administrator, permission });
    }
    for granted in permissions().filter(|granted| file.users.iter().all(|user| user.name != granted.user)) {
        warnings.push(format!("permissions of user {} skipped: the file does not define the user", granted.user));
    }
    for granted in file.topic_permissions.iter().filter(|granted| is_in(&granted.vhost, vhost)) {
        warnings.push(format!(
            "user {}: topic permissions are not supported; the user can publish and bind with any routing key",
            granted.user
        ));
    }
    users
}

fn permission(granted: &PermissionEntry) -> Permission {
    let [configure, write, read] =
        [&granted.configure, &granted.write, &granted.read].map(|pattern| full_match_pattern(pattern));
    // In RabbitMQ, removing messages takes the read permission.
    Permission { configure, write, recall: read.clone(), read, ..Permission::default() }
}

/// Converts a RabbitMQ pattern, which may match anywhere in a name, to an equivalent pattern that must match the whole
/// name.
fn full_match_pattern(pattern: &str) -> String {
    if matches!(pattern, "" | "^$") {
        return String::new();
    }
    // A leading quantifier is an error, which the prefix `.*` could turn into a pattern that matches every name.
    if pattern.starts_with(['*', '+', '?']) {
        return pattern.to_owned();
    }
    let pattern = explicit_repetitions(pattern);
    if pattern.contains('|') {
        return format!(".*(?:{pattern}).*");
    }
    let (before, pattern) = match pattern.strip_prefix('^') {
        Some(pattern) => ("", pattern),
        None => (".*", pattern.as_str()),
    };
    let (pattern, after) = match pattern.strip_suffix('$') {
        Some(anchored) if !anchored.ends_with('\\') => (anchored, ""),
        // The pattern already matches any suffix.
        _ if pattern.ends_with(".*") && !pattern.ends_with("\\.*") => (pattern, ""),
        _ => (pattern, ".*"),
    };
    match pattern {
        ".*" => ".*".to_owned(),
        _ => format!("{before}{pattern}{after}"),
    }
}

/// Rewrites `app-*` as `app-{0,}`. The server rejects the former as a likely shell glob, but it works in RabbitMQ.
fn explicit_repetitions(pattern: &str) -> String {
    let mut rewritten = String::new();
    let mut in_class = false;
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => rewritten.extend(std::iter::once(character).chain(characters.next())),
            '*' if in_class => rewritten.push_str("\\*"),
            '*' if !rewritten.ends_with(['.', ')', ']']) => rewritten.push_str("{0,}"),
            _ => {
                in_class = character == '[' || in_class && character != ']';
                rewritten.push(character);
            }
        }
    }
    rewritten
}

#[cfg(test)]
mod tests {
    use fancy_regex::Regex;

    use super::*;

    #[test]
    fn converted_patterns_match_the_same_names() {
        let patterns =
            r"^$ .* a ^a a$ ^a$ ^a$|^b a\$ ^(a|b)c ^a.*$ ^a.* a\$.* b.* ^(?!a).* ^(?!a) (?i)^A ^ab* ^[a*]$ ^";
        for pattern in patterns.split(' ') {
            let anywhere = Regex::new(pattern).unwrap();
            let whole = Regex::new(&format!("^(?:{})$", full_match_pattern(pattern))).unwrap();
            for name in ["a", "b", "ab", "ba", "cab", "a$", "bc", "bcd", "x", "*", "0"] {
                assert_eq!(whole.is_match(name).unwrap(), anywhere.is_match(name).unwrap(), "{pattern} {name}");
            }
        }
        assert_eq!(["", "*", "^app-*"].map(full_match_pattern), ["", "*", "app-{0,}.*"]);
    }
}
