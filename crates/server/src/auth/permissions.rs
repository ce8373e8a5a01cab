//! Evaluates a user's permissions in one namespace.

use std::cell::OnceCell;

use dwell_machine::{DEFAULT_EXCHANGE_ALIAS, Permission, UserRecord};
use dwell_proto::DEFAULT_NAMESPACE;
use dwell_proto::api::reserved_names::{REPLY_QUEUE_PREFIX, is_reply_queue_of};

use super::node_identity::{MEMBERSHIP_USER, NODE_PERMISSION, NODE_USER};
use super::patterns::{Pattern, Patterns};
use super::requirements::Requirement;

/// A user's permissions in one namespace. Compiled patterns are cached for the duration of a request.
pub struct Permissions<'a> {
    user: &'a str,
    is_administrator: bool,
    has_backup_role: bool,
    is_in_default: bool,
    ignores_names: bool,
    /// The permission granted to the user in this namespace, if any.
    permission: Option<&'a Permission>,
    patterns: &'a Patterns,
    configure: OnceCell<Pattern>,
    write: OnceCell<Pattern>,
    read: OnceCell<Pattern>,
    recall: OnceCell<Pattern>,
    view: OnceCell<Pattern>,
    browse: OnceCell<Pattern>,
}

impl<'a> Permissions<'a> {
    /// Looks up the permissions of `user` in `namespace`.
    pub fn new(user: &'a UserRecord, namespace: &str, patterns: &'a Patterns) -> Permissions<'a> {
        let is_in_default = namespace == DEFAULT_NAMESPACE;
        let permission = if user.name == NODE_USER {
            Some(&*NODE_PERMISSION)
        } else if is_in_default {
            Some(&user.permission)
        } else {
            user.namespaces.get(namespace)
        };
        let configure = Default::default();
        let write = Default::default();
        let read = Default::default();
        let recall = Default::default();
        let view = Default::default();
        let browse = Default::default();
        Permissions {
            user: &user.name,
            is_administrator: user.administrator,
            has_backup_role: user.backup,
            is_in_default,
            ignores_names: false,
            permission,
            patterns,
            configure,
            write,
            read,
            recall,
            view,
            browse,
        }
    }

    /// Makes every non-empty pattern match any name. The result must not be used to authorize a request.
    pub fn ignoring_names(self) -> Permissions<'a> {
        Permissions { ignores_names: true, ..self }
    }

    /// Returns the user's write pattern, or `None` if the user may not write to anything.
    pub fn write_pattern(&self) -> Option<&'a str> {
        self.permission.map(|given| given.write.as_str()).filter(|pattern| !pattern.is_empty())
    }

    /// Returns the user's recall pattern, which is empty if the user may not recall from anything.
    pub fn recall_pattern(&self) -> &'a str {
        self.permission.map_or("", |given| &given.recall)
    }

    /// Returns whether the user has the required permission.
    pub fn allow(&self, need: &Requirement<'_>) -> bool {
        let (compiled, text, name) = match (need, self.permission) {
            (Requirement::User, _) => return true,
            (Requirement::Administrator, _) => return self.is_administrator,
            (Requirement::Backup, _) => return self.is_administrator || self.has_backup_role,
            (Requirement::Membership, _) => return self.is_administrator || self.user == MEMBERSHIP_USER,
            (Requirement::Admitted, given) => {
                // A backup or a drain would silently skip the namespaces that its user cannot list.
                return self.is_in_default
                    || self.allow(&Requirement::Backup)
                    || self.allow(&Requirement::Membership)
                    || given.is_some_and(|it| !it.is_empty());
            }
            (Requirement::List(_) | Requirement::Renew(_) | Requirement::ListAll, _) if self.is_administrator => {
                return true;
            }
            (_, None) => return false,
            (Requirement::ListAll, Some(given)) => {
                return [&given.view, &given.browse, &given.read].iter().any(|it| matches!(it.as_str(), ".*" | "^.*$"));
            }
            // Knowing the name of a reply queue allows forging replies.
            (Requirement::List(name), _) if name.starts_with(REPLY_QUEUE_PREFIX) => return false,
            (Requirement::List(name), _) if self.allow(&Requirement::Renew(name)) => return true,
            (Requirement::List(name), _) if self.allow(&Requirement::Browse(name)) => return true,
            (Requirement::List(name), Some(given)) => (&self.view, &*given.view, name),
            (Requirement::Browse(name), _) if self.allow(&Requirement::Read(name)) => return true,
            (Requirement::Browse(name), _) if name.starts_with(REPLY_QUEUE_PREFIX) => return false,
            (Requirement::Browse(name), Some(given)) => (&self.browse, &*given.browse, name),
            (Requirement::Renew(name), Some(given)) if name.starts_with(REPLY_QUEUE_PREFIX) => {
                return !given.is_read_only();
            }
            (Requirement::Renew(name), _) => {
                let kinds = [Requirement::Read, Requirement::Write, Requirement::Configure, Requirement::Recall];
                return kinds.iter().any(|kind| self.allow(&kind(name)));
            }
            (Requirement::AnyChange, Some(given)) => return !given.is_read_only(),
            (Requirement::Enqueue(name), _) => {
                return self.allow(&Requirement::Write(name))
                    || self.allow(&Requirement::Write(DEFAULT_EXCHANGE_ALIAS));
            }
            (Requirement::Purge(name), _) => {
                return self.allow(&Requirement::Read(name)) || self.allow(&Requirement::Recall(name));
            }
            // A reply queue is private to its user, regardless of patterns.
            (Requirement::DeclareReplyQueue(name) | Requirement::Read(name), Some(given))
                if is_reply_queue_of(self.user, name) == Some(true) =>
            {
                return !given.is_read_only();
            }
            (Requirement::Configure(name) | Requirement::Read(name) | Requirement::Recall(name), _)
                if !self.is_administrator && is_reply_queue_of(self.user, name) == Some(false) =>
            {
                return false;
            }
            (Requirement::DeclareReplyQueue(name), _) => return self.allow(&Requirement::Configure(name)),
            (Requirement::Configure(name), Some(given)) => (&self.configure, &*given.configure, name),
            (Requirement::Write(name), Some(given)) => (&self.write, &*given.write, name),
            (Requirement::Read(name), Some(given)) => (&self.read, &*given.read, name),
            (Requirement::Recall(name), Some(_)) => (&self.recall, self.recall_pattern(), name),
        };
        if self.ignores_names {
            return !text.is_empty();
        }
        compiled.get_or_init(|| self.patterns.get(text)).as_ref().is_some_and(|pattern| pattern.is_match(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn may(user: &UserRecord, namespace: &str, need: Requirement<'_>) -> bool {
        Permissions::new(user, namespace, &Patterns::default()).allow(&need)
    }

    fn writing(pattern: &str) -> Permission {
        Permission { write: pattern.into(), ..Permission::default() }
    }

    #[test]
    fn the_administrator_role_grants_no_queue_permissions() {
        let user = UserRecord { administrator: true, permission: writing("w"), ..UserRecord::default() };
        let may = |need| may(&user, "default", need);
        assert!(may(Requirement::Administrator) && may(Requirement::User) && may(Requirement::Write("w")));
        assert!(!may(Requirement::Write("v")) && !may(Requirement::Read("w")) && !may(Requirement::Configure("w")));
    }

    #[test]
    fn a_viewer_has_no_access_to_reply_queues() {
        let permission = Permission { view: ".*".into(), browse: ".*".into(), ..Permission::default() };
        let user = UserRecord { name: "ada".into(), permission, ..UserRecord::default() };
        for owner in ["ada", "bob"] {
            let name = dwell_proto::api::reserved_names::reply_queue(owner, "1");
            for kind in [Requirement::DeclareReplyQueue, Requirement::Read, Requirement::Browse, Requirement::List] {
                assert!(!may(&user, "default", kind(&name)), "{}", kind(&name));
            }
        }
    }

    #[test]
    fn write_permission_does_not_include_recall() {
        let mut user = UserRecord { permission: writing("w"), ..UserRecord::default() };
        assert!(!may(&user, "default", Requirement::Recall("w")));
        user.permission.recall = "r".into();
        assert!(may(&user, "default", Requirement::Recall("r")) && !may(&user, "default", Requirement::Recall("w")));
    }

    #[test]
    fn namespace_access_requires_a_permission_in_it() {
        let namespaces = [("shop".to_owned(), writing("orders")), ("mail".to_owned(), writing(""))].into();
        let mut user = UserRecord { namespaces, ..UserRecord::default() };
        let admitted =
            ["default", "shop", "mail", "bank"].map(|namespace| may(&user, namespace, Requirement::Admitted));
        assert_eq!(admitted, [true, true, false, false]);
        user.administrator = true;
        assert!(may(&user, "bank", Requirement::Admitted));
    }

    #[test]
    fn permissions_are_per_namespace_but_the_administrator_role_is_global() {
        let namespaces = [("shop".to_owned(), writing("orders"))].into();
        let user = UserRecord { administrator: true, permission: writing("w"), namespaces, ..UserRecord::default() };
        let writes = |namespace| ["w", "orders"].map(|name| may(&user, namespace, Requirement::Write(name)));
        assert_eq!(["default", "shop", "bank"].map(writes), [[true, false], [false, true], [false, false]]);
        assert!(may(&user, "bank", Requirement::User) && may(&user, "bank", Requirement::Administrator));
    }
}
