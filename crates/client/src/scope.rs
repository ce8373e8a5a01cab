//! Which namespace a client's calls are for.

use dwell_proto::{DEFAULT_NAMESPACE, metadata};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::error::Error;
use crate::login::Authorization;

/// A client's namespace, as its calls name it. They never name `default`.
#[derive(Debug, Clone)]
pub(crate) enum Scope {
    Default,
    Named(MetadataValue<Ascii>),
    /// No namespace has such a name, and metadata cannot hold it.
    Unsendable(String),
}

impl Scope {
    /// An empty name is `default`.
    pub(crate) fn new(name: &str) -> Scope {
        if name.is_empty() || name == DEFAULT_NAMESPACE {
            return Scope::Default;
        }
        let value = MetadataValue::try_from(name).ok().filter(|_| name.bytes().all(|byte| byte.is_ascii_graphic()));
        value.map_or_else(|| Scope::Unsendable(name.to_owned()), Scope::Named)
    }

    pub(crate) fn name(&self) -> &str {
        match self {
            Scope::Default => DEFAULT_NAMESPACE,
            Scope::Named(value) => value.to_str().unwrap_or_default(),
            Scope::Unsendable(name) => name,
        }
    }

    pub(crate) fn is_default(&self) -> bool {
        matches!(self, Scope::Default)
    }

    /// For the field `namespace` of a request. A server of before namespaces overlooks the metadata, and refuses this: so nothing
    /// lands in `default` by mistake.
    pub(crate) fn field(&self) -> String {
        if self.is_default() { String::new() } else { self.name().to_owned() }
    }

    /// Refuses a handle of another namespace: its sequence names another message here. One that names none is of this one.
    pub(crate) fn check_handle(&self, namespace: &str) -> Result<(), Error> {
        if namespace.is_empty() || namespace == self.name() {
            return Ok(());
        }
        let own = self.name();
        Err(Error::InvalidArgument(format!("the message is of namespace `{namespace}`, and the call is for `{own}`")))
    }
}

/// What each call says of itself: whose it is, and for which namespace.
#[derive(Debug, Clone)]
pub(crate) struct Envelope {
    pub(crate) authorization: Authorization,
    pub(crate) scope: Scope,
}

impl Interceptor for Envelope {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        match &self.scope {
            Scope::Default => {}
            Scope::Named(value) => drop(request.metadata_mut().insert(metadata::NAMESPACE, value.clone())),
            Scope::Unsendable(name) => {
                let reason = format!("`namespace` must be of letters, digits, `-`, `_` and `.`, and is {name:?}");
                return Err(Status::invalid_argument(reason));
            }
        }
        self.authorization.call(request)
    }
}
