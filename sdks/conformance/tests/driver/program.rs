//! The runner process, which executes operations with the client under test.

use std::collections::HashMap;
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Map, Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// The timeout for a response from the runner. It exceeds the client's retry deadline.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// A runner process, which is killed on drop.
pub struct Program {
    command: String,
    process: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    last_number: u64,
    /// Responses that arrived before they were awaited, by operation number.
    answers: HashMap<u64, Value>,
}

impl Program {
    /// Runs `command` in a shell.
    pub fn start(command: &str) -> Program {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("exec {command}")]).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = shell.spawn().unwrap();
        let input = process.stdin.take().unwrap();
        let output = BufReader::new(process.stdout.take().unwrap()).lines();
        Program { command: command.to_owned(), process, input, output, last_number: 0, answers: HashMap::new() }
    }

    /// Kills and restarts the runner process to simulate a crash.
    pub async fn crash(&mut self) {
        self.process.kill().await.unwrap();
        *self = Program::start(&self.command);
    }

    /// Sends an operation to the runner and returns the number that identifies its response.
    pub async fn begin(&mut self, mut operation: Map<String, Value>) -> Result<u64, String> {
        self.last_number += 1;
        operation.insert("number".to_owned(), self.last_number.into());
        let line = format!("{}\n", Value::Object(operation));
        self.input.write_all(line.as_bytes()).await.map_err(|error| format!("the runner exited: {error}"))?;
        Ok(self.last_number)
    }

    /// Waits for the response to an operation. The response has an `answer` field on success, or `error` and `text`
    /// fields on failure.
    pub async fn end(&mut self, number: u64) -> Result<Value, String> {
        let waited = tokio::time::timeout(ANSWER_TIMEOUT, self.read_response(number)).await;
        waited.map_err(|_| format!("no response within {ANSWER_TIMEOUT:?}"))?
    }

    async fn read_response(&mut self, number: u64) -> Result<Value, String> {
        loop {
            if let Some(answer) = self.answers.remove(&number) {
                return Ok(answer);
            }
            let line = self.output.next_line().await.map_err(|error| error.to_string())?;
            let line = line.ok_or("the runner exited")?;
            let response: Value = serde_json::from_str(&line).map_err(|error| format!("{error}: {line}"))?;
            self.answers.insert(response["number"].as_u64().unwrap_or_default(), response);
        }
    }

    /// Closes the runner's clients and clears its state.
    pub async fn reset(&mut self) -> Result<(), String> {
        let reset = Map::from_iter([("do".to_owned(), json!("reset"))]);
        let number = self.begin(reset).await?;
        self.end(number).await.map(drop)
    }
}
