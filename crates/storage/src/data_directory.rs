//! The layout of a node's data directory.
//!
//! | name | contents |
//! |---|---|
//! | `log`, `votes` | the Raft log of all groups, and separate copies of their votes |
//! | `groups` | the [replicas] |
//! | `CLUSTER`, `NODE` | the IDs of the cluster and the node that the data belongs to |
//! | `FORMAT` | the format that the data adopted in a rolling upgrade, if any |
//! | `WITNESS`, `votes/WITNESS` | the identity of the log, and its last acknowledged batch |
//! | `GENERATION` | on Kubernetes, a counter that reveals a rollback of the volume |
//! | `CLOCK` | the cluster time known to the previous process; meaningless after a reboot |
//! | `LOGOUTS` | the console logouts that are not yet committed, if any |
//! | `ERASURE` | the last complete erasure of deleted data |
//! | `LOCK` | locked by the process that uses the directory |
//! | `DAMAGED` | marks the log as corrupt |
//! | `damaged-N` | a quarantined log, kept until an operator deletes it |

pub mod enrolment;
mod erasure;
mod generation;
mod layout;
pub mod replicas;
mod space;
mod staging;

pub use erasure::ErasureRecord;
pub use generation::Generation;
pub use layout::DataDirectory;
pub use space::Space;
pub use staging::{StageError, StagedStores};
