//! Runs operations with the Rust client. Each request and response is one line of JSON.
//!
//! See `sdks/conformance/README.md` for the operations and the test driver that sends them.

mod variable;
mod responses;
mod arguments;
mod calendar;
mod search;
mod client;
mod message;
mod queue;
mod runner;

use std::sync::Arc;

use dwell_client::{Error, ErrorReason};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::arguments::Arguments;
use crate::responses::error_name;
use crate::runner::Runner;

/// Runs operations concurrently until standard input is closed.
#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> anyhow::Result<()> {
    let runner = Arc::new(Runner::default());
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let mut operation: Arguments = serde_json::from_str(&line)?;
        let number = operation.take::<u64>("number")?;
        let runner = runner.clone();
        tokio::spawn(async move {
            // `println!` locks standard output, so concurrent responses do not interleave.
            println!("{}", response(number, runner.run(operation).await));
        });
    }
    Ok(())
}

fn response(number: u64, result: anyhow::Result<Value>) -> Value {
    match result {
        Ok(answer) => json!({ "number": number, "answer": answer }),
        Err(error) => {
            let reason = error.downcast_ref().and_then(Error::reason).map(ErrorReason::name);
            json!({ "number": number, "error": error_name(&error), "reason": reason, "text": format!("{error:#}") })
        }
    }
}
