//! The namespace and credentials that a client attaches to its calls.

use dwell_proto::v1::Failure;
use dwell_proto::{DEFAULT_NAMESPACE, metadata};
use tonic::Status;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};

use crate::config::login::Authorization;
use crate::types::error::Error;

/// The namespace to send with a client's requests. No name is sent for the `default` namespace.
#[derive(Debug, Clone)]
pub(crate) enum Scope {
    Default,
    Named(MetadataValue<Ascii>),
    /// An invalid namespace name that cannot be encoded as gRPC metadata.
    Unsendable(String),
}

impl Scope {
    /// Creates the scope for `name`. An empty name means `default`.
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

    /// Checks that a message handle belongs to this namespace. A handle from another namespace could match an unrelated
    /// message with the same sequence number. A handle without a namespace is accepted.
    pub(crate) fn check_handle(&self, namespace: &str) -> Result<(), Error> {
        if namespace.is_empty() || namespace == self.name() {
            return Ok(());
        }
        let own = self.name();
        Err(Error::InvalidArgument(format!("the message belongs to namespace `{namespace}`, not `{own}`").into()))
    }
}

/// The credentials and the namespace that every call carries.
#[derive(Debug, Clone)]
pub(crate) struct CallMetadata {
    pub(crate) authorization: Authorization,
    pub(crate) scope: Scope,
}

impl CallMetadata {
    /// Adds the namespace and credentials to a request's metadata.
    pub(crate) fn add_to(&self, request: &mut MetadataMap) -> Result<(), Status> {
        match &self.scope {
            Scope::Default => {}
            Scope::Named(value) => drop(request.insert(metadata::NAMESPACE, value.clone())),
            Scope::Unsendable(name) => {
                let problem = format!("may contain only letters, digits, `-`, `_` and `.` (got {name:?})");
                return Err(Failure::invalid_field("namespace", &problem).into());
            }
        }
        self.authorization.add_to(request)
    }
}
