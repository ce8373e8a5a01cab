//! The leader's tasks that replicate permissions and limits into a state machine, which cannot read them by itself.

pub mod owner_enforcer;
pub mod storage_limits;
pub mod write_grants;
