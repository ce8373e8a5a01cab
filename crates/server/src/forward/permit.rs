//! The permit of a call that was routed or authorized by this node's copy of the catalog.

use dwell_consensus::catalog_lease::LeaseGuard;
use dwell_consensus::types::GroupId;
use tonic::Status;

use crate::overview::Overview;
use crate::revocation::Permit;
use crate::status::{RequestError, unavailable};

/// Revoked when the catalog lease lapses or the namespace is deleted, even if its replica has not stopped yet.
pub(super) struct CatalogPermit {
    pub lease: LeaseGuard,
    pub overview: Overview,
    /// The namespace's group; `None` for `default`.
    pub group_id: Option<GroupId>,
}

impl Permit for CatalogPermit {
    fn check(&self) -> Result<(), Status> {
        self.lease.check().map_err(RequestError::from)?;
        if self.group_id.is_some_and(|group_id| self.overview.catalog().is_deleted(group_id)) {
            // Not NOT_FOUND: a new namespace may have the name by now, and a retry finds out.
            return Err(unavailable("the namespace was deleted during the call"));
        }
        Ok(())
    }

    async fn revoked(&self) -> Status {
        let mut catalogs = self.overview.catalogs();
        loop {
            if let Err(status) = self.check() {
                return status;
            }
            tokio::select! {
                biased;
                _ = self.lease.lapsed() => {}
                Ok(()) = catalogs.changed() => {}
            }
        }
    }
}
