//! A broker handle that adds the client's credentials and namespace to each call.

use std::sync::Arc;

use dwell_broker::{Broker, Operation};
use tonic::{Request, Response, Status};

use super::scope::CallMetadata;

/// A handle for calling one node.
#[derive(Debug, Clone)]
pub(crate) struct Channel {
    pub(super) broker: Arc<dyn Broker>,
    pub(super) metadata: CallMetadata,
}

impl Channel {
    /// Sends a request once, without retrying.
    pub(crate) async fn send<O: Operation>(self, mut request: Request<O>) -> Result<Response<O::Response>, Status> {
        self.metadata.add_to(request.metadata_mut())?;
        O::call(&*self.broker, request).await
    }

    /// Sends a request once and discards the response metadata.
    pub(crate) async fn call<O: Operation>(self, request: O) -> Result<O::Response, Status> {
        self.send(Request::new(request)).await.map(Response::into_inner)
    }
}
