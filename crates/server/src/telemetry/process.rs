//! The standard Prometheus process metrics. The `prometheus` crate's own collector is not used, because it counts CPU
//! time only in whole seconds.

use std::fs;

use dwell_metrics::RegistryExt as _;
use prometheus::{Counter, Registry};

/// Registers the process metrics, which read `/proc/self` at each scrape.
pub fn register_metrics(registry: &Registry) -> prometheus::Result<()> {
    let stat = || Stat::read().unwrap_or_default();
    let started = boot_seconds().map_or(0.0, |boot| boot + stat().started_after_boot);
    registry
        .gauge_fn("process_start_time_seconds", "Start time of the process since the Unix epoch.", move || started)?;
    let resident_bytes = move || stat().resident_pages as f64 * rustix::param::page_size() as f64;
    registry.gauge_fn("process_resident_memory_bytes", "Resident memory of the process.", resident_bytes)?;
    let virtual_bytes = move || stat().virtual_bytes as f64;
    registry.gauge_fn("process_virtual_memory_bytes", "Virtual memory of the process.", virtual_bytes)?;
    // Subtract one for the file descriptor that `read_dir` itself opens.
    let open_files = || fs::read_dir("/proc/self/fd").map_or(0.0, |files| files.count() as f64 - 1.0);
    registry.gauge_fn("process_open_fds", "Open file descriptors of the process.", open_files)?;
    let cpu = Counter::new("process_cpu_seconds_total", "User and system CPU time of the process.")?;
    registry.on_scrape(cpu, move |cpu| cpu.inc_by((stat().cpu_seconds - cpu.get()).max(0.0)))
}

/// The fields of `/proc/self/stat` that the metrics use.
#[derive(Default)]
struct Stat {
    cpu_seconds: f64,
    started_after_boot: f64,
    virtual_bytes: i64,
    resident_pages: i64,
}

impl Stat {
    fn read() -> Option<Stat> {
        Stat::parse(&fs::read_to_string("/proc/self/stat").ok()?, rustix::param::clock_ticks_per_second() as f64)
    }

    fn parse(text: &str, ticks_per_second: f64) -> Option<Stat> {
        // The second field is the program name in parentheses, and the name may itself contain parentheses and spaces.
        let fields: Vec<&str> = text.rsplit_once(')')?.1.split_whitespace().collect();
        // Field numbers in proc(5) are 1-based, and `fields` starts at field 3.
        let field = |number: usize| fields.get(number - 3)?.parse::<i64>().ok();
        Some(Stat {
            cpu_seconds: (field(14)? + field(15)?) as f64 / ticks_per_second,
            started_after_boot: field(22)? as f64 / ticks_per_second,
            virtual_bytes: field(23)?,
            resident_pages: field(24)?,
        })
    }
}

fn boot_seconds() -> Option<f64> {
    let text = fs::read_to_string("/proc/stat").ok()?;
    text.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_the_metrics_of_this_process() {
        let registry = Registry::new();
        register_metrics(&registry).unwrap();
        let families = registry.gather();
        let value = |name: &str| {
            let family = families.iter().find(|family| family.name() == name).unwrap();
            let metric = &family.get_metric()[0];
            metric.get_gauge().get_value() + metric.get_counter().get_value()
        };
        assert!(value("process_resident_memory_bytes") > 100_000.0);
        assert!(value("process_virtual_memory_bytes") >= value("process_resident_memory_bytes"));
        assert!(value("process_open_fds") >= 3.0);
        assert!(value("process_cpu_seconds_total") >= 0.0);
        assert!(value("process_start_time_seconds") > 1_500_000_000.0);
    }

    #[test]
    fn a_name_with_parentheses_and_spaces_does_not_shift_the_fields() {
        let fields: Vec<String> = (4..=24).map(|number| number.to_string()).collect();
        let stat = Stat::parse(&format!("1 (a) b (c)) S {}", fields.join(" ")), 1.0).unwrap();
        assert_eq!((stat.cpu_seconds, stat.started_after_boot), (29.0, 22.0));
        assert_eq!((stat.virtual_bytes, stat.resident_pages), (23, 24));
    }
}
