//! Loads and runs the client scenarios in `sdks/conformance/scenarios`.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use dwell_test_support::environment::now_ms;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::environment::Environment;
use super::program::Program;

/// The length at which values are truncated in failure messages.
const SHOWN_CHARACTERS_MAX: usize = 500;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// A test of one client behavior that users rely on.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// A description of the behavior.
    pub name: String,
    /// The steps to run. Each step runs an operation, waits for an earlier operation, or triggers a [`ScenarioEvent`].
    steps: Vec<Map<String, Value>>,
}

/// An event outside the client under test. See `sdks/conformance/README.md`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ScenarioEvent {
    Calendar(String),
    Cluster(String),
    #[serde(rename = "delayed exchange")]
    DelayedExchange(String),
    Gateway(Interference),
    Known(String),
    Link(f64),
    Pass(i64),
    Program(Crash),
    Token {
        user: String,
        valid: i64,
    },
    Until(Map<String, Value>),
    Wait(f64),
}

#[derive(Debug, Deserialize)]
enum Interference {
    #[serde(rename = "hold answers")]
    HoldAnswers,
    #[serde(rename = "cut")]
    Cut,
}

#[derive(Debug, Deserialize)]
enum Crash {
    #[serde(rename = "kill")]
    Kill,
}

/// Returns all scenarios, each with the name of its file.
pub fn scenarios() -> Vec<(String, Scenario)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let entries = std::fs::read_dir(&directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let read = |file: &Path| {
        let subject = file.file_name().unwrap().to_string_lossy().into_owned();
        let scenarios: Vec<Scenario> = serde_json::from_str(&std::fs::read_to_string(file).unwrap())
            .unwrap_or_else(|error| panic!("{subject}: {error}"));
        scenarios.into_iter().map(move |scenario| (subject.clone(), scenario))
    };
    files.iter().flat_map(|file| read(file)).collect()
}

impl Scenario {
    /// Runs the scenario on a runner that is new or has been reset.
    ///
    /// # Errors
    /// Returns the first step that had an unexpected result, along with that result.
    pub async fn run(&self, environment: &mut Environment, program: &mut Program) -> Result<(), String> {
        // Use whole milliseconds to match the precision of message timestamps.
        let tomorrow_ms = now_ms() + DAY_MS;
        let mut course = ScenarioRun { environment, program, tomorrow_ms, started: HashMap::new() };
        course.step(Map::from_iter([("do".to_owned(), json!("connect"))])).await?;
        for (number, step) in (1..).zip(&self.steps) {
            let problem = course.step(step.clone()).await;
            problem.map_err(|problem| format!("step {number}: {}\n{problem}", shown(&json!(step))))?;
        }
        if course.started.is_empty() {
            Ok(())
        } else {
            Err(format!("operations without an `end` step: {:?}", course.started.keys()))
        }
    }
}

/// The state of a running scenario.
struct ScenarioRun<'a> {
    environment: &'a mut Environment,
    program: &'a mut Program,
    tomorrow_ms: u64,
    /// Maps the name of each in-flight operation to its number. The name comes from the `begin` field in the scenario
    /// file.
    started: HashMap<String, u64>,
}

