//! Maps an account at the identity provider to a user name, a role and permissions.

use std::collections::{BTreeMap, BTreeSet};

use dwell_machine::limits::NAME_BYTES_MAX;
use dwell_machine::{ExternalIdentity, Permission, SyncExternalUser};
use dwell_proto::{DEFAULT_NAMESPACE, v1};

use super::provider::ExternalAccount;
use crate::broker::error::Invalid;
use crate::broker::validate;
use crate::config::{GroupGrant, Problem, is_user_name_byte};

/// The validated entries of `oidc_groups`.
pub struct GroupMapping(Vec<GroupGrant>);

impl GroupMapping {
    /// Validates each entry by the rules for a local user's permissions.
    pub fn new(grants: &[GroupGrant]) -> Result<GroupMapping, Problem> {
        for (index, grant) in grants.iter().enumerate() {
            let permission = validate::name("group", &grant.group)
                .and_then(|()| validate::namespace_name("namespace", namespace_of(grant)))
                .and_then(|()| combine(&[grant]));
            let entry = format!("oidc_groups[{index}]");
            let permission = permission.map_err(|Invalid { field, problem }| {
                Problem::new(format!("{entry}.{}", field.trim_start_matches("permission.")), problem)
            })?;
            if permission.is_empty() && !grant.administrator {
                return Err(Problem::new(entry, "grants nothing; set `administrator`, or a pattern such as `view`"));
            }
            if grant.administrator && grant.namespace.is_some() {
                let problem = "sets `administrator`, which no `namespace` can limit; use a separate entry for the role";
                return Err(Problem::new(entry, problem));
            }
        }
        Ok(GroupMapping(grants.to_vec()))
    }

    /// Returns the entries that apply to an account.
    pub(super) fn grants(&self, account: &ExternalAccount) -> impl Iterator<Item = &GroupGrant> {
        self.0.iter().filter(|grant| account.groups.contains(&grant.group))
    }

    /// Returns the command that brings an account's user up to date.
    ///
    /// # Errors
    /// Fails if the subject is invalid, or if the combined patterns exceed the size limit of one pattern.
    pub(super) fn command(&self, account: &ExternalAccount) -> Result<SyncExternalUser, Invalid> {
        validate::name("sub", &account.subject)?;
        let user = user_name(&account.name);
        validate::user_name("user", &user)?;
        let mut by_namespace = BTreeMap::<&str, Vec<&GroupGrant>>::new();
        for grant in self.grants(account) {
            by_namespace.entry(namespace_of(grant)).or_default().push(grant);
        }
        let permissions = by_namespace.into_iter().map(|(name, grants)| Ok((name.to_owned(), combine(&grants)?)));
        Ok(SyncExternalUser {
            identity: ExternalIdentity { issuer: account.issuer.clone(), subject: account.subject.clone() },
            user,
            administrator: self.grants(account).any(|grant| grant.administrator),
            permissions: permissions.collect::<Result<_, Invalid>>()?,
        })
    }
}

/// Converts a claim to a user name, writing each byte that is not allowed as `_` and two hexadecimal digits.
pub fn user_name(claim: &str) -> String {
    let escape = |byte| if is_user_name_byte(byte) { char::from(byte).to_string() } else { format!("_{byte:02x}") };
    let mut name: String = claim.bytes().map(escape).collect();
    name.truncate(NAME_BYTES_MAX);
    name
}

fn namespace_of(grant: &GroupGrant) -> &str {
    grant.namespace.as_deref().unwrap_or(DEFAULT_NAMESPACE)
}

/// Returns the permission that allows whatever one of the entries allows.
fn combine(grants: &[&GroupGrant]) -> Result<Permission, Invalid> {
    let any = |pattern: fn(&GroupGrant) -> Option<&str>| union(grants.iter().copied().filter_map(pattern));
    validate::permission(Some(v1::Permission {
        view: any(|it| it.view.as_deref()),
        browse: any(|it| it.browse.as_deref()),
        read: any(|it| it.read.as_deref()),
        write: any(|it| it.write.as_deref()),
        recall: any(|it| it.recall.as_deref()),
        configure: any(|it| it.configure.as_deref()),
    }))
}

fn union<'a>(patterns: impl Iterator<Item = &'a str>) -> String {
    let patterns: BTreeSet<_> = patterns.filter(|pattern| !pattern.is_empty()).collect();
    // Requests for a whole namespace recognize only these two spellings.
    if patterns.contains(".*") || patterns.contains("^.*$") {
        return ".*".to_owned();
    }
    if patterns.len() == 1 {
        return patterns.into_iter().collect();
    }
    // The groups keep a flag such as `(?i)` from affecting the other patterns.
    patterns.iter().map(|pattern| format!("(?:{pattern})")).collect::<Vec<_>>().join("|")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::auth::NODE_USER;

    fn mapping(grants: Value) -> Result<GroupMapping, Problem> {
        GroupMapping::new(&serde_json::from_value::<Vec<GroupGrant>>(grants).unwrap())
    }

    fn member_of(groups: &[&str]) -> SyncExternalUser {
        let grants = json!([
            {"group": "mail", "write": "mail", "recall": "mail", "view": "bounces"},
            {"group": "pay", "write": "pay", "view": ".*"},
            {"group": "pay", "namespace": "shop", "browse": "orders"},
            {"group": "root", "administrator": true},
        ]);
        let groups = groups.iter().map(ToString::to_string).collect();
        let account = ExternalAccount { issuer: "issuer".into(), subject: "1".into(), name: "ada".into(), groups };
        mapping(grants).unwrap().command(&account).unwrap()
    }

    #[test]
    fn a_user_gets_the_union_of_its_groups_in_each_namespace() {
        let SyncExternalUser { administrator, permissions, .. } = member_of(&["mail", "pay", "unmapped"]);
        let write = "(?:mail)|(?:pay)".into();
        let recall = "mail".into();
        assert_eq!(permissions["default"], Permission { write, recall, view: ".*".into(), ..Permission::default() });
        assert!(permissions["shop"].browse == "orders" && permissions["shop"].is_read_only());
        assert!(!administrator && member_of(&["root"]).administrator);
    }

    #[test]
    fn only_an_exact_group_name_grants_access() {
        assert!(member_of(&["Root", "root ", "roo", ".*", ""]).is_removal());
    }

    #[test]
    fn an_invalid_entry_is_named() {
        for (field, grant) in [
            ("oidc_groups[0].view", json!({"group": "a", "view": "orders-*"})),
            ("oidc_groups[0].read", json!({"group": "a", "read": "a)|(.*"})),
            ("oidc_groups[0].namespace", json!({"group": "a", "namespace": "*", "view": ".*"})),
            ("oidc_groups[0]", json!({"group": "a"})),
            ("oidc_groups[0]", json!({"group": "a", "namespace": "shop", "administrator": true})),
        ] {
            assert_eq!(mapping(json!([grant])).err().unwrap().field, field);
        }
    }

    #[test]
    fn any_claim_becomes_an_ordinary_user_name() {
        assert_eq!(user_name("o'hara+ops@example.com"), "o_27hara_2bops@example.com");
        assert_ne!(user_name(NODE_USER), NODE_USER);
        assert!(validate::user_name("user", &user_name(&"ä\n".repeat(200))).is_ok());
    }
}
