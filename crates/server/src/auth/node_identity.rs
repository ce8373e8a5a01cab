//! The built-in administrator that a node's certificate authenticates as.

use std::sync::LazyLock;

use dwell_machine::{Permission, UserRecord};

/// The name of the node identity in forwarded calls and in the audit log. No stored user can have this name, because
/// user names cannot contain parentheses.
pub const NODE_USER: &str = "(node)";

/// The permission that the node identity has in every namespace.
pub static NODE_PERMISSION: LazyLock<Permission> = LazyLock::new(|| Permission {
    configure: ".*".into(),
    write: ".*".into(),
    read: ".*".into(),
    ..Default::default()
});

/// Returns the user record of the node identity.
pub fn node_record() -> UserRecord {
    UserRecord { name: NODE_USER.to_owned(), administrator: true, ..UserRecord::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_user_cannot_have_the_name_of_the_node_identity() {
        assert!(crate::config::check_user_name(NODE_USER).is_err());
    }
}
