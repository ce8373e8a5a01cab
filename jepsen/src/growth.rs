//! Detects growing resource usage under a steady workload.

use std::error::Error;
use std::fmt::Write as _;
use std::time::Duration;

use plotters::prelude::*;

use crate::harness::{NodeId, Usage};
use crate::report::ReportError;

/// The relative growth in median usage that is allowed between the second and last quarters of the run. A leak is
/// reported if the growth exceeds this allowance by more than [`Measure::slack`].
const GROWTH: f64 = 0.15;
/// The minimum run length for leak detection. In a shorter run, caches are still filling and logs are not yet purged.
const JUDGED_FROM: Duration = Duration::from_secs(20 * 60);
const SIZE: (u32, u32) = (1200, 1000);
const FONT: (&str, u32) = ("sans-serif", 14);
const MIB: f64 = (1 << 20) as f64;

/// A measurement of one node's resource usage.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// The time since the start of the run.
    pub at: Duration,
    /// The ID of the measured node.
    pub node: NodeId,
    /// The node's resource usage.
    pub usage: Usage,
}

/// A resource that is checked for growth.
struct Measure {
    name: &'static str,
    of: fn(&Usage) -> f64,
    slack: f64,
    /// Whether usage resets when the process restarts. Such a resource is checked only on the node that is never
    /// restarted.
    is_process: bool,
}

const MEASURES: [Measure; 4] = [
    Measure { name: "memory, MiB", of: |usage| usage.memory_bytes as f64 / MIB, slack: 16.0, is_process: true },
    Measure { name: "file descriptors", of: |usage| usage.descriptors as f64, slack: 16.0, is_process: true },
    Measure { name: "data on disk, MiB", of: |usage| usage.disk_bytes as f64 / MIB, slack: 32.0, is_process: false },
    Measure { name: "Raft log, MiB", of: |usage| usage.log_bytes as f64 / MIB, slack: 32.0, is_process: false },
];

/// The results of leak detection.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The median usage in each quarter of the run, with one line per resource and node.
    pub table: String,
    /// The lines of `table` that show growth, or `None` if the run was too short to check.
    pub growing: Option<Vec<String>>,
}

/// Checks the samples for growing resource usage. `spared` is the node that was never restarted.
pub fn judge(samples: &[Sample], spared: NodeId) -> Findings {
    let length = samples.iter().map(|sample| sample.at).max().unwrap_or_default();
    let mut nodes: Vec<NodeId> = samples.iter().map(|sample| sample.node).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let mut table = String::new();
    let mut growing = Vec::new();
    for measure in &MEASURES {
        for node in nodes.iter().filter(|node| !measure.is_process || **node == spared) {
            let of_node: Vec<&Sample> = samples.iter().filter(|sample| sample.node == *node).collect();
            let quarters = [0, 1, 2, 3].map(|quarter| {
                let from = length * quarter / 4;
                let to = length * (quarter + 1) / 4;
                let within = of_node.iter().filter(|sample| (from..=to).contains(&sample.at));
                median(within.map(|sample| (measure.of)(&sample.usage)).collect())
            });
            let line = format!("{} on n{node}: {:.0?} (median of each quarter of the run)", measure.name, quarters);
            // Writing to a `String` cannot fail.
            let _ = writeln!(table, "{line}");
            if quarters[3] > quarters[1] * (1.0 + GROWTH) + measure.slack {
                growing.push(line);
            }
        }
    }
    Findings { table, growing: (length >= JUDGED_FROM).then_some(growing) }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

/// Renders the samples as SVG, with one chart per resource and one line per node.
pub fn plot(samples: &[Sample]) -> Result<String, ReportError> {
    let mut svg = String::new();
    draw(&mut svg, samples).map_err(|error| ReportError::Plot(error.to_string()))?;
    Ok(svg)
}

fn draw(svg: &mut String, samples: &[Sample]) -> Result<(), Box<dyn Error>> {
    let area = SVGBackend::with_string(svg, SIZE).into_drawing_area();
    area.fill(&WHITE)?;
    let minutes = |sample: &Sample| sample.at.as_secs_f64() / 60.0;
    let end = samples.iter().map(minutes).fold(1.0, f64::max);
    let last_node = samples.iter().map(|sample| sample.node).max().unwrap_or_default();
    for (area, measure) in area.split_evenly((MEASURES.len(), 1)).iter().zip(&MEASURES) {
        let highest = samples.iter().map(|sample| (measure.of)(&sample.usage)).fold(1.0, f64::max) * 1.1;
        let mut chart = ChartBuilder::on(area)
            .margin(10)
            .x_label_area_size(30)
            .y_label_area_size(70)
            .build_cartesian_2d(0.0..end, 0.0..highest)?;
        chart.configure_mesh().light_line_style(WHITE).x_desc("min").y_desc(measure.name).label_style(FONT).draw()?;
        for node in 1..=last_node {
            let style = Palette99::pick(usize::try_from(node)?).stroke_width(2);
            let of_node = samples.iter().filter(|sample| sample.node == node);
            let points = of_node.map(|sample| (minutes(sample), (measure.of)(&sample.usage)));
            let series = chart.draw_series(LineSeries::new(points, style))?;
            series.label(format!("n{node}")).legend(move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style));
        }
        chart.configure_series_labels().background_style(WHITE.mix(0.8)).label_font(FONT).draw()?;
    }
    area.present()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Generates samples for two nodes at ten-second intervals.
    fn samples(minutes: u64, usage: impl Fn(NodeId, f64) -> Usage) -> Vec<Sample> {
        let times = (0..minutes * 6).map(|number| Duration::from_secs(number * 10));
        times
            .flat_map(|at| [1, 2].map(|node| Sample { at, node, usage: usage(node, at.as_secs_f64() / 60.0) }))
            .collect()
    }

    /// Returns simulated resource usage in which memory levels off at 300 MiB after five minutes.
    fn steady(_: NodeId, minute: f64) -> Usage {
        let mib = |most: f64| (most * (minute / 5.0).min(1.0) * MIB) as u64;
        // The log grows and is purged periodically.
        let log_bytes = mib(100.0) + ((minute % 3.0) * 20.0 * MIB) as u64;
        Usage { memory_bytes: mib(300.0), descriptors: 80, disk_bytes: log_bytes + mib(50.0), log_bytes }
    }

    #[test]
    fn sawtooth_usage_is_not_growth() {
        assert_eq!(judge(&samples(60, steady), 1).growing, Some(vec![]));
    }

    #[test]
    fn growth_of_each_resource_is_detected() {
        let leaks: [fn(&mut Usage, f64); 4] = [
            |usage, minute| usage.memory_bytes += (minute * 3.0 * MIB) as u64,
            |usage, minute| usage.descriptors += (minute * 2.0) as u64,
            |usage, minute| usage.disk_bytes += (minute * 4.0 * MIB) as u64,
            |usage, minute| usage.log_bytes += (minute * 4.0 * MIB) as u64,
        ];
        for (leak, measure) in leaks.iter().zip(&MEASURES) {
            let leaking = |node, minute| {
                let mut usage = steady(node, minute);
                if node == 1 {
                    leak(&mut usage, minute);
                }
                usage
            };
            let growing = judge(&samples(60, leaking), 1).growing.unwrap();
            assert!(growing.len() == 1 && growing[0].starts_with(measure.name), "{growing:?}");
        }
    }

    #[test]
    fn short_runs_skip_leak_detection() {
        assert_eq!(judge(&samples(10, steady), 1).growing, None);
        assert!(plot(&samples(10, steady)).unwrap().contains("Raft log"));
    }
}
