//! Operation arguments.

use std::time::Duration;

use anyhow::Context as _;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// An operation's remaining arguments. Each argument is removed when it is read.
#[derive(Debug, Clone, Deserialize)]
#[serde(transparent)]
pub struct Arguments(Map<String, Value>);

impl Arguments {
    /// Removes and returns a required argument.
    pub fn take<T: DeserializeOwned>(&mut self, name: &str) -> anyhow::Result<T> {
        self.find(name)?.with_context(|| format!("`{name}` is missing"))
    }

    /// Removes and returns an optional argument.
    pub fn find<T: DeserializeOwned>(&mut self, name: &str) -> anyhow::Result<Option<T>> {
        let value = self.0.remove(name).map(serde_json::from_value);
        value.transpose().with_context(|| format!("invalid `{name}`"))
    }

    /// Removes and returns a string argument, which defaults to the empty string.
    pub fn text(&mut self, name: &str) -> anyhow::Result<String> {
        Ok(self.find(name)?.unwrap_or_default())
    }

    /// Removes and returns a boolean argument, which defaults to `false`.
    pub fn flag(&mut self, name: &str) -> anyhow::Result<bool> {
        Ok(self.find(name)?.unwrap_or_default())
    }

    /// Removes and returns an optional duration argument, given in seconds.
    pub fn duration(&mut self, name: &str) -> anyhow::Result<Option<Duration>> {
        Ok(self.find(name)?.map(Duration::from_secs_f64))
    }

    /// Removes an optional list of objects, and converts each with `parse`, which must use all of its fields.
    pub fn list<T>(&mut self, name: &str, parse: fn(&mut Arguments) -> anyhow::Result<T>) -> anyhow::Result<Vec<T>> {
        let mut items = Vec::new();
        for mut fields in self.find::<Vec<Arguments>>(name)?.unwrap_or_default() {
            items.push(parse(&mut fields)?);
            fields.end()?;
        }
        Ok(items)
    }

    /// Fails if any argument is unused, so that no part of a scenario is silently ignored.
    pub fn end(self) -> anyhow::Result<()> {
        anyhow::ensure!(self.0.is_empty(), "unsupported arguments: {:?}", self.0.keys().collect::<Vec<_>>());
        Ok(())
    }
}
