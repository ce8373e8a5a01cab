//! The JSON representations of the API's resources, each of which converts from its protobuf message.
//!
//! `dwell --output json` prints the same types, so that a script can read either source. The files of
//! `dwell apply` use them too.

pub use super::calendar_definition::CalendarDefinition;
pub use super::calendars::{Calendar, CalendarDetails, CalendarPreview};
pub use super::connections::ClientConnection;
pub use super::exchanges::{Binding, Exchange};
pub use super::failures::{ErrorGroup, JobHistory};
pub use super::finished_jobs::FinishedJob;
pub use super::message::Message;
pub use super::namespaces::Namespace;
pub use super::pause::PauseStatus;
pub use super::queue_health::{QueueConsumer, QueueSample};
pub use super::queue_settings::QueueSettings;
pub use super::queues::Queue;
pub use super::schedule_definition::ScheduleDefinition;
pub use super::schedules::{Firing, Schedule, ScheduleDetails, SchedulePreview};
pub use super::search::SearchResult;
pub use super::timeline::{Forecast, Timeline};
pub use crate::json::Duration;
