//! The node-to-node protocol, `dwell.peer.v1`.

tonic::include_proto!("dwell.peer.v1");
