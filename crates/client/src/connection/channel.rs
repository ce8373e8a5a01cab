//! A broker handle that adds the client's credentials and namespace to each call.

use std::sync::Arc;

use dwell_proto::api::{Broker, Operation};
use dwell_proto::metadata;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Request, Response, Status};

use super::scope::CallMetadata;

/// A handle for calling one node.
#[derive(Debug, Clone)]
pub(crate) struct Channel {
    pub(super) broker: Arc<dyn Broker>,
    pub(super) metadata: CallMetadata,
    /// The ID of the cluster that the node must belong to, if any.
    pub(super) cluster: Option<AsciiMetadataValue>,
    /// The client address of the member to which the node must relay calls, if any.
    pub(super) relay_to: Option<AsciiMetadataValue>,
}

impl Channel {
    /// Makes the node reject calls unless it belongs to `cluster`.
    ///
    /// Every call carries the ID. One check per connection would not be enough, because tonic reconnects transparently.
    pub(crate) fn expecting(self, cluster: Option<AsciiMetadataValue>) -> Channel {
        Channel { cluster, ..self }
    }

    /// Sends a request once, without retrying.
    pub(crate) async fn send<O: Operation>(self, mut request: Request<O>) -> Result<Response<O::Response>, Status> {
        self.metadata.add_to(request.metadata_mut())?;
        if let Some(cluster) = &self.cluster {
            request.metadata_mut().insert(metadata::CLUSTER, cluster.clone());
        }
        if let Some(member) = &self.relay_to {
            request.metadata_mut().insert(metadata::NODE, member.clone());
        }
        O::call(&*self.broker, request).await
    }

    /// Sends a request once and discards the response metadata.
    pub(crate) async fn call<O: Operation>(self, request: O) -> Result<O::Response, Status> {
        self.send(Request::new(request)).await.map(Response::into_inner)
    }
}
