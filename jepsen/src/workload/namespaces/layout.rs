//! The namespaces that a test run creates.

/// The namespace in which the workload runs.
pub const MAIN: &str = "main";

/// The number of its partitions, if it has any.
pub const PARTITIONS: u32 = 3;

/// The initial number of replicas per namespace.
pub const REPLICAS: u32 = 3;

/// A mostly idle namespace, whose Raft group hibernates between requests.
pub(super) const QUIET: &str = "quiet";

/// A mostly idle namespace with a single replica, whose Raft group hibernates between requests.
pub(super) const SINGLE: &str = "single";

/// A namespace that is repeatedly created and deleted.
pub(super) const TRANSIENT: &str = "passing";
