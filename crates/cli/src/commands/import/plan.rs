//! Which virtual host goes to which namespace.

use anyhow::{Context as _, bail};
use dwell_amqp::namespace_of;
use dwell_client::DEFAULT_NAMESPACE;

/// What a name must be like.
const NAMES: &str = "a namespace's name has 1 to 63 letters, digits and - _ ., and begins with a letter or a digit";

/// What goes where, `default` first.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Virtual hosts, each with its namespace.
    pub pairs: Vec<(String, String)>,
    /// Why others are left out.
    pub left_out: Vec<String>,
}

impl Plan {
    /// Of the virtual hosts that a file names, and what the command line says. Errors: that names nothing that can be imported.
    pub fn new(named: &[String], vhost: Option<&str>, namespace: Option<&str>) -> anyhow::Result<Plan> {
        let (vhost, namespace) = match (vhost, namespace) {
            (None, None) if !named.is_empty() => return Ok(Plan::of_all(named)),
            // The export of a single virtual host does not name it.
            (None, namespace) if named.is_empty() => ("/", namespace.unwrap_or(DEFAULT_NAMESPACE)),
            (None, namespace) => {
                let found = named.iter().find(|vhost| namespace_of(vhost) == namespace);
                let vhost = found.context("no virtual host is named like the namespace: say which one with --vhost")?;
                (vhost.as_str(), namespace.unwrap_or(DEFAULT_NAMESPACE))
            }
            (Some(vhost), _) if !named.is_empty() && !named.iter().any(|one| one == vhost) => {
                bail!("the definitions have no virtual host {vhost}: they have {}", named.join(", "))
            }
            (Some(vhost), namespace) => {
                let unfit = || format!("virtual host {vhost} needs another name, by --namespace: {NAMES}");
                (vhost, namespace.or(namespace_of(vhost)).with_context(unfit)?)
            }
        };
        Ok(Plan { pairs: vec![(vhost.to_owned(), namespace.to_owned())], left_out: Vec::new() })
    }

    fn of_all(named: &[String]) -> Plan {
        let mut plan = Plan::default();
        for vhost in named {
            let namespace = namespace_of(vhost);
            let reason = match (namespace, plan.pairs.iter().find(|(_, taken)| Some(taken.as_str()) == namespace)) {
                (Some(namespace), None) => {
                    plan.pairs.push((vhost.clone(), namespace.to_owned()));
                    continue;
                }
                (_, Some((other, namespace))) => format!("it would share the namespace {namespace} with {other}"),
                (None, None) => NAMES.to_owned(),
            };
            plan.left_out
                .push(format!("virtual host {vhost} is left out: {reason}. --vhost with --namespace renames it"));
        }
        plan.pairs.sort_by_key(|(_, namespace)| namespace != DEFAULT_NAMESPACE);
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(named: &[&str], vhost: Option<&str>, namespace: Option<&str>) -> anyhow::Result<(String, usize)> {
        let named: Vec<String> = named.iter().map(|vhost| (*vhost).to_owned()).collect();
        let Plan { pairs, left_out } = Plan::new(&named, vhost, namespace)?;
        let pairs: Vec<String> = pairs.iter().map(|(vhost, namespace)| format!("{vhost}>{namespace}")).collect();
        Ok((pairs.join(" "), left_out.len()))
    }

    #[test]
    fn each_virtual_host_gets_a_namespace_of_its_own_or_is_left_out() {
        let planned = plan(&["/", "/shop", "a/b", "mail", "shop"], None, None).unwrap();
        assert_eq!(planned, ("/>default /shop>shop mail>mail".to_owned(), 2));
        assert_eq!(plan(&[], None, None).unwrap().0, "/>default");
    }

    #[test]
    fn the_command_line_chooses_one_and_may_rename_it() {
        let named = ["/", "/shop", "a/b"];
        assert_eq!(plan(&named, Some("/shop"), None).unwrap().0, "/shop>shop");
        assert_eq!(plan(&named, None, Some("shop")).unwrap().0, "/shop>shop");
        assert_eq!(plan(&named, Some("a/b"), Some("ab")).unwrap().0, "a/b>ab");
        assert_eq!(plan(&[], None, Some("shop")).unwrap().0, "/>shop");
        for (vhost, namespace) in [(Some("a/b"), None), (Some("mail"), None), (None, Some("mail"))] {
            assert!(plan(&named, vhost, namespace).is_err(), "{vhost:?} {namespace:?}");
        }
    }
}
