//! The rule that decides whether a schedule or a push may run for its owner.

use dwell_machine::{OwnedWork, Suspension, WorkAction};

use super::directory::User;
use super::patterns::Patterns;
use super::permissions::Permissions;
use super::requirements::Requirement;

/// Returns the reason why `work` must not run in `namespace`. `user` is whoever has the owner's name now.
pub fn suspension(work: &OwnedWork, user: Option<&User>, namespace: &str, patterns: &Patterns) -> Option<Suspension> {
    // Work that was declared without authentication has no owner who could lose access.
    if work.owner.name.is_empty() {
        return None;
    }
    let Some(user) = user.filter(|user| user.record.id == work.owner.id) else {
        return Some(Suspension::OwnerRemoved);
    };
    let need = match &work.action {
        // The provider does not report that an account has been removed, so the messages would keep reaching its URL.
        WorkAction::Consume if user.record.external.is_some() => return Some(Suspension::ExternalOwner),
        WorkAction::Consume => Requirement::Read(&work.name),
        WorkAction::Publish { exchange, routing_key } => Requirement::to_publish(exchange, routing_key),
    };
    if !Permissions::new(&user.record, namespace, patterns).allow(&need) {
        return Some(Suspension::PermissionLost);
    }
    user.has_lapsed.then_some(Suspension::LoginLapsed)
}

#[cfg(test)]
mod tests {
    use dwell_machine::{ExternalIdentity, Owner, Permission, UserRecord};

    use super::*;

    fn ann(id: u64, pattern: &str) -> User {
        let permission = Permission { write: pattern.into(), read: pattern.into(), ..Permission::default() };
        User { record: UserRecord { name: "ann".into(), id, permission, ..UserRecord::default() }, has_lapsed: false }
    }

    /// Returns the suspensions of a schedule and a push that use the queue `q`.
    fn check(owner: &str, id: u64, user: Option<&User>, namespace: &str) -> [Option<Suspension>; 2] {
        [WorkAction::Publish { exchange: String::new(), routing_key: "q".into() }, WorkAction::Consume].map(|action| {
            let owner = Owner { name: owner.into(), id };
            let work = OwnedWork { id: 1, name: "q".into(), action, owner, owned_since_ms: 0, suspension: None };
            suspension(&work, user, namespace, &Patterns::default())
        })
    }

    #[test]
    fn work_runs_only_for_the_same_user_with_the_permission_in_its_namespace() {
        assert_eq!(check("ann", 7, Some(&ann(7, "q")), "default"), [None; 2]);
        assert_eq!(check("ann", 7, Some(&ann(7, "q")), "shop"), [Some(Suspension::PermissionLost); 2]);
        assert_eq!(check("ann", 7, Some(&ann(7, "r")), "default"), [Some(Suspension::PermissionLost); 2]);
        assert_eq!(check("ann", 7, Some(&ann(8, "q")), "default"), [Some(Suspension::OwnerRemoved); 2]);
        assert_eq!(check("ann", 7, None, "default"), [Some(Suspension::OwnerRemoved); 2]);
        assert_eq!(check("", 0, None, "default"), [None; 2]);
    }

    #[test]
    fn work_that_was_stored_without_an_id_runs_until_its_owner_is_replaced() {
        assert_eq!(check("ann", 0, Some(&ann(0, "q")), "default"), [None; 2]);
        assert_eq!(check("ann", 0, Some(&ann(1, "q")), "default"), [Some(Suspension::OwnerRemoved); 2]);
    }

    #[test]
    fn an_external_user_owns_no_push_and_schedules_only_until_the_login_lapses() {
        let mut user = ann(7, "q");
        user.record.external = Some(ExternalIdentity::default());
        assert_eq!(check("ann", 7, Some(&user), "default"), [None, Some(Suspension::ExternalOwner)]);
        user.has_lapsed = true;
        assert_eq!(check("ann", 7, Some(&user), "default")[0], Some(Suspension::LoginLapsed));
    }
}
