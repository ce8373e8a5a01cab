//! Tests of the client API. Clients connect to a follower, so that calls exercise validation, forwarding and the state
//! machine.

mod access;
mod calendars;
mod cluster;
mod conflicts;
mod consume;
mod exchanges;
mod failures;
mod flow_control;
mod history;
mod inventory;
mod messages;
mod mutation_batches;
mod outboxes;
mod policies;
mod push;
mod queue_health;
mod queues;
mod scaler;
mod schedules;
mod search;
mod per_user_limits;
mod time;
mod time_zones;
mod unknown_fields;
