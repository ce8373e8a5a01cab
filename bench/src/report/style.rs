//! Types, fonts and number formats shared by all plots.

use std::error::Error;

use plotters::coord::Shift;
use plotters::prelude::*;

pub const WIDTH: u32 = 1200;

pub const FONT: (&str, u32) = ("sans-serif", 14);

pub const CAPTION: (&str, u32) = ("sans-serif", 16);

/// An area to draw in.
pub type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// The result of drawing a plot.
pub type Drawn = Result<(), Box<dyn Error>>;

/// Formats a number compactly for an axis label, for example `2.5k`.
pub fn number(value: f64) -> String {
    let (scaled, unit) = match value.abs() {
        size if size >= 1e6 => (value / 1e6, "m"),
        size if size >= 1e3 => (value / 1e3, "k"),
        _ => (value, ""),
    };
    let text = format!("{scaled:.2}");
    format!("{}{unit}", text.trim_end_matches('0').trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_on_axes_are_short() {
        let shown = [0.0, 0.1, 25.0, 100.0, 2500.0, 1e6].map(number);
        assert_eq!(shown, ["0", "0.1", "25", "100", "2.5k", "1m"]);
    }
}
