//! Helpers that create and register a Prometheus metric in one call.

use std::sync::{Arc, Mutex, PoisonError};

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{
    Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, PullingGauge, Registry, Result,
};

/// Metric constructors for a [`Registry`]. Each fails if the name is invalid or already registered.
pub trait RegistryExt {
    /// Registers a metric of any type and returns it.
    fn add<M: Collector + Clone + 'static>(&self, metric: M) -> Result<M>;

    /// Registers a metric and calls `update` to refresh it before each scrape. Calls to `update` never overlap.
    fn on_scrape<M: Collector + Clone + 'static>(&self, metric: M, update: impl Fn(&M) + Send + 'static) -> Result<()> {
        let updated = metric.clone();
        self.add(OnScrape { metric, update: Arc::new(Mutex::new(move || update(&updated))) }).map(drop)
    }

    /// Registers a counter.
    fn counter(&self, name: &str, help: &str) -> Result<IntCounter> {
        self.add(IntCounter::new(name, help)?)
    }

    /// Registers a counter with labels.
    fn counter_vec(&self, name: &str, help: &str, labels: &[&str]) -> Result<IntCounterVec> {
        self.add(IntCounterVec::new(Opts::new(name, help), labels)?)
    }

    /// Registers a counter with one label. A time series is initialized to zero for each label value in `values`, so
    /// that PromQL's `increase()` detects the first increment.
    fn counter_by(&self, name: &str, help: &str, label: &str, values: &[&str]) -> Result<IntCounterVec> {
        let counter = self.counter_vec(name, help, &[label])?;
        for value in values {
            counter.with_label_values(&[value]);
        }
        Ok(counter)
    }

    /// Registers a gauge.
    fn gauge(&self, name: &str, help: &str) -> Result<IntGauge> {
        self.add(IntGauge::new(name, help)?)
    }

    /// Registers a gauge with labels.
    fn gauge_vec(&self, name: &str, help: &str, labels: &[&str]) -> Result<IntGaugeVec> {
        self.add(IntGaugeVec::new(Opts::new(name, help), labels)?)
    }

    /// Registers a gauge that calls `read` at each scrape.
    fn gauge_fn(&self, name: &str, help: &str, read: impl Fn() -> f64 + Send + Sync + 'static) -> Result<()> {
        self.add(PullingGauge::new(name, help, Box::new(read))?).map(drop)
    }

    /// Registers a gauge with a fixed value.
    fn constant(&self, name: &str, help: &str, value: u64) -> Result<()> {
        self.gauge_fn(name, help, move || value as f64)
    }

    /// Registers a histogram with the given bucket boundaries.
    fn histogram(&self, name: &str, help: &str, buckets: Vec<f64>) -> Result<Histogram> {
        self.add(Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets))?)
    }
}

impl RegistryExt for Registry {
    fn add<M: Collector + Clone + 'static>(&self, metric: M) -> Result<M> {
        self.register(Box::new(metric.clone())).map(|()| metric)
    }
}

#[derive(Clone)]
struct OnScrape<M> {
    metric: M,
    update: Arc<Mutex<dyn Fn() + Send>>,
}

impl<M: Collector> Collector for OnScrape<M> {
    fn desc(&self) -> Vec<&Desc> {
        self.metric.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        self.update.lock().unwrap_or_else(PoisonError::into_inner)();
        self.metric.collect()
    }
}
