//! Whose call it is: found out where clients come in.

use std::sync::{Arc, Once};
use std::task::{Context, Poll};
use std::time::SystemTime;

use dwell_consensus::catalog_lease::{LeaseGuard, LeaseHolder};
use dwell_proto::metadata;
use dwell_proto::v1::{namespaces_server, users_server};
use dwell_transport::Remote;
use futures::future::{BoxFuture, OptionFuture};
use http::header::AUTHORIZATION;
use http::{HeaderValue, Request, Response};
use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service};

use super::directory::Changed;
use super::token::KeyInUse;
use super::{Access, Guard, Identified};
use crate::asker::name_address;
use crate::called::{is_diagnostic, is_for_everybody, service_of};
use crate::revocation::{self, Permit};
use crate::status::{RequestError, unavailable};

/// Lets in who proves to be a user, and says who it is.
#[derive(Clone)]
pub struct Authenticate<S> {
    inner: S,
    access: Access,
    lease: LeaseHolder,
}

/// Puts [`Authenticate`] around the services of the client port.
#[derive(Clone)]
pub struct AuthenticateLayer(Access, LeaseHolder);

impl Authenticate<()> {
    /// Around the services of the client port.
    pub fn layer(access: &Access, lease: &LeaseHolder) -> AuthenticateLayer {
        AuthenticateLayer(access.clone(), lease.clone())
    }
}

impl<S> Layer<S> for AuthenticateLayer {
    type Service = Authenticate<S>;

    fn layer(&self, inner: S) -> Authenticate<S> {
        Authenticate { inner, access: self.0.clone(), lease: self.1.clone() }
    }
}

impl<S> Service<Request<Body>> for Authenticate<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        // Nodes say so to each other; a client does not.
        request.headers_mut().remove(metadata::CALLER);
        request.headers_mut().remove(metadata::CALLER_ADDRESS);
        let guard = match &self.access.guard {
            Some(guard) if !is_for_everybody(&request) => guard.clone(),
            _ => return Box::pin(self.inner.call(request)),
        };
        // The clone that was polled ready is the one to call.
        let ready = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, ready);
        let lease = self.lease.clone();
        Box::pin(async move {
            let login = match Login::verify(guard, &lease, &mut request).await {
                Ok(login) => login,
                Err(status) => return Ok(status.into_http()),
            };
            // These change what is looked at, since permissions go with their namespace: who changes himself is to get his answer.
            if [users_server::SERVICE_NAME, namespaces_server::SERVICE_NAME].contains(&service_of(&request)) {
                return inner.call(revocation::check_request(Arc::new(login), request)).await;
            }
            revocation::run(Some(login), request, move |request| inner.call(request)).await
        })
    }
}

/// Says whose call it is, to whoever answers it. No password goes further than this.
fn name_caller(request: &mut Request<Body>, user: &str) -> Result<(), Status> {
    request.headers_mut().remove(AUTHORIZATION);
    let user =
        HeaderValue::from_str(user).map_err(|_| Status::unauthenticated("the user's name cannot be passed on"))?;
    request.headers_mut().insert(metadata::CALLER, user);
    name_address(request);
    Ok(())
}

fn status_of(changed: Changed) -> Status {
    match changed {
        Changed::Login => Status::unauthenticated("the user was removed, or has another password now"),
        // A client that renews its token goes on; another one is told when it calls again.
        Changed::Expired => {
            unavailable("the token, or the certificate, is not good any more: call again with another one")
        }
        // Whoever repeats the call is told what it lacks now.
        Changed::Permission => unavailable("the user may do other things than before: call again"),
    }
}

/// What comes first: a change of the user, the end of the proof, or that of its key.
async fn end_of(changed: impl Future<Output = Changed>, until: Option<SystemTime>, key: Option<KeyInUse>) -> Changed {
    let left = until.map(|until| until.duration_since(SystemTime::now()).unwrap_or_default());
    tokio::select! {
        changed = changed => changed,
        Some(()) = OptionFuture::from(left.map(tokio::time::sleep)) => Changed::Expired,
        Some(()) = OptionFuture::from(key.map(KeyInUse::taken_out)) => Changed::Expired,
    }
}

/// The authentication of one call. It is revoked when the user changes, the credential expires, or the catalog lease lapses.
struct Login {
    guard: Arc<Guard>,
    identified: Identified,
    /// `None` for diagnostic calls.
    lease: Option<LeaseGuard>,
    counted: Once,
}

impl Login {
    /// Authenticates a call, and names its user in the metadata.
    async fn verify(guard: Arc<Guard>, lease: &LeaseHolder, request: &mut Request<Body>) -> Result<Login, Status> {
        let lease =
            if is_diagnostic(request) { None } else { Some(lease.acquire().await.map_err(RequestError::from)?) };
        let remote = request.extensions().get::<Remote>().cloned().unwrap_or_default();
        let identified = guard.authenticate(request.headers(), &remote).await?;
        name_caller(request, &identified.user.record.name)?;
        Ok(Login { guard, identified, lease, counted: Once::new() })
    }

    fn end(&self, changed: Changed) -> Status {
        self.counted.call_once(|| self.guard.metrics.ended.inc());
        status_of(changed)
    }
}

impl Permit for Login {
    fn check(&self) -> Result<(), Status> {
        self.lease.as_ref().map(LeaseGuard::check).transpose().map_err(RequestError::from)?;
        let Identified { user, until, key } = &self.identified;
        let has_expired =
            until.is_some_and(|until| until <= SystemTime::now()) || key.as_ref().is_some_and(KeyInUse::is_removed);
        let changed = self.guard.directory.change_of(user).or(has_expired.then_some(Changed::Expired));
        changed.map_or(Ok(()), |changed| Err(self.end(changed)))
    }

    async fn revoked(&self) -> Status {
        let Identified { user, until, key } = &self.identified;
        tokio::select! {
            biased;
            changed = end_of(self.guard.directory.changed(user), *until, key.clone()) => self.end(changed),
            Some(lapsed) = OptionFuture::from(self.lease.as_ref().map(LeaseGuard::lapsed)) => RequestError::from(lapsed).into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_call_ends_when_its_token_expires() {
        let past = SystemTime::now().checked_sub(std::time::Duration::from_secs(1));
        assert_eq!(end_of(std::future::pending(), past, None).await, Changed::Expired);
        assert_eq!(end_of(std::future::ready(Changed::Login), None, None).await, Changed::Login);
    }
}
