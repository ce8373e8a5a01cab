//! Routes calls from the protocol front ends (gRPC and AMQP) to a broker.
//!
//! [`admit::Router`] authenticates a [`call::Call`], counts it against the user's limit on open calls, and finds the
//! [`target`] Raft group. The call then runs on a [`LocalBroker`](crate::broker::local::LocalBroker) or is
//! [forwarded](forward) to the leader. It is aborted if its [`permit`] is revoked.
//!
//! [`node_broker`] exposes this pipeline as a [`dwell_proto::api::Broker`]. The gRPC front end uses the same pipeline,
//! but decodes a request only if the call is accepted and runs on this node.

pub mod admit;
pub mod call;
pub mod fence;
pub mod forward;
pub mod node_broker;
pub mod permit;
pub mod target;
