//! Users and their permissions. Every node uses this data to authenticate and authorize requests.

use std::collections::BTreeMap;

use super::catalog::Catalog;
use crate::command::{
    AuthMethods, DEFAULT_NAMESPACE, ExternalIdentity, Permission, PutUser, PutUserWhen, SyncExternalUser,
};
use crate::limits::{NAMESPACE_PERMISSIONS_MAX, USERS_MAX};
use crate::record::UserRecord;
use crate::refusal::Refusal;
use crate::state::meta::Meta;
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, WriteExt, decode};

/// All users, by name. The map is empty except in the system Raft group.
#[derive(Debug)]
pub(crate) struct Users(BTreeMap<String, UserRecord>);

impl Users {
    pub fn load(store: &impl StoreRead) -> StoreResult<Users> {
        let mut users = BTreeMap::new();
        store.for_each(Table::Users, |_, value| {
            let user: UserRecord = decode(Table::Users, value)?;
            users.insert(user.name.clone(), user);
            Ok(())
        })?;
        Ok(Users(users))
    }

    pub fn by_name(&self) -> &BTreeMap<String, UserRecord> {
        &self.0
    }

    pub fn by_identity(&self, identity: &ExternalIdentity) -> Option<&UserRecord> {
        self.0.values().find(|user| user.external.as_ref() == Some(identity))
    }

    /// Creates or updates a user.
    pub fn put(
        &mut self,
        store: &mut impl Store,
        catalog: &Catalog,
        meta: &mut Meta,
        now_ms: u64,
        command: PutUser,
    ) -> Result<(), Refusal> {
        let users = &self.0;
        let when = command.when();
        let namespace = command.other_namespace().map(str::to_owned);
        let mut user = match (users.get(&command.user), when) {
            (_, PutUserWhen::First) if !users.is_empty() => return Err(Refusal::NotTheFirstUser),
            (Some(user), PutUserWhen::Existing) if user.external.is_some() => {
                return Err(Refusal::UserIsExternal { user: command.user });
            }
            (Some(user), PutUserWhen::Existing) => user.clone(),
            (Some(_), _) => return Err(Refusal::UserExists { user: command.user }),
            (None, PutUserWhen::Existing) => return Err(Refusal::UserNotFound { user: command.user }),
            (None, _) if users.len() >= USERS_MAX => return Err(Refusal::TooManyUsers { limit: USERS_MAX }),
            (None, _) => UserRecord { name: command.user, created_at_ms: now_ms, ..UserRecord::default() },
        };
        let administrator = command.administrator.unwrap_or(user.administrator) || when == PutUserWhen::First;
        if user.administrator && !administrator {
            self.check_not_last_administrator(&user.name)?;
        }
        user.administrator = administrator;
        user.backup = command.backup.unwrap_or(user.backup);
        if let Some(password_hash) = command.password_hash {
            user.password_hash = password_hash;
            user.passwords += 1;
        }
        match namespace {
            None => user.permission = command.permission.unwrap_or(user.permission),
            Some(namespace) if catalog.groups_of(&namespace).is_empty() => {
                return Err(Refusal::NamespaceNotFound { namespace });
            }
            Some(namespace) => self.permit(&mut user, namespace, command.permission)?,
        }
        user.auth_methods = command.auth_methods.or(user.auth_methods);
        self.save(store, meta, now_ms, user);
        Ok(())
    }

    /// Stores a user, and gives a new one its ID.
    fn save(&mut self, store: &mut impl Store, meta: &mut Meta, now_ms: u64, mut user: UserRecord) {
        if !self.0.contains_key(&user.name) {
            user.id = meta.next_user(now_ms);
        }
        store.put_record(Table::Users, user.name.as_bytes(), &user);
        self.0.insert(user.name.clone(), user);
    }

