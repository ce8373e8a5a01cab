//! Creates and expands PersistentVolumeClaims.
//!
//! Helm cannot own a claim, because a rollback would try to shrink it, which Kubernetes refuses.

use std::str::FromStr;

use anyhow::{Context as _, bail, ensure};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::json;

use super::quantity::Quantity;

/// A PersistentVolumeClaim that requests a valid size. It is parsed from JSON.
#[derive(Debug, Clone)]
pub struct Claim(pub(super) Box<PersistentVolumeClaim>);

impl FromStr for Claim {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Claim> {
        let claim = serde_json::from_str(text)?;
        ensure!(requested_bytes(&claim).is_some(), "the claim must request a size, such as 20Gi");
        Ok(Claim(Box::new(claim)))
    }
}

/// Returns the size that a claim requests, or `None` if it is missing or invalid.
pub fn requested_bytes(claim: &PersistentVolumeClaim) -> Option<u64> {
    Some(requested_size(claim)?.parse::<Quantity>().ok()?.bytes)
}

fn requested_size(claim: &PersistentVolumeClaim) -> Option<&str> {
    Some(&claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")?.0)
}

/// Creates the claim `wanted` if it is missing, and expands it if it is smaller.
pub async fn reconcile(client: &kube::Client, wanted: &PersistentVolumeClaim, dry_run: bool) -> anyhow::Result<()> {
    let (api, name) = (Api::<PersistentVolumeClaim>::default_namespaced(client.clone()), wanted.name_any());
    match api.get_opt(&name).await.with_context(|| format!("cannot read claim {name}"))? {
        Some(current) if is_misconfigured(&current, wanted) => {
            bail!("claim {name} is not bound, and its StorageClass or access mode cannot change; delete the claim")
        }
        Some(current) if requested_bytes(&current) >= requested_bytes(wanted) => Ok(()),
        Some(_) => expand(client, &name, wanted, dry_run).await,
        None => {
            let created = api.create(&PostParams { dry_run, field_manager: None }, wanted).await;
            created.map(drop).with_context(|| format!("cannot create claim {name}"))
        }
    }
}

/// Returns whether `current` is waiting for another kind of volume than `wanted`, as after a mistyped value.
fn is_misconfigured(current: &PersistentVolumeClaim, wanted: &PersistentVolumeClaim) -> bool {
    let (Some(current), Some(wanted)) = (&current.spec, &wanted.spec) else { return false };
    let class_differs = wanted.storage_class_name.is_some() && wanted.storage_class_name != current.storage_class_name;
    current.volume_name.is_none() && (class_differs || wanted.access_modes != current.access_modes)
}

/// Expands the claim `name` to the size that `wanted` requests.
pub async fn expand(
    client: &kube::Client,
    name: &str,
    wanted: &PersistentVolumeClaim,
    dry_run: bool,
) -> anyhow::Result<()> {
    let api = Api::<PersistentVolumeClaim>::default_namespaced(client.clone());
    let size = requested_size(wanted).context("the claim requests no size")?;
    let patch = Patch::Merge(json!({ "spec": { "resources": { "requests": { "storage": size } } } }));
    api.patch(name, &PatchParams { dry_run, ..PatchParams::default() }, &patch).await.map(drop).with_context(|| {
        format!(
            "cannot expand claim {name} to {size}; check that its StorageClass sets allowVolumeExpansion, or delete \
             the claim if it is still Pending"
        )
    })
}
