//! Changes the claim template of the data volumes.
//!
//! A StatefulSet's claim template is immutable, so the StatefulSet is replaced by a copy that adopts the running pods.
//! Existing claims are expanded. Any other change, such as a smaller size after a rollback, applies only to new claims.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::{ApiResource, DynamicObject, ObjectMeta};
use serde_json::json;

use super::claims::{self, requested_bytes};
use super::installation::Installation;

const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The number of attempts to create the copy. The name stays in use until Kubernetes has orphaned the pods.
const ATTEMPTS: u32 = 240;

/// A planned change of the claim template.
pub struct TemplateChange {
    stateful_set: String,
    template: PersistentVolumeClaim,
    /// The names of the claims to expand.
    claims: Vec<String>,
}

impl TemplateChange {
    /// Returns the change that is needed, if any. `wanted` is `None` if the release has no persistent volumes.
    pub fn plan(
        installed: &Installation,
        wanted: Option<&PersistentVolumeClaim>,
    ) -> anyhow::Result<Option<TemplateChange>> {
        let Some(spec) = installed.stateful_set.as_ref().and_then(|set| set.spec.as_ref()) else { return Ok(None) };
        let current = spec.volume_claim_templates.iter().flatten().next();
        ensure!(current.is_some() == wanted.is_some(), "`persistence.enabled` cannot change after the installation");
        let Some(wanted) = wanted.filter(|wanted| Some(settings(wanted)) != current.map(settings)) else {
            return Ok(None);
        };
        // A terminating pod stops waiting for the rest of the cluster when its StatefulSet is deleted.
        if let Some(pod) = installed.pods.iter().find(|pod| pod.metadata.deletion_timestamp.is_some()) {
            bail!(
                "`persistence` cannot change while pod {} is terminating; keep the current values, or first resolve \
                 the pod's TerminationDelayed event (`kubectl scale` undoes a blocked scale-down)",
                pod.name_any()
            );
        }
        let smaller = installed.claims.iter().filter(|claim| requested_bytes(claim) < requested_bytes(wanted));
        let claims = smaller.map(PersistentVolumeClaim::name_any).collect();
        Ok(Some(TemplateChange { stateful_set: installed.name.clone(), template: wanted.clone(), claims }))
    }

    /// Checks that the API server would accept the change.
    pub async fn dry_run(&self, client: &kube::Client) -> anyhow::Result<()> {
        let api = stateful_sets(client);
        let name = &self.stateful_set;
        let dry_run = PatchParams::default().dry_run();
        self.expand_claims(client, true).await?;
        let context = || format!("cannot replace StatefulSet {name} to change its claim template");
        let current = api.patch(name, &dry_run, &Patch::Merge(json!({}))).await.with_context(context)?;
        let copy = copy_with(&current, &self.template);
        match api.create(&PostParams { dry_run: true, field_manager: None }, &copy).await {
            // Authorization and admission control run before the name is checked.
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
            outcome => outcome.map(drop).with_context(context),
        }
    }

    /// Expands the claims and replaces the StatefulSet. No pod restarts.
    pub async fn apply(&self, client: &kube::Client) -> anyhow::Result<()> {
        self.expand_claims(client, false).await?;
        let api = stateful_sets(client);
        let name = &self.stateful_set;
        let context = || format!("cannot replace StatefulSet {name}; its pods keep running, so upgrade again");
        let old = api.get(name).await.with_context(context)?;
        let copy = copy_with(&old, &self.template);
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

    async fn expand_claims(&self, client: &kube::Client, dry_run: bool) -> anyhow::Result<()> {
        for claim in &self.claims {
            claims::expand(client, claim, &self.template, dry_run).await?;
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

fn copy_with(old: &DynamicObject, template: &PersistentVolumeClaim) -> DynamicObject {
    let ObjectMeta { name, labels, annotations, owner_references, .. } = old.metadata.clone();
    let metadata = ObjectMeta { name, labels, annotations, owner_references, ..ObjectMeta::default() };
    let mut data = json!({ "spec": old.data["spec"] });
    data["spec"]["volumeClaimTemplates"] = json!([template]);
    DynamicObject { types: old.types.clone(), metadata, data }
}

/// Returns the configurable fields of a claim template. The API server adds defaults to the others.
fn settings(template: &PersistentVolumeClaim) -> impl PartialEq {
    let storage_class = template.spec.as_ref().and_then(|spec| spec.storage_class_name.as_ref());
    (requested_bytes(template), storage_class, template.annotations())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value};

    use super::*;

    fn claim(name: &str, size: &str) -> Value {
        let spec = json!({ "resources": { "requests": { "storage": size } } });
        json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": name }, "spec": spec })
    }

    fn stateful_set(size: &str) -> Value {
        json!({
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "metadata": { "name": "dwell", "labels": { "team": "a" } },
            "spec": { "selector": {}, "template": {}, "futureField": 1, "volumeClaimTemplates": [claim("data", size)] },
        })
    }

    fn plan(template: Value, pods: Value) -> anyhow::Result<Option<Vec<String>>> {
        let installed = Installation {
            stateful_set: from_value(stateful_set("2Gi"))?,
            claims: from_value(json!([claim("small", "2Gi"), claim("large", "8Gi")]))?,
            pods: from_value(pods)?,
            ..Installation::default()
        };
        Ok(TemplateChange::plan(&installed, Some(&from_value::<PersistentVolumeClaim>(template)?))?
            .map(|change| change.claims))
    }

    #[test]
    fn only_smaller_claims_are_expanded() {
        assert!(plan(claim("data", "2048Mi"), json!([])).unwrap().is_none());
        assert_eq!(plan(claim("data", "4Gi"), json!([])).unwrap().unwrap(), ["small"]);
        assert!(plan(claim("data", "1Gi"), json!([])).unwrap().unwrap().is_empty());
    }

    #[test]
    fn annotations_and_the_storage_class_can_change() {
        for (part, field, value) in
            [("metadata", "annotations", json!({ "a": "b" })), ("spec", "storageClassName", json!("fast"))]
        {
            let mut template = claim("data", "2Gi");
            template[part][field] = value;
            assert!(plan(template, json!([])).unwrap().unwrap().is_empty());
        }
    }

    #[test]
    fn a_terminating_pod_blocks_only_a_change_of_size() {
        let pods = json!([{ "metadata": { "name": "dwell-0", "deletionTimestamp": "2030-01-01T00:00:00Z" } }]);
        assert!(plan(claim("data", "2Gi"), pods.clone()).is_ok());
        assert!(plan(claim("data", "4Gi"), pods).is_err());
    }

    #[test]
    fn the_copy_keeps_unknown_fields_and_drops_server_state() {
        let mut old: DynamicObject = from_value(stateful_set("2Gi")).unwrap();
        old.metadata.resource_version = Some("7".into());
        old.data["status"] = json!({ "replicas": 3 });
        assert_eq!(json!(copy_with(&old, &from_value(claim("data", "4Gi")).unwrap())), stateful_set("4Gi"));
    }
}