impl ScenarioRun<'_> {
    async fn step(&mut self, mut step: Map<String, Value>) -> Result<(), String> {
        let [answer, error, reason] = ["answer", "error", "reason"].map(|name| step.remove(name));
        let begin = step.remove("begin");
        let end = step.remove("end");
        let number = if let Some(end) = end {
            self.started.remove(end.as_str().unwrap_or_default()).ok_or("no matching `begin` step")?
        } else if step.contains_key("do") {
            let operation = self.operation(step)?;
            self.program.begin(operation).await?
        } else {
            let event = serde_json::from_value(Value::Object(step)).map_err(|error| error.to_string())?;
            return self.happen(event).await;
        };
        if let Some(Value::String(name)) = begin {
            self.started.insert(name, number);
            return Ok(());
        }
        let response = self.program.end(number).await?;
        let is_expected = match &error {
            Some(error) => response["error"] == *error && reason.is_none_or(|reason| response["reason"] == reason),
            None => {
                let answer = answer.as_ref().map(|answer| self.resolve(answer)).transpose()?;
                response.get("answer").is_some_and(|response| answer.is_none_or(|answer| has(response, &answer)))
            }
        };
        if is_expected { Ok(()) } else { Err(format!("the client returned {}", shown(&response))) }
    }

    /// Converts a step into an operation for the runner by resolving placeholders and adding connection settings.
    fn operation(&self, step: Map<String, Value>) -> Result<Map<String, Value>, String> {
        let mut operation = Map::new();
        if step["do"] == "connect" {
            operation = self.environment.connection();
            if step.contains_key("user") || step.contains_key("token_file") {
                operation.retain(|name, _| name == "servers" || name == "namespace");
            }
        }
        for (name, value) in step {
            operation.insert(name, self.resolve(&value)?);
        }
        Ok(operation)
    }

    /// Replaces placeholders with their values. A placeholder is a string that starts with `$` and stands for a value
    /// that cannot be written directly in a scenario file.
    fn resolve(&self, value: &Value) -> Result<Value, String> {
        match value {
            Value::String(text) => {
                let Some(name) = text.strip_prefix('$') else { return Ok(value.clone()) };
                let meaning = match name.split_once(' ').map(|(count, unit)| (count.parse::<usize>(), unit)) {
                    Some((Ok(mebibytes), "MiB")) => Some(json!("dwell   ".repeat(mebibytes * 1024 * 1024 / 8))),
                    Some((Ok(count), "bodies")) => Some((0..count).map(|number| number.to_string()).collect()),
                    _ if name == "tomorrow" => Some(json!(self.tomorrow_ms)),
                    _ if name == "day after tomorrow" => Some(json!(self.tomorrow_ms + DAY_MS)),
                    _ => self.environment.meaning(name),
                };
                meaning.ok_or_else(|| format!("unknown placeholder `{text}`"))
            }
            Value::Array(items) => items.iter().map(|item| self.resolve(item)).collect(),
            Value::Object(fields) => {
                let meant = fields.iter().map(|(name, value)| Ok((name.clone(), self.resolve(value)?)));
                meant.collect::<Result<Map<_, _>, String>>().map(Value::Object)
            }
            _ => Ok(value.clone()),
        }
    }

    async fn happen(&mut self, event: ScenarioEvent) -> Result<(), String> {
        match event {
            ScenarioEvent::Calendar(name) => self.environment.declare_calendar(name).await,
            ScenarioEvent::Cluster(what) => self.environment.inject(&what).await?,
            ScenarioEvent::DelayedExchange(name) => self.environment.declare_delayed_exchange(name).await,
            ScenarioEvent::Gateway(Interference::HoldAnswers) => self.environment.proxy.hold_answers(),
            ScenarioEvent::Gateway(Interference::Cut) => self.environment.proxy.cut(),
            ScenarioEvent::Known(user) => self.environment.known(&user).await,
            ScenarioEvent::Link(megabits_per_second) => self.environment.proxy.slow_down(megabits_per_second),
            ScenarioEvent::Pass(seconds) => self.environment.pass(seconds).await,
            ScenarioEvent::Program(Crash::Kill) => {
                self.started.clear();
                self.program.crash().await;
            }
            ScenarioEvent::Token { user, valid } => self.environment.write_token(&user, valid),
            ScenarioEvent::Until(wanted) => self.environment.until(wanted).await?,
            ScenarioEvent::Wait(seconds) => tokio::time::sleep(Duration::from_secs_f64(seconds)).await,
        }
        Ok(())
    }
}

/// Returns whether `found` matches `wanted`. Objects may have extra fields, but arrays must match item for item.
pub fn has(found: &Value, wanted: &Value) -> bool {
    match (found, wanted) {
        (Value::Object(found), Value::Object(wanted)) => {
            wanted.iter().all(|(name, wanted)| found.get(name).is_some_and(|found| has(found, wanted)))
        }
        (Value::Array(found), Value::Array(wanted)) => {
            found.len() == wanted.len() && found.iter().zip(wanted).all(|(found, wanted)| has(found, wanted))
        }
        _ => found == wanted,
    }
}

fn shown(value: &Value) -> String {
    let text = value.to_string();
    match text.char_indices().nth(SHOWN_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}... ({} bytes)", &text[..end], text.len()),
        None => text,
    }
}
