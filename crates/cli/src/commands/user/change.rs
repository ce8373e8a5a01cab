//! The output of a change that every node must confirm.

use serde_json::{Value, json};

use crate::errors::unconfirmed::Unconfirmed;
use crate::output::{self, OutputFormat};

/// Prints the result of a change to a user, and fails if any node has not confirmed it.
pub fn print_change(format: OutputFormat, text: String, mut value: Value, unconfirmed: Vec<u64>) -> anyhow::Result<()> {
    value["unconfirmed_node_ids"] = json!(unconfirmed);
    output::print(format, text, value)?;
    Unconfirmed::check(unconfirmed)
}
