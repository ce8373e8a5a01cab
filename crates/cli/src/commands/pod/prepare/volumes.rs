//! Changes the size of the data volumes.
//!
//! A StatefulSet's claim template is immutable, so the StatefulSet is replaced by a copy that adopts the running pods.
//! Claims never shrink. A smaller size, as after a rollback, applies only to new claims.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::{ApiResource, DynamicObject, ObjectMeta};
use serde_json::json;

use super::installation::Installation;
use super::quantity::Quantity;

const SIZE_POINTER: &str = "/spec/volumeClaimTemplates/0/spec/resources/requests/storage";
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The number of attempts to create the copy. The name stays in use until Kubernetes has orphaned the pods.
const ATTEMPTS: u32 = 240;

/// A planned change of the volume size.
pub struct Resize {
    stateful_set: String,
    size: String,
    /// The names of the claims to expand.
    claims: Vec<String>,
}

impl Resize {
    /// Returns the change that is needed, if any. A `size` of `None` means that the release has no persistent volumes.
    pub fn plan(installed: &Installation, size: Option<&Quantity>) -> anyhow::Result<Option<Resize>> {
        let Some(spec) = installed.stateful_set.as_ref().and_then(|set| set.spec.as_ref()) else { return Ok(None) };
        let current = spec.volume_claim_templates.iter().flatten().find_map(requested_bytes);
        ensure!(current.is_some() == size.is_some(), "`persistence.enabled` cannot change after the installation");
        let Some(size) = size.filter(|size| Some(size.bytes) != current) else { return Ok(None) };
        // A terminating pod stops waiting for the rest of the cluster when its StatefulSet is deleted.
        if let Some(pod) = installed.pods.iter().find(|pod| pod.metadata.deletion_timestamp.is_some()) {
            bail!(
                "`persistence.size` cannot change while pod {} is terminating; keep the current size, or first resolve \
                 the pod's TerminationDelayed event (`kubectl scale` undoes a blocked scale-down)",
                pod.name_any()
            );
        }
        let smaller = installed.claims.iter().filter(|claim| requested_bytes(claim) < Some(size.bytes));
        let claims = smaller.map(PersistentVolumeClaim::name_any).collect();
        Ok(Some(Resize { stateful_set: installed.name.clone(), size: size.text.clone(), claims }))
    }

    /// Checks that the API server would accept the change.
    pub async fn dry_run(&self, client: &kube::Client) -> anyhow::Result<()> {
        let (api, name, dry_run) = (stateful_sets(client), &self.stateful_set, PatchParams::default().dry_run());
        self.expand_claims(client, &dry_run).await?;
        let context = || format!("cannot replace StatefulSet {name} to change its volume size");
        let current = api.patch(name, &dry_run, &Patch::Merge(json!({}))).await.with_context(context)?;
        let copy = resized_copy(&current, &self.size)?;
        match api.create(&PostParams { dry_run: true, field_manager: None }, &copy).await {
            // Authorization and admission control run before the name is checked.
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
            outcome => outcome.map(drop).with_context(context),
        }
    }

