//! Authenticates calls, and detects when a login is no longer valid.

pub mod cache;
pub mod hashing_limiter;
pub mod throttle;

use std::sync::{Arc, Once};
use std::time::{Duration, SystemTime};

use dwell_proto::metadata;
use dwell_proto::v1::ErrorReason;
use dwell_transport::Remote;
use futures::future::OptionFuture;
use http::header::AUTHORIZATION;
use http::{HeaderValue, Request};
use tonic::Status;

use super::directory::Revocation;
use super::token::KeyInUse;
use super::{Access, Guard, Identified, session_ended};
use crate::admission::principal::set_address_header;
use crate::status::unavailable;

/// Replaces a call's credentials with the user name and client address, so that passwords are never forwarded.
fn set_caller_header(request: &mut Request<()>, user: &str) -> Result<(), Status> {
    request.headers_mut().remove(AUTHORIZATION);
    let user = HeaderValue::from_str(user)
        .map_err(|_| ErrorReason::Unauthenticated.status("the user name is not a valid header value"))?;
    request.headers_mut().insert(metadata::CALLER, user);
    set_address_header(request);
    Ok(())
}

fn status_of(changed: Revocation) -> Status {
    match changed {
        Revocation::Login => {
            ErrorReason::Unauthenticated.status("credentials revoked: user removed or password changed")
        }
        Revocation::Session => session_ended(),
        // Return UNAVAILABLE to make the client retry. The retry is rejected unless the client has renewed its token.
        Revocation::Expired => unavailable("the token or certificate is no longer valid; retry with a new one"),
        // Let the client retry. If the user has lost a required permission, the retry fails with a permission error.
        Revocation::Permission => unavailable("the user's permissions have changed; retry the call"),
    }
}

/// Waits until the user account is modified, the credential expires, or the token's signing key is removed.
async fn end_of(
    changed: impl Future<Output = Revocation>,
    until: Option<SystemTime>,
    key: Option<KeyInUse>,
) -> Revocation {
    let left = until.map(|until| until.duration_since(SystemTime::now()).unwrap_or_default());
    tokio::select! {
        changed = changed => changed,
        Some(()) = OptionFuture::from(left.map(tokio::time::sleep)) => Revocation::Expired,
        Some(()) = OptionFuture::from(key.map(KeyInUse::removed)) => Revocation::Expired,
    }
}

/// The authentication state of one RPC. The login is revoked if the user is modified or the credential expires.
pub struct Login {
    guard: Arc<Guard>,
    identified: Identified,
    session_id: Option<String>,
    counted: Once,
}

impl Login {
    /// Authenticates a call, and replaces its credentials with the user's name. Returns `None` if authentication is off.
    pub async fn verify(access: &Access, request: &mut Request<()>) -> Result<Option<Login>, Status> {
        let Some(guard) = access.guard.clone() else { return Ok(None) };
        let remote = request.extensions().get::<Remote>().cloned().unwrap_or_default();
        let identified = guard.authenticate(request.headers(), &remote).await?;
        set_caller_header(request, &identified.user.record.name)?;
        if remote.session_id.is_some() {
            request.headers_mut().insert(metadata::CALLER_IN_SESSION, HeaderValue::from_static("true"));
        }
        Ok(Some(Login { guard, identified, session_id: remote.session_id, counted: Once::new() }))
    }

    /// Attributes one of the node's own calls to `user`. Nothing ends the call if that user later loses a permission.
    pub fn assume(access: &Access, request: &mut Request<()>, user: &str) -> Result<(), Status> {
        if access.is_on() { set_caller_header(request, user) } else { Ok(()) }
    }

    fn end(&self, changed: Revocation) -> Status {
        self.counted.call_once(|| self.guard.metrics.ended.inc());
        status_of(changed)
    }

    /// Returns an error if the login has been revoked.
    pub fn check(&self) -> Result<(), Status> {
        let Identified { user, until, key } = &self.identified;
        if self.session_id.as_ref().is_some_and(|id| self.session_time_left(id).is_none()) {
            return Err(self.end(Revocation::Session));
        }
        let has_expired =
            until.is_some_and(|until| until <= SystemTime::now()) || key.as_ref().is_some_and(KeyInUse::is_removed);
        let changed = self.guard.directory.change_of(user).or(has_expired.then_some(Revocation::Expired));
        changed.map_or(Ok(()), |changed| Err(self.end(changed)))
    }

    /// Waits until the login is revoked.
    pub async fn revoked(&self) -> Status {
        let Identified { user, until, key } = &self.identified;
        let session_end = OptionFuture::from(self.session_id.as_ref().map(|id| Box::pin(self.session_end(id))));
        let changed = tokio::select! {
            changed = end_of(self.guard.directory.changed(user), *until, key.clone()) => changed,
            Some(()) = session_end => Revocation::Session,
        };
        self.end(changed)
    }

    /// Returns how long a console session stays open without more activity, or `None` if it is not open.
    fn session_time_left(&self, id: &str) -> Option<Duration> {
        let now_ms = self.guard.group.clock.now_ms();
        let session = self.guard.directory.sessions.borrow().find(id, now_ms)?;
        Some(Duration::from_millis(session.expires_at_ms() - now_ms))
    }

    async fn session_end(&self, id: &str) {
        let mut changes = self.guard.directory.sessions.subscribe();
        while let Some(left) = self.session_time_left(id) {
            let _ = tokio::time::timeout(left, changes.changed()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_call_ends_when_its_token_expires() {
        let past = SystemTime::now().checked_sub(std::time::Duration::from_secs(1));
        assert_eq!(end_of(std::future::pending(), past, None).await, Revocation::Expired);
        assert_eq!(end_of(std::future::ready(Revocation::Login), None, None).await, Revocation::Login);
    }
}
