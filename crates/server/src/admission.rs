//! Admission control. Enforces per-node and per-user limits on connections, memory, CPU time and disk space.

pub mod connection_limits;
pub mod cpu_scheduler;
pub mod memory_budget;
pub mod per_user_limits;
pub mod principal;
pub mod publish_throttle;
pub mod resource_usage;
pub mod search_pacer;
pub mod units;
pub mod watermarks;
