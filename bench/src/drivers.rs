//! Load drivers for other brokers. Dwell's driver is in `dwell-load`.

pub mod amqp;
pub mod amqp1;
pub mod nats;
