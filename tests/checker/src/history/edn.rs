//! Exports histories in Jepsen's EDN format.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use serde_json::Value as Json;

use super::event::{Event, History, HistoryError, Kind, Process, Value};

/// A mapping from workload processes to Jepsen processes.
///
/// Jepsen pairs an invocation with the next event of the same process, and treats a process as crashed after a call
/// with an unknown outcome. Workload processes make concurrent calls and continue after unknown outcomes, so one
/// workload process may map to several Jepsen processes.
#[derive(Debug, Default)]
struct Processes {
    /// Maps the invocation index of each in-flight call to the Jepsen process that made the call.
    busy: BTreeMap<u64, u64>,
    /// The Jepsen processes available for reuse, keyed by workload process.
    idle: BTreeMap<u32, BTreeSet<u64>>,
    /// Number of Jepsen processes allocated so far.
    count: u64,
}

impl Processes {
    /// Returns the Jepsen process for `event`, or `None` for the nemesis. Events must be passed in history order.
    fn of(&mut self, event: &Event) -> Option<u64> {
        let Process::Client(client) = event.process else { return None };
        let idle = self.idle.entry(client).or_default();
        match &event.value {
            Value::Answer { call, .. } => {
                let process = self.busy.remove(call)?;
                if event.kind != Kind::Info {
                    idle.insert(process);
                }
                Some(process)
            }
            _ => {
                let process = idle.pop_first().unwrap_or_else(|| {
                    self.count += 1;
                    self.count - 1
                });
                self.busy.insert(event.index, process);
                Some(process)
            }
        }
    }
}

/// Writes one event, followed by a newline.
fn write_event(event: &Event, process: Option<u64>, out: &mut impl Write) -> Result<(), HistoryError> {
    let kind = match event.kind {
        Kind::Invoke => "invoke",
        Kind::Ok => "ok",
        Kind::Fail => "fail",
        Kind::Info => "info",
    };
    write!(out, "{{:index {}, :type :{kind}, :f :{}, :process ", event.index, event.function.name())?;
    match process {
        Some(process) => write!(out, "{process}")?,
        None => write!(out, ":nemesis")?,
    }
    if let Process::Client(client) = event.process {
        write!(out, ", :client {client}")?;
    }
    write!(out, ", :time {}, :value ", event.time_ns)?;
    match &event.value {
        Value::Call(call) => write_tagged(&serde_json::to_value(call)?, out)?,
        Value::ClusterEvent(cluster_event) => write_tagged(&serde_json::to_value(cluster_event)?, out)?,
        Value::Answer { call, answer, error } => {
            write_tagged(&serde_json::to_value(answer)?, out)?;
            write!(out, ", :invocation {call}")?;
            if let Some(error) = error {
                write!(out, ", :error ")?;
                write_string(error, out)?;
            }
        }
    }
    writeln!(out, "}}")?;
    Ok(())
}

/// Writes a serialized enum without its variant name, because the event's `:f` key already names the operation.
fn write_tagged(json: &Json, out: &mut impl Write) -> Result<(), HistoryError> {
    match json {
        Json::Object(fields) if fields.len() == 1 => fields.values().try_for_each(|value| write_value(value, out)),
        Json::String(name) => Ok(write!(out, ":{name}")?),
        other => write_value(other, out),
    }
}

fn write_value(json: &Json, out: &mut impl Write) -> Result<(), HistoryError> {
    match json {
        Json::Null => write!(out, "nil")?,
        Json::Bool(value) => write!(out, "{value}")?,
        Json::Number(number) => write!(out, "{number}")?,
        Json::String(text) => write_string(text, out)?,
        Json::Array(items) => {
            write!(out, "[")?;
            for (position, item) in items.iter().enumerate() {
                if position > 0 {
                    write!(out, " ")?;
                }
                write_value(item, out)?;
            }
            write!(out, "]")?;
        }
        Json::Object(fields) => {
            write!(out, "{{")?;
            for (position, (name, value)) in fields.iter().enumerate() {
                if position > 0 {
                    write!(out, ", ")?;
                }
                write!(out, ":{} ", name.replace('_', "-"))?;
                write_value(value, out)?;
            }
            write!(out, "}}")?;
        }
    }
    Ok(())
}

/// Writes an EDN string. Control characters other than newline are replaced with spaces, because EDN has fewer escape
/// sequences than JSON.
fn write_string(text: &str, out: &mut impl Write) -> Result<(), HistoryError> {
    write!(out, "\"")?;
    for character in text.chars() {
        match character {
            '"' => write!(out, "\\\"")?,
            '\\' => write!(out, "\\\\")?,
            '\n' => write!(out, "\\n")?,
            control if control.is_control() => write!(out, " ")?,
            other => write!(out, "{other}")?,
        }
    }
    write!(out, "\"")?;
    Ok(())
}

impl History {
    /// Writes the history in Jepsen's EDN format, one event per line.
    pub fn write_edn(&self, out: &mut impl Write) -> Result<(), HistoryError> {
        let mut processes = Processes::default();
        for event in &self.events {
            write_event(event, processes.of(event), out)?;
        }
        Ok(out.flush()?)
    }
}
