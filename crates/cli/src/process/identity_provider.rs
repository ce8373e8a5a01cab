//! Supplies a node with its OpenID Connect client, which is an optional feature.

use std::sync::Arc;

use dwell_server::{Config, IdentityProvider};

/// Returns the client for `oidc_issuer`, if that is set. Does not contact the provider.
#[cfg(feature = "oidc")]
pub fn open(config: &Config) -> anyhow::Result<Option<Arc<dyn IdentityProvider>>> {
    Ok(dwell_oidc::Provider::new(config)?.map(|provider| Arc::new(provider) as _))
}

/// Fails if `oidc_issuer` is set.
#[cfg(not(feature = "oidc"))]
pub fn open(config: &Config) -> anyhow::Result<Option<Arc<dyn IdentityProvider>>> {
    anyhow::ensure!(
        config.oidc_issuer.is_none(),
        "`oidc_issuer` needs the `oidc` feature, which this build lacks; build with `make full`"
    );
    Ok(None)
}
