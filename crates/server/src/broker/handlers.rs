//! Request handlers. Each type handles a group of related operations, which are documented in the `.proto` files.

pub mod backups;
pub mod bulk;
pub mod calendars;
pub mod cluster;
pub mod consume;
pub mod deliveries;
pub mod exchanges;
pub mod files;
mod forget;
pub mod inventory;
pub mod leases;
pub mod membership;
pub mod namespaces;
pub mod outboxes;
pub mod partitions;
pub mod pause;
pub mod policies;
pub mod producers;
pub mod publish;
pub mod queues;
pub mod receive;
pub mod mutate;
pub mod schedules;
pub mod searcher;
pub mod time;
pub mod users;
pub mod time_zones;
