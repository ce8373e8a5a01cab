//! Compares `dwell import messages` with `dwell bench`, each publishing delayed messages to a new node.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clap::Args;
use dwell_client::QueueSettings;

use crate::backup::time;
use crate::namespaces::fixture::{Fixture, Leaders};
use crate::namespaces::table::{Measurements, compare};
use crate::workloads::parse_count;

/// The queue that `dwell bench` publishes to.
const QUEUE: &str = "bench-0";

/// Arguments for the `import` subcommand.
#[derive(Debug, Clone, Args)]
pub struct ImportArguments {
    /// Number of rounds
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Number of messages
    #[arg(long, value_parser = parse_count, default_value = "1m")]
    messages: u64,
    /// Size of each message body, in bytes
    #[arg(long, default_value_t = 100)]
    body_bytes: usize,
}

/// Runs the benchmark and prints its results.
pub async fn run(arguments: &ImportArguments, dwell: &Path) -> anyhow::Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    write_input(arguments, file.as_file())?;
    let cases = [("dwell bench", false), ("import", true)];
    let case = async |is_import: bool| measure(arguments, dwell, is_import.then_some(file.path())).await;
    println!("{}", compare("import (target: at most 1.5)", &cases, arguments.rounds, case).await?);
    Ok(())
}

/// Writes bodies that are slices of random text, so that they compress poorly.
fn write_input(arguments: &ImportArguments, file: &File) -> std::io::Result<()> {
    const OFFSETS: usize = 1 << 20;
    let noise: Vec<u8> = (0..OFFSETS + arguments.body_bytes).map(|_| rand::random()).collect();
    let text = BASE64_STANDARD.encode(noise);
    let mut output = BufWriter::new(file);
    for number in 0..arguments.messages as usize {
        let body = &text[number * arguments.body_bytes % OFFSETS..][..arguments.body_bytes];
        writeln!(output, r#"{{"delay":"1h","body":"{body}"}}"#)?;
    }
    output.flush()
}

async fn measure(arguments: &ImportArguments, dwell: &Path, input: Option<&Path>) -> anyhow::Result<Measurements> {
    let ImportArguments { messages, body_bytes, .. } = *arguments;
    let fixture = Fixture::start(dwell, 1, Leaders::Chosen).await?;
    let mut command = Command::new(dwell);
    if let Some(input) = input {
        fixture.client.declare_queue(QUEUE, QueueSettings::default()).await?;
        command.args(["import", "messages", QUEUE]).stdin(File::open(input)?);
    } else {
        let line = format!("bench --consumers 0 --keep --delay 1h --messages {messages} --body-bytes {body_bytes}");
        command.args(line.split(' '));
    }
    let seconds = time(command.env("DWELL_SERVER", fixture.cluster.client_addresses().join(",")))?;
    let stored = fixture.client.describe_queue(QUEUE).await?.counts.unwrap_or_default().scheduled;
    ensure!(stored == messages, "the queue has {stored} of {messages} messages");
    Ok(vec![("seconds", seconds)])
}
