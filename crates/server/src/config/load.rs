//! Loads the configuration from a TOML file, `DWELL_*` variables and flags.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use dwell_consensus::types::NodeId;
use figment::Figment;
use figment::providers::{Env, Format, Serialized, Toml};
use figment::value::{Dict, Value};
use serde::Serialize;

use super::check::{self, Problem};
use super::member::Member;
use super::render;
use super::settings::{Config, SETTINGS, Setting};

/// The settings given as command-line flags. A `None` field falls back to the environment, the file or the default.
#[derive(Debug, Clone, Default, Serialize)]
pub struct ConfigOverrides {
    /// See [`Config::node_id`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_id: Option<NodeId>,
    /// See [`Config::data_dir`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_dir: Option<PathBuf>,
    /// See [`Config::cluster_id_file`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id_file: Option<PathBuf>,
    /// See [`Config::client_address`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_address: Option<SocketAddr>,
    /// See [`Config::amqp_address`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub amqp_address: Option<SocketAddr>,
    /// See [`Config::peer_address`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer_address: Option<SocketAddr>,
    /// See [`Config::http_address`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http_address: Option<SocketAddr>,
    /// See [`Config::api_address`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_address: Option<SocketAddr>,
    /// See [`Config::members`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members: Option<Vec<Member>>,
    /// See [`Config::join`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub join: Option<bool>,
    /// See [`Config::allow_insecure`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_insecure: Option<bool>,
}

/// An error from loading or validating the configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The configuration file could not be read or parsed, or a setting has a value of the wrong type.
    #[error("failed to read the configuration: {0}")]
    Read(#[from] Box<figment::Error>),
    /// The configuration has unknown keys or invalid values.
    #[error("{}", check::lines(.0))]
    Problems(Vec<Problem>),
}

/// The value of a setting, and its source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EffectiveSetting {
    /// The name of the setting.
    pub key: &'static str,
    /// The value in TOML syntax, or `None` if the setting is unset.
    pub value: Option<String>,
    /// The source of the value: `default`, a file path, an environment variable name, or `flag`.
    pub source: String,
}

/// Environment variables that belong to other Dwell programs. The server ignores them.
const OTHER_VARIABLES: [&str; 6] =
    ["DWELL_SERVER", "DWELL_NAMESPACE", "DWELL_BINARY", "DWELL_TLS_CA", "DWELL_TLS_CERTIFICATE", "DWELL_TLS_KEY"];

impl Config {
    /// Reads the configuration from all its sources and checks it.
    pub fn load(file: Option<&Path>, overrides: ConfigOverrides) -> Result<Config, ConfigError> {
        Config::load_with_sources(file, overrides).map(|(config, _)| config)
    }

    /// Loads and validates the configuration, and also returns the value and source of every setting.
    pub fn load_with_sources(
        file: Option<&Path>,
        overrides: ConfigOverrides,
    ) -> Result<(Config, Vec<EffectiveSetting>), ConfigError> {
        let mut unknown = misspelled_variables(std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()));
        let mut figment = Figment::from(Serialized::defaults(Config::default()));
        if let Some(file) = file {
            let content = Figment::from(Toml::file(file).search(false).required(true));
            unknown.extend(unknown_keys(&content.extract::<Dict>().map_err(Box::new)?, file));
            figment = figment.merge(content);
        }
        if !unknown.is_empty() {
            return Err(ConfigError::Problems(unknown));
        }
        // Keep only known settings, because Dwell clients also use environment variables that start with `DWELL_`.
        let environment = Env::prefixed("DWELL_").filter(|key| find(&key.as_str().to_lowercase()).is_some());
        let figment = figment.merge(environment).merge(Serialized::defaults(overrides));
        let config: Config = resolve_durations(figment.clone())?.extract().map_err(Box::new)?;
        let problems = config.problems();
        if !problems.is_empty() {
            return Err(ConfigError::Problems(problems));
        }
        let values = render::values(&config);
        let effective = |setting: &'static Setting| EffectiveSetting {
            key: setting.key,
            value: values.get(setting.key).and_then(render::to_toml),
            source: source_of(&figment, setting.key),
        };
        let effective = SETTINGS.iter().map(effective).collect();
        Ok((config, effective))
    }
}

/// Converts durations that are given as text, such as `"5s"`, to milliseconds. Rounds up, because 0 disables some
/// settings.
fn resolve_durations(mut figment: Figment) -> Result<Figment, ConfigError> {
    let mut problems = Vec::new();
    for key in SETTINGS.iter().map(|setting| setting.key).filter(|key| key.contains("_ms")) {
        let Ok(Value::String(_, text)) = figment.find_value(key) else { continue };
        match dwell_proto::duration::parse(&text) {
            Ok(duration) => {
                let milliseconds = u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
                figment = figment.merge(Serialized::default(key, milliseconds));
            }
            Err(error) => problems.push(Problem { field: key.to_owned(), problem: format!("{error} (got `{text}`)") }),
        }
    }
    if problems.is_empty() { Ok(figment) } else { Err(ConfigError::Problems(problems)) }
}

/// Returns the source of a setting's value: `default`, a file path, an environment variable name, or `flag`.
fn source_of(figment: &Figment, key: &str) -> String {
    let Some(metadata) = figment.find_metadata(key) else { return "default".into() };
    match &metadata.source {
        Some(figment::Source::File(path)) => path.display().to_string(),
        _ if metadata.name.contains("environment") => format!("DWELL_{}", key.to_uppercase()),
        _ if metadata.name.ends_with("ConfigOverrides") => "flag".into(),
        _ => "default".into(),
    }
}

fn unknown_keys(content: &Dict, file: &Path) -> Vec<Problem> {
    let unknown = content.keys().filter(|key| find(key).is_none());
    let problem = |key: &String| {
        let meant = closest(key).map_or_else(String::new, |meant| format!(": did you mean `{meant}`?"));
        Problem { field: key.clone(), problem: format!("in {} is not a known setting{meant}", file.display()) }
    };
    unknown.map(problem).collect()
}

/// Returns the `DWELL_*` variables that look like misspelled settings.
///
/// Other unknown variables are ignored. They may belong to other Dwell programs, or be set by Kubernetes for a service
/// named `dwell` (`DWELL_PORT`, `DWELL_SERVICE_HOST`, `DWELL_PORT_7600_TCP_ADDR`).
pub(super) fn misspelled_variables(names: impl Iterator<Item = String>) -> Vec<Problem> {
    let typo = |name: String| {
        let key = name.strip_prefix("DWELL_")?.to_lowercase();
        if find(&key).is_some() || OTHER_VARIABLES.contains(&name.as_str()) {
            return None;
        }
        let meant = closest(&key)?.to_uppercase();
        let problem = format!("in the environment is not a known setting: did you mean `DWELL_{meant}`?");
        Some(Problem { field: name, problem })
    };
    names.filter_map(typo).collect()
}

fn find(key: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.key == key)
}

/// Returns the setting most similar to `key`, if it is close enough to suggest.
pub(super) fn closest(key: &str) -> Option<&'static str> {
    let distance = |setting: &Setting| strsim::damerau_levenshtein(setting.key, key);
    let closest = SETTINGS.iter().min_by_key(|setting| distance(setting))?;
    // The allowed edit distance grows with the key's length, so that unrelated short keys do not match.
    (distance(closest) <= 1 + key.len() / 6).then_some(closest.key)
}