    /// Creates the user of an external account, or replaces its role and permissions.
    pub fn put_external(
        &mut self,
        store: &mut impl Store,
        catalog: &Catalog,
        meta: &mut Meta,
        now_ms: u64,
        command: SyncExternalUser,
    ) -> Result<(), Refusal> {
        let SyncExternalUser { identity, user: name, administrator, mut permissions } = command;
        let known = match self.by_identity(&identity) {
            Some(user) => user.clone(),
            // The initial user is created only in a cluster without users.
            None if self.0.is_empty() => return Err(Refusal::NoInitialUser),
            None if self.0.contains_key(&name) => return Err(Refusal::UserNameTaken { user: name }),
            None if self.0.len() >= USERS_MAX => return Err(Refusal::TooManyUsers { limit: USERS_MAX }),
            None => UserRecord {
                name,
                created_at_ms: now_ms,
                // A token or certificate with the same name must not log in as this user.
                auth_methods: Some(AuthMethods::default()),
                external: Some(identity),
                ..UserRecord::default()
            },
        };
        let permission = permissions.remove(DEFAULT_NAMESPACE).unwrap_or_default();
        permissions.retain(|namespace, given| !given.is_empty() && !catalog.groups_of(namespace).is_empty());
        if self.namespace_permissions() - known.namespaces.len() + permissions.len() > NAMESPACE_PERMISSIONS_MAX {
            return Err(Refusal::TooManyPermissions { limit: NAMESPACE_PERMISSIONS_MAX });
        }
        let user = UserRecord { administrator, permission, namespaces: permissions, confirmed_at_ms: now_ms, ..known };
        self.save(store, meta, now_ms, user);
        Ok(())
    }

    pub fn remove(&mut self, store: &mut impl Store, name: &str) -> Result<(), Refusal> {
        self.check_not_last_administrator(name)?;
        self.0.remove(name).ok_or_else(|| Refusal::UserNotFound { user: name.to_owned() })?;
        store.delete(Table::Users, name.as_bytes());
        Ok(())
    }

    /// Grants the user `name` all permissions in a new namespace. Returns false if there is no such local user. The
    /// permissions of an external user come only from its identity provider.
    pub fn permit_creator(&mut self, store: &mut impl Store, name: &str, namespace: &str) -> Result<bool, Refusal> {
        let Some(mut user) = self.0.get(name).filter(|user| user.external.is_none()).cloned() else {
            return Ok(false);
        };

        self.permit(&mut user, namespace.to_owned(), Some(Permission::all()))?;
        store.put_record(Table::Users, user.name.as_bytes(), &user);
        self.0.insert(user.name.clone(), user);
        Ok(true)
    }

    /// Revokes all permissions on deleted namespaces, as identified by `is_deleted`. Returns whether any user was
    /// modified.
    pub fn revoke_permissions(&mut self, store: &mut impl Store, is_deleted: impl Fn(&str) -> bool) -> bool {
        let mut is_changed = false;
        for user in self.0.values_mut().filter(|user| user.namespaces.keys().any(|name| is_deleted(name))) {
            user.namespaces.retain(|name, _| !is_deleted(name));
            store.put_record(Table::Users, user.name.as_bytes(), &*user);
            is_changed = true;
        }
        is_changed
    }

    /// Sets a user's permission for a namespace other than `default`. An empty permission is not stored.
    fn permit(&self, user: &mut UserRecord, namespace: String, permission: Option<Permission>) -> Result<(), Refusal> {
        let Some(permission) = permission else { return Ok(()) };
        if permission.is_empty() {
            user.namespaces.remove(&namespace);
            return Ok(());
        }
        if self.namespace_permissions() >= NAMESPACE_PERMISSIONS_MAX && !user.namespaces.contains_key(&namespace) {
            return Err(Refusal::TooManyPermissions { limit: NAMESPACE_PERMISSIONS_MAX });
        }
        user.namespaces.insert(namespace, permission);
        Ok(())
    }

    /// Returns the number of permissions that all users hold in namespaces other than `default`.
    fn namespace_permissions(&self) -> usize {
        self.0.values().map(|user| user.namespaces.len()).sum()
    }

    /// Fails if the user is the last administrator. Without an administrator, nobody could create a new one. External
    /// users do not count, because their provider can demote them or be unavailable.
    fn check_not_last_administrator(&self, name: &str) -> Result<(), Refusal> {
        let is_other = |user: &UserRecord| user.administrator && user.external.is_none() && user.name != name;
        let is_one = self.0.get(name).is_some_and(|user| user.administrator);
        if is_one && !self.0.values().any(is_other) {
            return Err(Refusal::LastAdministrator { user: name.to_owned() });
        }
        Ok(())
    }
}
