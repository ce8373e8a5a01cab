//! The error type for report generation.

use dwell_checker::history::HistoryError;

/// An error from writing a report.
#[derive(Debug, thiserror::Error)]
pub enum ReportError {
    /// The report directory or one of its files could not be written.
    #[error("cannot write the report: {0}")]
    Stream(#[from] std::io::Error),
    /// The history could not be written.
    #[error(transparent)]
    History(#[from] HistoryError),
    /// The report could not be written as JSON.
    #[error("cannot write the report as JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// A plot could not be drawn.
    #[error("cannot draw a plot: {0}")]
    Plot(String),
}
