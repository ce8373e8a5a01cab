//! The Kubernetes objects of an existing installation, and the changes that they rule out.

use anyhow::ensure;
use dwell_server::Config;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, PodSpec};
use kube::ResourceExt as _;
use kube::api::{Api, ListParams};

/// The pod annotation in which the chart stores the configuration file.
const CONFIG_ANNOTATION: &str = "dwell.toml";

/// The settings that all running pods must agree on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Security {
    tls: bool,
    authentication: bool,
}

impl Security {
    /// Extracts the settings from a configuration.
    pub fn of(config: &Config) -> Security {
        Security { tls: config.peer_tls_ca_file.is_some(), authentication: config.authentication }
    }

    /// Extracts the settings of a pod. Its `file` may be for another version, so it cannot be loaded as a [`Config`].
    fn of_pod(pod: &Pod, file: &str) -> Security {
        let setting = |key: &str| {
            let name = format!("DWELL_{}", key.to_uppercase());
            let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
            let variable = containers.flat_map(|it| it.env.iter().flatten()).find(|it| it.name == name);
            let line = file.lines().filter_map(|line| line.split_once('=')).find(|(name, _)| name.trim() == key);
            variable.and_then(|it| it.value.clone()).or(line.map(|(_, value)| value.trim().to_owned()))
        };
        let authentication = setting("authentication").is_some_and(|value| value == "true");
        Security { tls: setting("peer_tls_ca_file").is_some(), authentication }
    }
}

/// A StatefulSet and its related objects. All of them are absent before the first install.
#[derive(Default)]
pub struct Installation {
    /// The name of the StatefulSet.
    pub name: String,
    pub stateful_set: Option<StatefulSet>,
    pub pods: Vec<Pod>,
    /// The claims for data volumes, including those that remain after a scale-down or an uninstall.
    pub claims: Vec<PersistentVolumeClaim>,
}

impl Installation {
    /// Reads the objects. Pods and claims are matched by name, because they can outlive the StatefulSet's selector.
    pub async fn read(client: &kube::Client, name: &str) -> kube::Result<Installation> {
        let all = ListParams::default();
        let stateful_set = Api::<StatefulSet>::default_namespaced(client.clone()).get_opt(name).await?;
        let mut pods = Api::<Pod>::default_namespaced(client.clone()).list(&all).await?.items;
        pods.retain(|pod| is_numbered(&pod.name_any(), name));
        let mut claims = Api::<PersistentVolumeClaim>::default_namespaced(client.clone()).list(&all).await?.items;
        claims.retain(|claim| is_numbered(&claim.name_any(), &format!("data-{name}")));
        Ok(Installation { name: name.to_owned(), stateful_set, pods, claims })
    }

    /// Checks that TLS and authentication are not switched while pods run. If the pods already disagree, either side's
    /// settings are accepted, so that the change can be rolled back.
    pub fn check_security(&self, wanted: Security) -> anyhow::Result<()> {
        let of_running = |pod: &Pod| {
            let file = pod.annotations().get(CONFIG_ANNOTATION)?;
            (pod.status.as_ref()?.phase.as_deref() == Some("Running")).then(|| Security::of_pod(pod, file))
        };
        let running: Vec<Security> = self.pods.iter().filter_map(of_running).collect();
        let value = if running.iter().any(|pod| pod.tls != wanted.tls) { "tls" } else { "authentication" };
        ensure!(
            running.is_empty() || running.contains(&wanted),
            "`{value}.enabled` cannot change while pods are running, because old and new pods could not work \
             together; stop them first with `kubectl scale statefulset {} --replicas=0`",
            self.name
        );
        Ok(())
    }

    /// Checks that a new cluster can bootstrap, and that an existing one keeps its number of bootstrap nodes.
    pub fn check_bootstrap(&self, replicas: u32, bootstrap_nodes: u32) -> anyhow::Result<()> {
        let template = self.stateful_set.as_ref().and_then(|set| set.spec.as_ref()?.template.spec.as_ref());
        let pods = self.pods.iter().filter_map(|pod| pod.spec.as_ref());
        match template.into_iter().chain(pods).find_map(bootstrap_nodes_of) {
            Some(current) => ensure!(
                current == bootstrap_nodes,
                "`bootstrapNodes` must remain {current} (got {bootstrap_nodes}); use `replicaCount` to scale"
            ),
            None => ensure!(
                replicas >= bootstrap_nodes || !self.claims.is_empty(),
                "`replicaCount` must be at least `bootstrapNodes` ({bootstrap_nodes}) in a new cluster (got {replicas})"
            ),
        }
        Ok(())
    }
}

fn is_numbered(name: &str, prefix: &str) -> bool {
    name.rsplit_once('-').is_some_and(|(start, ordinal)| start == prefix && ordinal.parse::<u32>().is_ok())
}

fn bootstrap_nodes_of(pod: &PodSpec) -> Option<u32> {
    let mut arguments = pod.containers.iter().flat_map(|container| container.args.iter().flatten());
    arguments.find_map(|it| it.strip_prefix("--bootstrap-nodes=")?.parse().ok())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const SECURE: Security = Security { tls: true, authentication: true };
    const INSECURE: Security = Security { tls: false, authentication: false };

    fn running(argument: &str) -> Installation {
        let spec = json!({ "containers": [{ "name": "dwell", "args": [argument] }] });
        let pod = json!({ "metadata": {}, "spec": spec, "status": { "phase": "Running" } });
        Installation { pods: vec![serde_json::from_value(pod).unwrap()], ..Installation::default() }
    }

    #[test]
    fn security_settings_change_only_while_no_pod_runs() {
        let mut installed = running("");
        installed.pods[0].annotations_mut().insert(CONFIG_ANNOTATION.into(), "allow_insecure = true".into());
        installed.check_security(INSECURE).unwrap();
        assert!(installed.check_security(SECURE).unwrap_err().to_string().contains("tls.enabled"));
        let file = "peer_tls_ca_file = \"ca.crt\"\nauthentication = true\n";
        installed.pods[0].annotations_mut().insert(CONFIG_ANNOTATION.into(), file.into());
        installed.check_security(SECURE).unwrap();
        assert!(installed.check_security(INSECURE).is_err());
        assert!(installed.check_security(Security { authentication: false, ..SECURE }).is_err());
        installed.pods.clear();
        installed.check_security(INSECURE).unwrap();
    }

    #[test]
    fn bootstrap_nodes_must_all_run_at_first_and_never_change() {
        Installation::default().check_bootstrap(3, 3).unwrap();
        assert!(Installation::default().check_bootstrap(2, 3).is_err());
        let installed = running("--bootstrap-nodes=5");
        installed.check_bootstrap(3, 5).unwrap();
        assert!(installed.check_bootstrap(3, 3).is_err());
    }

    #[test]
    fn objects_of_other_releases_are_ignored() {
        assert!(is_numbered("dwell-10", "dwell"));
        assert!(!is_numbered("dwell-2-0", "dwell") && !is_numbered("dwell-test", "dwell"));
    }
}
