//! The parts of the gateway that do not depend on the version of AMQP, for `dwell-amqp1`.
//!
//! Headers and arguments are [field tables](crate::codec::Table) and failures have 0-9-1's reply codes, so that each
//! rule exists once.

pub use crate::arguments::binding::binding_signature;
pub use crate::arguments::consumer::ConsumerArguments;
pub use crate::arguments::delayed_retry::{DelayedRetry, RequeueCause};
pub use crate::arguments::reader::DURATION_MS_MAX;
pub use crate::auth::account::Account;
pub use crate::auth::vhost::not_found as vhost_not_found;
pub use crate::body_pool::{BODY_TIMEOUT, Bodies, BodyPool, Owner, SMALL_BODY_BYTES};
pub use crate::delivery::consumer_budget::{BurstCredit, ConsumerBudget, UnackedMemory};
pub use crate::delivery::consumer_options::consumer_options;
pub use crate::delivery::credit_window::{CreditWindow, UNLIMITED};
pub use crate::delivery::deferred::DeferredMessage;
pub use crate::delivery::settlements::{Settlement, Settlements};
pub use crate::delivery::source_queue::SourceQueue;
pub use crate::delivery::unacked::{Unacked, UnackedDelivery};
pub use crate::headers::{rabbitmq_reason, to_field_value, typed_text};
pub use crate::io::shutdown::with_grace_period;
pub use crate::io::socket::{CHUNKS, HANDSHAKE_TIMEOUT, Heartbeat, Reader, write};
pub use crate::login::{Login, Peer};
pub use crate::message::deaths::reason as death_reason;
pub use crate::message::delay::{Delay, now_ms, relative_ms};
pub use crate::message::inbound::{is_valid_name, message_with_sections};
pub use crate::message::outbound::{History, properties_with};
pub use crate::metrics::{Dropped, Metrics};
pub use crate::mutation::{MATCH, MESSAGE_ID, Operation, Outcome, Request};
pub use crate::shared::Shared;
pub use crate::topology::Topology;
pub use crate::topology::queues::{DeclaredQueue, consumable_name, not_found as queue_not_found, queue_error, ready};
