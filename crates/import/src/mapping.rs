//! Maps virtual hosts to namespaces.

use anyhow::{Context as _, bail};
use dwell_amqp::namespace_of;
use dwell_client::DEFAULT_NAMESPACE;

/// A description of valid namespace names, for use in error messages.
const NAMES: &str =
    "namespace names must be 1 to 63 letters, digits, `-`, `_` or `.`, and start with a letter or digit";

/// A mapping from virtual hosts to namespaces.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Mapping {
    /// The (virtual host, namespace) pairs, starting with the `default` namespace.
    pub pairs: Vec<(String, String)>,
    /// A warning for each skipped virtual host.
    pub omitted: Vec<String>,
}

impl Mapping {
    /// Maps the virtual hosts in a definitions file to namespaces, applying the `--vhost` and `--namespace` flags.
    ///
    /// # Errors
    /// Fails if none of the selected virtual hosts can be imported.
    pub fn new(named: &[String], vhost: Option<&str>, namespace: Option<&str>) -> anyhow::Result<Mapping> {
        let (vhost, namespace) = match (vhost, namespace) {
            (None, None) if !named.is_empty() => return Ok(Mapping::for_all_vhosts(named)),
            // A file exported from a single virtual host does not include the name of that virtual host.
            (None, namespace) if named.is_empty() => ("/", namespace.unwrap_or(DEFAULT_NAMESPACE)),
            (None, namespace) => {
                let found = named.iter().find(|vhost| namespace_of(vhost) == namespace);
                let vhost = found.context("no virtual host matches the namespace; select one with --vhost")?;
                (vhost.as_str(), namespace.unwrap_or(DEFAULT_NAMESPACE))
            }
            (Some(vhost), _) if !named.is_empty() && !named.iter().any(|one| one == vhost) => {
                bail!("virtual host {vhost} is not in the definitions file (available: {})", named.join(", "))
            }
            (Some(vhost), namespace) => {
                let unfit = || format!("virtual host {vhost} must be renamed with --namespace: {NAMES}");
                (vhost, namespace.or(namespace_of(vhost)).with_context(unfit)?)
            }
        };
        Ok(Mapping { pairs: vec![(vhost.to_owned(), namespace.to_owned())], omitted: Vec::new() })
    }

    fn for_all_vhosts(named: &[String]) -> Mapping {
        let mut mapping = Mapping::default();
        for vhost in named {
            let namespace = namespace_of(vhost);
            let reason = match (namespace, mapping.pairs.iter().find(|(_, taken)| Some(taken.as_str()) == namespace)) {
                (Some(namespace), None) => {
                    mapping.pairs.push((vhost.clone(), namespace.to_owned()));
                    continue;
                }
                (_, Some((other, namespace))) => format!("it would share the namespace {namespace} with {other}"),
                (None, None) => NAMES.to_owned(),
            };
            mapping
                .omitted
                .push(format!("virtual host {vhost} skipped: {reason}; rename it with --vhost and --namespace"));
        }
        mapping.pairs.sort_by_key(|(_, namespace)| namespace != DEFAULT_NAMESPACE);
        mapping
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mapping(named: &[&str], vhost: Option<&str>, namespace: Option<&str>) -> anyhow::Result<(String, usize)> {
        let named: Vec<String> = named.iter().map(|vhost| (*vhost).to_owned()).collect();
        let Mapping { pairs, omitted } = Mapping::new(&named, vhost, namespace)?;
        let pairs: Vec<String> = pairs.iter().map(|(vhost, namespace)| format!("{vhost}>{namespace}")).collect();
        Ok((pairs.join(" "), omitted.len()))
    }

    #[test]
    fn each_virtual_host_gets_its_own_namespace_or_is_skipped() {
        let mapped = mapping(&["/", "/shop", "a/b", "mail", "shop"], None, None).unwrap();
        assert_eq!(mapped, ("/>default /shop>shop mail>mail".to_owned(), 2));
        assert_eq!(mapping(&[], None, None).unwrap().0, "/>default");
    }

    #[test]
    fn flags_select_and_rename_a_virtual_host() {
        let named = ["/", "/shop", "a/b"];
        assert_eq!(mapping(&named, Some("/shop"), None).unwrap().0, "/shop>shop");
        assert_eq!(mapping(&named, None, Some("shop")).unwrap().0, "/shop>shop");
        assert_eq!(mapping(&named, Some("a/b"), Some("ab")).unwrap().0, "a/b>ab");
        assert_eq!(mapping(&[], None, Some("shop")).unwrap().0, "/>shop");
        for (vhost, namespace) in [(Some("a/b"), None), (Some("mail"), None), (None, Some("mail"))] {
            assert!(mapping(&named, vhost, namespace).is_err(), "{vhost:?} {namespace:?}");
        }
    }
}
