//! What a user may do in one namespace.

use std::cell::OnceCell;

use dwell_machine::{Permission, UserRecord};
use dwell_proto::DEFAULT_NAMESPACE;

use super::needs::Need;
use super::patterns::{Pattern, Patterns};

/// For judging one request, which may need the same pattern a thousand times.
pub struct Rights<'a> {
    is_administrator: bool,
    is_in_default: bool,
    /// `None`: it was given none there.
    permission: Option<&'a Permission>,
    patterns: &'a Patterns,
    configure: OnceCell<Pattern>,
    write: OnceCell<Pattern>,
    read: OnceCell<Pattern>,
    recall: OnceCell<Pattern>,
}

impl<'a> Rights<'a> {
    /// Of this user, there.
    pub fn of(user: &'a UserRecord, namespace: &str, patterns: &'a Patterns) -> Rights<'a> {
        let is_in_default = namespace == DEFAULT_NAMESPACE;
        let permission = if is_in_default { Some(&user.permission) } else { user.namespaces.get(namespace) };
        let (configure, write, read, recall) = Default::default();
        Rights {
            is_administrator: user.administrator,
            is_in_default,
            permission,
            patterns,
            configure,
            write,
            read,
            recall,
        }
    }

    /// True if the user may do what needs this.
    pub fn cover(&self, need: &Need<'_>) -> bool {
        let (compiled, text, name) = match (need, self.permission) {
            (Need::User, _) => return true,
            (Need::Administrator(_), _) => return self.is_administrator,
            (Need::Admitted, given) => return self.is_in_default || self.is_administrator || given.is_some_and(is_any),
            (_, None) => return false,
            (Need::Configure(name), Some(given)) => (&self.configure, &given.configure, name),
            (Need::Write(name), Some(given)) => (&self.write, &given.write, name),
            (Need::Read(name), Some(given)) => (&self.read, &given.read, name),
            (Need::Recall(name), Some(given)) => (&self.recall, given.recall.as_ref().unwrap_or(&given.write), name),
        };
        compiled.get_or_init(|| self.patterns.get(text)).as_ref().is_some_and(|pattern| pattern.is_match(name))
    }
}

fn is_any(Permission { configure, write, read, recall }: &Permission) -> bool {
    [configure, write, read].into_iter().chain(recall).any(|pattern| !pattern.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn may(user: &UserRecord, namespace: &str, need: Need<'_>) -> bool {
        Rights::of(user, namespace, &Patterns::default()).cover(&need)
    }

    fn writing(pattern: &str) -> Permission {
        Permission { write: pattern.into(), ..Permission::default() }
    }

    #[test]
    fn an_administrator_has_no_permission_on_queues_by_that() {
        let user = UserRecord { administrator: true, permission: writing("w"), ..UserRecord::default() };
        let may = |need| may(&user, "default", need);
        assert!(may(Need::Administrator("")) && may(Need::User) && may(Need::Write("w")));
        assert!(!may(Need::Write("v")) && !may(Need::Read("w")) && !may(Need::Configure("w")));
    }

    #[test]
    fn who_has_no_pattern_for_recalls_recalls_where_he_writes() {
        let mut user = UserRecord { permission: writing("w"), ..UserRecord::default() };
        assert!(may(&user, "default", Need::Recall("w")));
        user.permission.recall = Some("r".into());
        assert!(may(&user, "default", Need::Recall("r")) && !may(&user, "default", Need::Recall("w")));
    }

    #[test]
    fn names_in_another_namespace_are_for_who_may_do_something_there() {
        let namespaces = [("shop".to_owned(), writing("orders")), ("mail".to_owned(), writing(""))].into();
        let mut user = UserRecord { namespaces, ..UserRecord::default() };
        let admitted = ["default", "shop", "mail", "bank"].map(|namespace| may(&user, namespace, Need::Admitted));
        assert_eq!(admitted, [true, true, false, false]);
        user.administrator = true;
        assert!(may(&user, "bank", Need::Admitted));
    }

    #[test]
    fn a_permission_holds_in_its_namespace_alone_and_a_rank_everywhere() {
        let namespaces = [("shop".to_owned(), writing("orders"))].into();
        let user = UserRecord { administrator: true, permission: writing("w"), namespaces, ..UserRecord::default() };
        let writes = |namespace| ["w", "orders"].map(|name| may(&user, namespace, Need::Write(name)));
        assert_eq!(["default", "shop", "bank"].map(writes), [[true, false], [false, true], [false, false]]);
        assert!(may(&user, "bank", Need::User) && may(&user, "bank", Need::Administrator("")));
    }
}
