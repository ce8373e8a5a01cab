//! Parses and expands PersistentVolumeClaims.

use std::str::FromStr;

use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Api, Patch, PatchParams};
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
