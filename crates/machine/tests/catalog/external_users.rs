//! Tests the users that single sign-on manages.

use dwell_machine::limits::USERS_MAX;
use dwell_machine::*;

use super::{Node, create};

/// Returns a node with the administrator `root` and the namespace `shop`.
fn node() -> Node {
    let mut node = Node::new();
    node.run(Command::PutUser(PutUser { user: "root".into(), when: PutUserWhen::First.into(), ..PutUser::default() }));
    node.run(create("shop"));
    node
}

fn login(subject: &str, user: &str, administrator: bool, namespaces: &[&str]) -> SyncExternalUser {
    let viewer = Permission { view: ".*".into(), ..Permission::default() };
    SyncExternalUser {
        identity: ExternalIdentity { issuer: "https://login.example".into(), subject: subject.into() },
        user: user.into(),
        administrator,
        permissions: namespaces.iter().map(|name| (name.to_string(), viewer.clone())).collect(),
    }
}

fn sync(node: &mut Node, command: SyncExternalUser) -> Reply {
    let reply = node.run(Command::SyncExternalUser(command));
    node.reopen();
    reply
}

#[test]
fn each_login_replaces_the_role_and_permissions_but_not_the_name() {
    let mut node = node();
    assert_eq!(sync(&mut node, login("1", "ada", true, &["shop", "missing"])), Reply::Done);
    let ada = node.machine.user("ada").unwrap();
    assert!(ada.administrator && ada.permission.is_empty() && ada.namespaces.keys().eq(["shop"]));

    assert_eq!(sync(&mut node, login("1", "renamed", false, &["default"])), Reply::Done);
    let ada = node.machine.user("ada").unwrap();
    assert!(!ada.administrator && ada.permission.view == ".*" && ada.namespaces.is_empty());
    assert_eq!(node.machine.user("renamed"), None);

    assert_eq!(sync(&mut node, login("1", "renamed", false, &[])), Reply::Done);
    assert_eq!(node.machine.user("ada"), None);
}

#[test]
fn an_account_can_neither_take_over_nor_remove_another_user() {
    let mut node = node();
    sync(&mut node, login("1", "ada", false, &["default"]));
    let before = node.machine.users(None, USERS_MAX);
    let mut other_issuer = login("1", "ada", true, &[]);
    other_issuer.identity.issuer = "https://other.example".into();
    for command in [login("2", "root", true, &[]), login("2", "ada", true, &[]), other_issuer] {
        let taken = Refusal::UserNameTaken { user: command.user.clone() };
        assert_eq!(sync(&mut node, command.clone()), Reply::Refused(taken));
        assert_eq!(sync(&mut node, SyncExternalUser { administrator: false, ..command }), Reply::Done);
    }
    assert_eq!(node.machine.users(None, USERS_MAX), before);
}

#[test]
fn an_external_user_gets_no_other_way_to_log_in() {
    let mut node = node();
    sync(&mut node, login("1", "ada", true, &[]));
    assert_eq!(node.machine.user("ada").unwrap().auth_methods, Some(AuthMethods::default()));
    let when = PutUserWhen::Existing.into();
    let password_hash = Some("hash".into());
    let put = Command::PutUser(PutUser { user: "ada".into(), when, password_hash, ..PutUser::default() });
    assert_eq!(node.run(put), Reply::Refused(Refusal::UserIsExternal { user: "ada".into() }));
}

#[test]
fn a_local_administrator_always_exists() {
    assert_eq!(sync(&mut Node::new(), login("1", "ada", true, &[])), Reply::Refused(Refusal::NoInitialUser));
    let mut node = node();
    sync(&mut node, login("1", "ada", true, &[]));
    let reply = node.run(Command::RemoveUser(RemoveUser { user: "root".into() }));
    assert_eq!(reply, Reply::Refused(Refusal::LastAdministrator { user: "root".into() }));
}

#[test]
fn at_the_user_limit_only_known_accounts_log_in() {
    let mut node = node();
    sync(&mut node, login("1", "ada", true, &[]));
    (2..USERS_MAX).for_each(|number| node.add_user(&number.to_string()));
    let full = Reply::Refused(Refusal::TooManyUsers { limit: USERS_MAX });
    assert_eq!(sync(&mut node, login("2", "bob", true, &[])), full);
    assert_eq!(sync(&mut node, login("1", "ada", true, &[])), Reply::Done);
}
