//! The median and range of measurements.

use std::fmt;

use super::latest::Values;

/// The median and range of one or more values.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Summary {
    /// The median. For an even number of values, this is the mean of the two middle values.
    pub median: f64,
    /// The minimum value.
    pub smallest: f64,
    /// The maximum value.
    pub largest: f64,
}

impl Summary {
    /// Summarizes `values`. Returns `None` if there are none.
    pub fn of(values: impl Iterator<Item = f64>) -> Option<Summary> {
        let mut values: Vec<f64> = values.collect();
        values.sort_by(f64::total_cmp);
        let smallest = *values.first()?;
        let largest = *values.last()?;
        let below = values[(values.len() - 1) / 2];
        let above = values[values.len() / 2];
        Some(Summary { median: f64::midpoint(below, above), smallest, largest })
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { median, smallest, largest } = self;
        // Measurements on a shared host are noisy, so more than three significant digits would not be meaningful.
        let digits = match median.abs() {
            size if size >= 100.0 => 0,
            size if size >= 10.0 => 1,
            size if size >= 1.0 => 2,
            _ => 4,
        };
        write!(formatter, "{median:.digits$} ({smallest:.digits$} to {largest:.digits$})")
    }
}

/// Computes the ratio `of / to` for each round and summarizes the ratios. Comparing within a round cancels out noise
/// that affected both systems.
pub fn ratio(of: &Values, to: &Values) -> Option<Summary> {
    Summary::of(of.iter().filter_map(|(round, value)| Some(value / to.get(round).filter(|other| **other != 0.0)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_has_the_median_minimum_and_maximum() {
        let summary = |values: &[f64]| Summary::of(values.iter().copied());
        assert_eq!(summary(&[]), None);
        assert_eq!(summary(&[3.0, 1.0, 2.0]), Some(Summary { median: 2.0, smallest: 1.0, largest: 3.0 }));
        assert_eq!(summary(&[4.0, 1.0]), Some(Summary { median: 2.5, smallest: 1.0, largest: 4.0 }));
    }
}
