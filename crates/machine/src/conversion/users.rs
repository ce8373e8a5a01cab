//! Converts users, so that each may do what they could before.

use std::collections::BTreeMap;

use super::change::Change;
use super::rows::Rows;
use crate::command::Permission;
use crate::record::UserRecord;
use crate::store::{Store, StoreError, Table, WriteExt, decode};

/// The permissions in a 0.3.0 [`UserRecord`].
#[derive(Clone, prost::Message)]
struct OldUser {
    #[prost(message, required, tag = "4")]
    permission: OldPermission,
    #[prost(btree_map = "string, message", tag = "8")]
    namespaces: BTreeMap<String, OldPermission>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct OldPermission {
    /// The recall pattern. If it was unset, the write pattern applied.
    #[prost(string, optional, tag = "4")]
    recall: Option<String>,
}

pub(super) fn convert<S: Store, E: From<StoreError>>(rows: &mut Rows<'_, S, E>, now_ms: u64) -> Result<Vec<Change>, E> {
    let mut changes = Vec::new();
    rows.visit(Table::Users, |store, row_key, value| {
        let old: OldUser = decode(Table::Users, value.clone())?;
        let mut user: UserRecord = decode(Table::Users, value)?;

        let mut is_copied = copy_write_pattern(&old.permission, &mut user.permission);
        for (old, permission) in old.namespaces.values().zip(user.namespaces.values_mut()) {
            is_copied |= copy_write_pattern(old, permission);
        }
        if is_copied {
            changes.push(Change::RecallPermission { user: user.name.clone() });
        }

        // No login was recorded, which would suspend the user's schedules at once.
        if user.external.is_some() {
            user.confirmed_at_ms = now_ms;
            changes.push(Change::SingleSignOn { user: user.name.clone() });
        }

        store.put_record(Table::Users, row_key, &user);
        Ok(())
    })?;
    Ok(changes)
}

/// Makes an implied recall pattern explicit, and returns whether there was one.
fn copy_write_pattern(old: &OldPermission, permission: &mut Permission) -> bool {
    let is_implied = old.recall.is_none() && !permission.write.is_empty();
    if is_implied {
        permission.recall.clone_from(&permission.write);
    }
    is_implied
}
