//! The one place where every request is judged, and where acts of administration are written down.

use std::any::Any;
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use dwell_proto::request::checked;
use dwell_proto::{DEFAULT_NAMESPACE, metadata};
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response};
use parking_lot::Mutex;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::{Code, Extensions, Status};
use tower::Service;

use super::Access;
use super::audit::Deed;
use super::needs::{Need, needs_of, shown};
use super::rights::Rights;
use crate::called::{is_of_a_scaler, is_stream};
use crate::requests_end::RequestsEnd;
use crate::status::RequestError;
use crate::validate;

/// A service that answers only what the caller may ask.
#[derive(Clone)]
pub struct Gated<S> {
    inner: S,
    access: Access,
}

impl<S> Gated<S> {
    /// Puts the gate before a service.
    pub fn new(inner: S, access: &Access) -> Gated<S> {
        Gated { inner, access: access.clone() }
    }
}

impl<S: NamedService> NamedService for Gated<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for Gated<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let (is_stream, is_of_a_scaler) = (is_stream(request.uri().path()), is_of_a_scaler(request.uri().path()));
        if is_stream {
            request = RequestsEnd::watch(request);
        }
        let caller = match Caller::named_in(request.headers_mut(), &self.access) {
            Ok(caller) => caller,
            Err(status) => return Box::pin(std::future::ready(Ok(status.into_http()))),
        };
        // One request that is refused is not to end the others' stream: its service judges and answers each. The scaler judges
        // in the namespace that it finds in the request.
        if is_stream || is_of_a_scaler {
            request.extensions_mut().insert(caller);
            return Box::pin(self.inner.call(request));
        }
        if caller.access.guard.is_none() {
            return Box::pin(checked(Box::new(move |request| caller.may(request)), self.inner.call(request)));
        }
        let method = request.uri().path().to_owned();
        let act = Act::default();
        let (judge, noted) = (caller.clone(), act.clone());
        let judge = move |request: &dyn Any| judge.judge(request, Some(&noted));
        let call = checked(Box::new(judge), self.inner.call(request));
        Box::pin(async move {
            let response = call.await;
            if let (Some(on), Ok(response)) = (act.lock().take(), &response) {
                write_down(&caller, &method, &on, response);
            }
            response
        })
    }
}

/// Whose a call is.
#[derive(Clone)]
pub struct Caller {
    user: Arc<str>,
    /// Where the call came in from, for people.
    address: Arc<str>,
    access: Access,
}

impl Caller {
    /// Of a stream or a scaler's call, by what the gate has noted. Its service asks [`Caller::may`] for each request.
    pub fn of(extensions: &Extensions) -> Result<Caller, Status> {
        extensions.get::<Caller>().cloned().ok_or_else(|| Status::unauthenticated("the call came past the gate"))
    }

    /// The same one, by its permission in this namespace.
    pub fn within(self, namespace: &str) -> Caller {
        Caller { access: self.access.within(namespace), ..self }
    }

    /// Takes from the metadata what the node that was called has put there.
    fn named_in(headers: &mut HeaderMap, access: &Access) -> Result<Caller, Status> {
        let user = headers.remove(metadata::CALLER);
        let address = headers.remove(metadata::CALLER_ADDRESS);
        if access.guard.is_none() {
            return Ok(Caller { user: Arc::default(), address: Arc::default(), access: access.clone() });
        }
        let user = user.as_ref().and_then(|user| user.to_str().ok());
        let user = user.ok_or_else(|| Status::unauthenticated("the call came without its user"))?;
        let address = address.as_ref().and_then(|address| address.to_str().ok()).unwrap_or_default();
        Ok(Caller { user: user.into(), address: address.into(), access: access.clone() })
    }

    /// Whether the user may make this request: as things are now, and not as they were when the call began.
    /// Errors: INVALID_ARGUMENT if it names another namespace; UNAUTHENTICATED if there is no such user any more;
    /// PERMISSION_DENIED says what is lacking.
    pub fn may(&self, request: &dyn Any) -> Result<(), Status> {
        self.judge(request, None)
    }

    fn judge(&self, request: &dyn Any, act: Option<&Act>) -> Result<(), Status> {
        let namespace = &*self.access.namespace;
        validate::namespace_field(request, namespace).map_err(RequestError::from)?;
        let Some(guard) = &self.access.guard else { return Ok(()) };
        let needs = needs_of(request).ok_or_else(|| Status::permission_denied("nobody may make this request"))?;
        if let Some(act) = act {
            // The first request of a call says what it is about.
            let mut act = act.lock();
            *act = act.take().or_else(|| administered(&needs));
        }
        let name = &*self.user;
        let user = guard.directory.find(name);
        let user = user.ok_or_else(|| Status::unauthenticated(format!("there is no user `{name}`")))?;
        let rights = Rights::of(&user.record, namespace, &guard.patterns);
        let Some(lacking) = needs.iter().find(|need| !rights.cover(need)) else { return Ok(()) };
        guard.metrics.denied.inc();
        let place = match lacking {
            Need::Administrator(_) => String::new(),
            _ if namespace == DEFAULT_NAMESPACE => String::new(),
            _ => format!(" in namespace `{namespace}`"),
        };
        Err(Status::permission_denied(format!("user `{name}` lacks {lacking}{place}")))
    }
}

/// What an act of administration is about.
type Act = Arc<Mutex<Option<Vec<String>>>>;

/// The names that are administered or configured; `None` if it is no such act.
fn administered(needs: &[Need<'_>]) -> Option<Vec<String>> {
    let name = |need: &Need<'_>| match need {
        Need::Administrator(name) | Need::Configure(name) => Some(shown(name).to_owned()),
        Need::User | Need::Admitted | Need::Write(_) | Need::Read(_) | Need::Recall(_) => None,
    };
    let names: Vec<String> = needs.iter().filter_map(name).collect();
    (!names.is_empty()).then_some(names)
}

fn write_down(caller: &Caller, method: &str, on: &[String], response: &Response<Body>) {
    // A call that fails is answered with headers alone.
    let outcome = Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code());
    if let Some(guard) = &caller.access.guard {
        // One who is gone has removed himself.
        let is_administrator = guard.directory.find(&caller.user).is_none_or(|user| user.record.administrator);
        let (user, from, namespace) = (&caller.user, &*caller.address, &*caller.access.namespace);
        guard.audit.write_down(&Deed { user, is_administrator, from, namespace, method, on, outcome });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_administered_or_configured_is_written_down_with_its_name() {
        let needs = [Need::Configure("q"), Need::Write("x"), Need::Administrator("ada")];
        assert_eq!(administered(&needs), Some(vec!["q".to_owned(), "ada".to_owned()]));
        assert_eq!(administered(&[Need::Administrator("")]), Some(vec![String::new()]));
        assert_eq!(administered(&[Need::Write("x"), Need::Read("y"), Need::User]), None);
        let long = "é".repeat(1_000_000);
        assert_eq!(
            administered(&[Need::Configure(&long)]),
            Some(vec!["é".repeat(127)]),
            "no more than a name may have"
        );
    }
}