    /// Expands the claims and replaces the StatefulSet. No pod restarts.
    pub async fn apply(&self, client: &kube::Client) -> anyhow::Result<()> {
        self.expand_claims(client, &PatchParams::default()).await?;
        let (api, name) = (stateful_sets(client), &self.stateful_set);
        let context = || format!("cannot replace StatefulSet {name}; its pods keep running, so upgrade again");
        let old = api.get(name).await.with_context(context)?;
        let copy = resized_copy(&old, &self.size)?;
        let orphan = DeleteParams::orphan().preconditions(Preconditions { uid: old.uid(), resource_version: None });
        api.delete_opt(name, &orphan).await.with_context(context)?;
        for _ in 1..ATTEMPTS {
            if recreate(&api, &old, &copy).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        recreate(&api, &old, &copy).await.with_context(context)
    }

    async fn expand_claims(&self, client: &kube::Client, parameters: &PatchParams) -> anyhow::Result<()> {
        let (api, size) = (Api::<PersistentVolumeClaim>::default_namespaced(client.clone()), &self.size);
        let patch = Patch::Merge(json!({ "spec": { "resources": { "requests": { "storage": size } } } }));
        for claim in &self.claims {
            api.patch(claim, parameters, &patch).await.with_context(|| {
                format!("cannot expand claim {claim} to {size}; check that its StorageClass sets allowVolumeExpansion")
            })?;
        }
        Ok(())
    }
}

/// Returns an untyped API, which preserves the fields of Kubernetes versions that are newer than this build.
fn stateful_sets(client: &kube::Client) -> Api<DynamicObject> {
    Api::default_namespaced_with(client.clone(), &ApiResource::erase::<StatefulSet>(&()))
}

/// Creates `copy` in place of the deleted `old`. It is safe to retry.
async fn recreate(api: &Api<DynamicObject>, old: &DynamicObject, copy: &DynamicObject) -> anyhow::Result<()> {
    let name = old.name_any();
    let current = match api.get_opt(&name).await? {
        Some(current) => current,
        None => api.create(&PostParams::default(), copy).await?,
    };
    ensure!(current.uid() != old.uid(), "the old StatefulSet is still being deleted");
    // The creator of an object becomes the manager of all its fields, which would conflict with server-side apply.
    let managers = Patch::Merge(json!({ "metadata": { "managedFields": old.metadata.managed_fields } }));
    api.patch(&name, &PatchParams::default(), &managers).await?;
    Ok(())
}

fn resized_copy(old: &DynamicObject, size: &str) -> anyhow::Result<DynamicObject> {
    let ObjectMeta { name, labels, annotations, owner_references, .. } = old.metadata.clone();
    let metadata = ObjectMeta { name, labels, annotations, owner_references, ..ObjectMeta::default() };
    let mut data = json!({ "spec": old.data["spec"] });
    *data.pointer_mut(SIZE_POINTER).context("the StatefulSet has no volume claim template")? = json!(size);
    Ok(DynamicObject { types: old.types.clone(), metadata, data })
}

fn requested_bytes(claim: &PersistentVolumeClaim) -> Option<u64> {
    let requests = claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?;
    Some(requests.get("storage")?.0.parse::<Quantity>().ok()?.bytes)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value};

    use super::*;

    fn claim(name: &str, size: &str) -> Value {
        json!({ "metadata": { "name": name }, "spec": { "resources": { "requests": { "storage": size } } } })
    }

    fn stateful_set(size: &str) -> Value {
        json!({
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "metadata": { "name": "dwell", "labels": { "team": "a" } },
            "spec": { "selector": {}, "template": {}, "futureField": 1, "volumeClaimTemplates": [claim("data", size)] },
        })
    }

    fn plan(size: &str, pods: Value) -> anyhow::Result<Option<Vec<String>>> {
        let installed = Installation {
            stateful_set: from_value(stateful_set("2Gi"))?,
            claims: from_value(json!([claim("small", "2Gi"), claim("large", "8Gi")]))?,
            pods: from_value(pods)?,
            ..Installation::default()
        };
        Ok(Resize::plan(&installed, Some(&size.parse::<Quantity>()?))?.map(|resize| resize.claims))
    }

    #[test]
    fn only_smaller_claims_are_expanded() {
        assert!(plan("2048Mi", json!([])).unwrap().is_none());
        assert_eq!(plan("4Gi", json!([])).unwrap().unwrap(), ["small"]);
        assert!(plan("1Gi", json!([])).unwrap().unwrap().is_empty());
    }

    #[test]
    fn a_terminating_pod_blocks_only_a_change_of_size() {
        let pods = json!([{ "metadata": { "name": "dwell-0", "deletionTimestamp": "2030-01-01T00:00:00Z" } }]);
        assert!(plan("2Gi", pods.clone()).is_ok());
        assert!(plan("4Gi", pods).is_err());
    }

    #[test]
    fn the_copy_keeps_unknown_fields_and_drops_server_state() {
        let mut old: DynamicObject = from_value(stateful_set("2Gi")).unwrap();
        old.metadata.resource_version = Some("7".into());
        old.data["status"] = json!({ "replicas": 3 });
        assert_eq!(json!(resized_copy(&old, "4Gi").unwrap()), stateful_set("4Gi"));
    }
}
