//! The write-only values of push queues, which a file takes from other files or from the environment.
//!
//! No error in this module quotes a value.

use std::path::Path;
use std::{env, fs};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use dwell_proto::v1;
use serde::Deserialize;
use serde_json::Value;
use utoipa::ToSchema;

/// The end of a URL whose query the server does not report.
const HIDDEN_QUERY: &str = "?...";
const EXPECTED: &str = "must be `{env: NAME}` or `{file: PATH}`, so that the secret stays out of the file";

/// The place of a secret: the name of an environment variable, or a path that is relative to this file.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Secret {
    Env(String),
    File(String),
}

impl Secret {
    /// Returns the value, without a final line break.
    pub fn read(&self, directory: &Path) -> Result<String> {
        let value = match self {
            Secret::Env(name) => {
                env::var(name).map_err(|_| anyhow!("the environment variable `{name}` is unset or is not UTF-8"))?
            }
            Secret::File(path) => {
                let path = directory.join(path);
                fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?
            }
        };
        Ok(value.trim_end_matches(['\r', '\n']).to_owned())
    }
}

/// A function that returns the value of a secret.
pub type Reader<'a> = &'a dyn Fn(&Secret) -> Result<String>;

/// Replaces each [`Secret`] in the settings of a queue with its value.
pub fn resolve(queue: &mut Value, read: Reader<'_>) -> Result<()> {
    if let Some(secret) = queue.pointer_mut("/push/secret") {
        replace(secret, read).context("`push.secret`")?;
    }
    if let Some(url) = queue.pointer_mut("/push/url").filter(|url| !url.is_string()) {
        replace(url, read).context("`push.url`")?;
    }

    let headers = queue.pointer_mut("/push/headers").and_then(Value::as_object_mut);
    for (name, value) in headers.into_iter().flatten().filter(|(_, value)| !value.is_string()) {
        replace(value, read).with_context(|| format!("`push.headers.{name}`"))?;
    }
    Ok(())
}

fn replace(value: &mut Value, read: Reader<'_>) -> Result<()> {
    let Ok(secret) = serde_json::from_value::<Secret>(value.take()) else { bail!("{EXPECTED}") };
    let text = read(&secret)?;
    // The server would take an empty value for a request to keep the current one.
    ensure!(!text.is_empty(), "the secret must not be empty");
    *value = Value::String(text);
    Ok(())
}

/// Returns whether push settings have a value that the server does not report, and that a plan therefore cannot compare.
pub fn are_given(push: &v1::PushSettings) -> bool {
    let has_query = push.url.contains('?') && !push.url.ends_with(HIDDEN_QUERY);
    has_query || !push.secret.is_empty() || push.headers.values().any(|value| !value.is_empty())
}

/// Returns whether push settings rely on a value that only an existing queue can have.
pub fn are_omitted(push: &v1::PushSettings) -> bool {
    let lacks_secret = push.secret.is_empty() && !push.unsigned;
    lacks_secret || push.url.ends_with(HIDDEN_QUERY) || push.headers.values().any(String::is_empty)
}
