//! Renders the settings as TOML, and generates the example file and the configuration reference.

use std::fmt::Write as _;

use figment::value::{Dict, Value};

use super::settings::{Config, GIB, HOUR_MS, MIB, SETTINGS, Setting, TIB};

const EXAMPLE_HEADER: &str = "\
# Example configuration for `dwell server`. Each commented-out value is the default, or an example if the
# setting has no default. Every setting is also an environment variable, such as DWELL_NODE_ID for node_id.
# Environment variables override this file, and command-line flags override both.
";

/// Returns the values of all settings, by key.
pub(super) fn values(config: &Config) -> Dict {
    match Value::serialize(config) {
        Ok(Value::Dict(_, values)) => values,
        _ => Dict::new(),
    }
}

/// Formats a value in TOML syntax. Returns `None` for an unset value or an empty list.
pub(super) fn to_toml(value: &Value) -> Option<String> {
    match value {
        Value::String(_, text) => Some(format!("{text:?}")),
        Value::Bool(_, is) => Some(is.to_string()),
        // All numeric settings are unsigned integers.
        Value::Num(_, number) => number.to_u128().map(|number| number.to_string()),
        Value::Array(_, items) if items.is_empty() => None,
        Value::Array(_, items) => {
            Some(format!("[{}]", items.iter().filter_map(to_toml).collect::<Vec<_>>().join(", ")))
        }
        Value::Dict(_, fields) => {
            let fields = fields.iter().filter_map(|(key, value)| Some(format!("{key} = {}", to_toml(value)?)));
            Some(format!("{{ {} }}", fields.collect::<Vec<_>>().join(", ")))
        }
        Value::Char(..) | Value::Empty(..) => None,
    }
}

/// Returns an example configuration file in which every setting is documented and commented out.
pub fn example() -> String {
    let defaults = values(&Config::default());
    let mut text = EXAMPLE_HEADER.to_owned();
    for setting in SETTINGS {
        let default = defaults.get(setting.key).and_then(to_toml);
        let note = if default.is_none() { " Default: none." } else { "" };
        let limits = range(setting).map(|range| format!(" Range: {range}.")).unwrap_or_default();
        text.push('\n');
        for line in wrapped(&format!("{}{note}{limits}", setting.about)) {
            let _ = writeln!(text, "# {line}");
        }
        let _ = writeln!(
            text,
            "#{} = {}",
            setting.key,
            default.unwrap_or_else(|| setting.example.unwrap_or_default().to_owned())
        );
    }
    text
}

/// Describes the valid range of a numeric setting.
fn range(setting: &Setting) -> Option<String> {
    let limits = setting.limits.as_ref()?;
    let min = quantity(setting.key, *limits.start());
    let max = quantity(setting.key, *limits.end());
    Some(if *limits.end() < i64::MAX as u64 { format!("{min} to {max}") } else { format!("{min} or greater") })
}

/// Formats a numeric setting. Appends a human-readable form if the value is an exact multiple of a larger unit, as in
/// `8388608 (8 MiB)`.
pub(super) fn quantity(key: &str, number: u64) -> String {
    let units: &[(u64, &str)] = if key.contains("bytes") {
        &[(TIB, "TiB"), (GIB, "GiB"), (MIB, "MiB"), (1024, "KiB")]
    } else if key.contains("_ms") {
        &[(24 * HOUR_MS, "d"), (HOUR_MS, "h"), (60_000, "min"), (1000, "s")]
    } else {
        &[]
    };
    match units.iter().find(|(unit, _)| number > 0 && number.is_multiple_of(*unit)) {
        Some((unit, name)) => format!("{number} ({} {name})", number / unit),
        None => number.to_string(),
    }
}

/// Wraps `text` to lines of at most 110 bytes.
fn wrapped(text: &str) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split_whitespace() {
        let line = lines.last_mut();
        match line {
            Some(line) if line.is_empty() => line.push_str(word),
            Some(line) if line.len() + word.len() < 110 => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use dwell_test_support::docs::assert_generated;

    use super::*;

    const INTRODUCTION: &str = "\
# Configuration

`dwell server` reads its settings from these sources. Each one overrides those before it:

1. Built-in defaults.
2. A TOML file, passed with `--config FILE`.
3. Environment variables: `DWELL_` followed by the key in upper case, such as `DWELL_NODE_ID` for `node_id`.
4. [Command-line flags](cli.md), which exist for the most common settings.

Sizes are integers in bytes. A duration is an integer in milliseconds, or a
[string with a unit](../concepts/time.md#durations) such as `\"5s\"`. `dwell server --print-example` prints an
annotated [example file](../dwell.example.toml).

By default, a node listens only on loopback. To accept remote connections, configure [TLS](../operations/tls.md) and
[authentication](../operations/users.md), or set [`allow_insecure`](#allow_insecure) on a trusted network.

## Checking a configuration

Run `dwell server --check-config` with the same file, environment and flags as the server. It prints each value with
its source, and checks that the certificates and the data directory are usable. It writes nothing, and exits with an
error that lists the problems it found.

An unknown key in the file is an error, and so is an environment variable that looks like a misspelled setting. The
error suggests the closest match. Other `DWELL_*` variables are ignored, such as those of the client and those that
Kubernetes sets for a service named `dwell`.

## Settings
";

    #[test]
    fn numbers_have_limits_and_unset_settings_have_examples() {
        let values = values(&Config::default());
        for setting in SETTINGS {
            let value = &values[setting.key];
            assert_eq!(
                value.to_u128().is_some(),
                setting.limits.is_some(),
                "{}: a setting must have limits if and only if it is numeric",
                setting.key
            );
            assert!(to_toml(value).is_some() || setting.example.is_some(), "{}: needs an example", setting.key);
            assert!(setting.about.ends_with('.'), "{}", setting.key);
        }
    }

    /// Renders the configuration reference page.
    fn reference() -> String {
        let defaults = values(&Config::default());
        let mut text = INTRODUCTION.to_owned();
        for setting in SETTINGS {
            let value = &defaults[setting.key];
            let default = match value.to_u128() {
                Some(number) => quantity(setting.key, u64::try_from(number).unwrap()),
                None => to_toml(value).map_or_else(|| "none".to_owned(), |value| format!("`{value}`")),
            };
            let words: Vec<String> = setting.about.split_whitespace().map(link_page).collect();
            let about = wrapped(&words.join(" ")).join("\n");
            let _ = writeln!(text, "\n### `{}`\n\n{about}\n\n- Default: {default}", setting.key);
            if let Some(range) = range(setting) {
                let _ = writeln!(text, "- Range: {range}");
            }
            if let Some(example) = setting.example {
                let _ = writeln!(text, "- Example: `{example}`");
            }
            let _ = writeln!(text, "- Environment variable: `DWELL_{}`", setting.key.to_uppercase());
        }
        text
    }

    /// Converts a `docs/` path at the end of a sentence to a Markdown link. Returns any other word unchanged.
    fn link_page(word: &str) -> String {
        let page = word.strip_prefix("docs/").and_then(|path| path.strip_suffix(".md."));
        page.map_or_else(|| word.to_owned(), |page| format!("[{page}](../{page}.md)."))
    }

    #[test]
    fn the_configuration_reference_is_up_to_date() {
        assert_generated("dwell.example.toml", &example());
        assert_generated("reference/configuration.md", &reference());
    }
}
