//! A Dwell node. [`run`] starts one as a process; [`Node`] embeds one in a test or simulation.
//!
//! Each module uses only those listed before it:
//!
//! | module | role |
//! |---|---|
//! | `config` | defining, loading and validating settings |
//! | `shell` | quoting for the commands that messages suggest |
//! | `status` | gRPC statuses that several layers return |
//! | `lifecycle` | graceful shutdown and pause detection |
//! | `admission` | per-user limits, connection limits, the memory budget, watermarks and publish throttling |
//! | `forced_scale_down` | recognizing members whose Kubernetes pods are gone |
//! | `namespaces` | quotas, the cluster view and replica health |
//! | `maintenance` | the continuous archive, erasure, restore and scrubbing |
//! | `cluster_health` | the verdict on the cluster's health |
//! | `queue_health` | samples of queue statistics, and the status of queues |
//! | `telemetry` | metrics, traces and the list of open connections |
//! | `audit` | the audit log |
//! | `auth` | authentication and permissions |
//! | `push` | the interface to the HTTP client of push queues, and the signals that stop it |
//! | `broker` | request validation and handlers |
//! | `single_sign_on` | users and permissions for the accounts of an identity provider |
//! | `router` | local execution and forwarding to the leader |
//! | `push_supervisor` | starting and stopping the pushers on a leader |
//! | `topology_relay` | completing the topology changes of partitioned namespaces |
//! | `grpc` | the gRPC front end |
//! | `hosting` | starting, moving and removing namespace replicas |
//! | `node` | startup, ports and the HTTP endpoints |
//! | [`offline`] | restore and salvage on a stopped node |
//! | [`precheck`] | request validation for dry runs |

mod config;
mod shell;
mod status;
mod lifecycle;
mod admission;
mod forced_scale_down;
mod namespaces;
mod maintenance;
mod cluster_health;
mod queue_health;
mod telemetry;
mod audit;
mod auth;
mod push;
mod broker;
mod single_sign_on;
mod router;
mod push_supervisor;
mod topology_relay;
mod grpc;
mod hosting;
mod node;
pub mod offline;
pub mod precheck;
#[cfg(feature = "fuzz")]
pub mod fuzz;

/// Returns the version of the time zone database bundled with this build.
pub use dwell_machine::build_tzdb_version;

pub use admission::memory_budget::MemoryBudget;
pub use admission::resource_usage::{ResourceMeter, ResourceUsage};
pub use config::{
    CertificateUser, Config, ConfigError, ConfigOverrides, EffectiveSetting, GroupGrant, Member, MemberError, NotLocal,
    Problem, check_local_path, example, is_secure_url,
};
pub use forced_scale_down::ForcedScaleDown;
pub use namespaces::majority::is_majority;
pub use node::Node;
pub use node::cluster_id_file::check_bootstrap;
pub use node::environment::{Environment, Extensions};
pub use node::error::ServerError;
pub use node::http::{ENROLMENT_PATH, ENROLMENT_STARTED, READY_FOR_DEFAULT_PATH};
pub use node::preflight::preflight;
pub use node::run::run;
pub use node::test_server::TestServer;
pub use push::pusher::{PushError, PushTask, Pusher, UrlProblem};
pub use shell::shell_word;
pub use single_sign_on::mapping::GroupMapping;
pub use single_sign_on::provider::{ExternalAccount, IdentityProvider, SignOnError};
