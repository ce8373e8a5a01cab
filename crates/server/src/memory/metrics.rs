//! Metrics of the memory budget.

use dwell_flow::DeliveryMemory;
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounter, PullingGauge, Registry};

/// Registers the memory limit and the usage of the delivery pools.
pub fn register_metrics(
    limit_bytes: usize,
    memory: &DeliveryMemory,
    registry: &Registry,
) -> Result<(), prometheus::Error> {
    let gauge = |name: &str, help: &str, value| registry.register(Box::new(PullingGauge::new(name, help, value)?));
    let (capacity, pools) = (memory.capacity_bytes(), memory.clone());
    gauge("dwell_memory_limit_bytes", "The memory limit of the node.", Box::new(move || limit_bytes as f64))?;
    gauge("dwell_delivery_memory_bytes_max", "The memory budget for deliveries.", Box::new(move || capacity as f64))?;
    gauge(
        "dwell_delivery_memory_bytes",
        "Memory reserved for deliveries.",
        Box::new(move || pools.used_bytes() as f64),
    )?;
    let counter = IntCounter::new("dwell_deliveries_throttled_total", "Times that a delivery queued for memory.")?;
    registry.register(Box::new(Throttled { counter, memory: Mutex::new(memory.clone()) }))
}

struct Throttled {
    counter: IntCounter,
    /// Locked so that concurrent scrapes do not add the same difference twice.
    memory: Mutex<DeliveryMemory>,
}

impl Collector for Throttled {
    fn desc(&self) -> Vec<&Desc> {
        self.counter.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let memory = self.memory.lock();
        self.counter.inc_by(memory.throttled() - self.counter.get());
        self.counter.collect()
    }
}
