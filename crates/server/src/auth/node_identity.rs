//! The built-in identities that a node's certificate authenticates as.

use std::sync::LazyLock;

use dwell_machine::{Permission, UserRecord};

/// The name of the node identity in forwarded calls and in the audit log. No stored user can have this name, because
/// user names cannot contain parentheses.
pub const NODE_USER: &str = "(node)";

/// The name of the identity that a node's certificate has with `node_membership` but without `node_authentication`. It
/// may only add, drain and remove members.
pub const MEMBERSHIP_USER: &str = "(membership)";

/// The permission that the node identity has in every namespace.
pub static NODE_PERMISSION: LazyLock<Permission> = LazyLock::new(|| Permission {
    configure: ".*".into(),
    write: ".*".into(),
    read: ".*".into(),
    recall: ".*".into(),
    ..Default::default()
});

/// Returns the user record of the built-in identity called `name`, if there is one.
pub fn built_in_record(name: &str) -> Option<UserRecord> {
    let record = || UserRecord { name: name.to_owned(), administrator: name == NODE_USER, ..UserRecord::default() };
    [NODE_USER, MEMBERSHIP_USER].contains(&name).then(record)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_user_cannot_have_the_name_of_the_node_identity() {
        assert!(crate::config::check_user_name(NODE_USER).is_err());
        assert!(crate::config::check_user_name(MEMBERSHIP_USER).is_err());
    }
}
