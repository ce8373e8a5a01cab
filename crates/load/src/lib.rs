//! The load generator. It runs a [`LoadSpec`] through a [`Driver`], and detects lost, early and duplicate messages.
//!
//! Call [`prepare`], [`Prepared::execute`] and [`Finished::close`] to get a [`LoadReport`].
//!
//! The modules are declared in layer order: inputs, accounting, the producer and consumer tasks, and the run itself.

mod spec;
mod driver;
mod message_id;
mod due_time;
mod ledger;
mod measurements;
mod state;
mod producer;
mod consumer;
mod report;
mod run;
mod dwell_driver;

pub use crate::driver::{CONSUMER_CONNECTIONS, Consumer, Delivery, Driver, Producer};
pub use crate::due_time::now_us;
pub use crate::dwell_driver::{DELAYED_EXCHANGE, DwellDriver, PublishMode};
pub use crate::measurements::{Latencies, Percentiles};
pub use crate::message_id::MESSAGE_ID_BYTES;
pub use crate::report::LoadReport;
pub use crate::run::{Finished, Prepared, prepare};
pub use crate::spec::{Consume, Due, LoadSpec, Produce, Until};
pub use crate::state::{Progress, Run};
