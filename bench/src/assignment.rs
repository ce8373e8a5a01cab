//! The load generator's input: the load parameters and the target cluster.

use clap::ValueEnum;
use dwell_load::{LoadSpec, PublishMode};
use serde::{Deserialize, Serialize};

/// A system under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The Dwell build under test.
    Dwell,
    /// Dwell over AMQP, with the same client library as the RabbitMQ benchmarks.
    #[serde(rename = "dwell-amqp")]
    DwellAmqp,
    /// RabbitMQ with quorum queues.
    #[value(name = "rabbitmq")]
    RabbitMq,
    /// Dwell over AMQP 1.0, for the throughput workloads.
    #[serde(rename = "dwell-amqp1")]
    DwellAmqp1,
    /// RabbitMQ 4 with quorum queues over AMQP 1.0, for the throughput workloads.
    #[serde(rename = "rabbitmq-amqp1")]
    #[value(name = "rabbitmq-amqp1")]
    RabbitMqAmqp1,
    /// NATS JetStream.
    Nats,
}

impl Kind {
    /// Returns whether the clients speak AMQP 1.0.
    pub fn is_amqp1(self) -> bool {
        matches!(self, Kind::DwellAmqp1 | Kind::RabbitMqAmqp1)
    }

    /// Returns the name that identifies the system in the results.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Dwell => "dwell",
            Kind::DwellAmqp => "dwell-amqp",
            Kind::RabbitMq => "rabbitmq",
            Kind::DwellAmqp1 => "dwell-amqp1",
            Kind::RabbitMqAmqp1 => "rabbitmq-amqp1",
            Kind::Nats => "nats",
        }
    }
}

/// The load generator's configuration: the workload and the target cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Assignment {
    /// The broker under test.
    pub system: Kind,
    /// The `host:port` address of every node. The client library chooses which node to connect to.
    pub addresses: Vec<String>,
    /// Whether to declare the queues before the load starts.
    pub declare: bool,
    /// Whether AMQP messages are delayed with the `x-delay` header and a delayed exchange, instead of a per-message
    /// TTL.
    pub by_header: bool,
    /// How messages are published to Dwell over gRPC.
    #[serde(default)]
    pub mode: PublishMode,
    /// The load parameters.
    pub spec: LoadSpec,
}
