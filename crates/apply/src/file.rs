//! Reading a file.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow};
use dwell_http::resources::{CalendarDefinition, QueueSettings, ScheduleDefinition};
use dwell_proto::v1;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use utoipa::ToSchema;

use crate::forms::{Amqp, Binding, Exchange, Policy};
use crate::json::parse;
use crate::object::Object;
use crate::secrets::{self, Reader, Secret};

/// The objects of one namespace, for `dwell apply`.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Document {
    /// The name under which the namespace records what this file has declared. Never change it.
    pub name: String,
    /// The version of this file. Increase it with every change. A lower version than the last applied one has no effect.
    pub version: u32,
    /// The calendars, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, CalendarDefinition>)]
    pub calendars: BTreeMap<String, Value>,
    /// The policies, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, Policy>)]
    pub policies: BTreeMap<String, Value>,
    /// The operator policies, by name. They apply in addition to a policy, and cap its limits.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, Policy>)]
    pub operator_policies: BTreeMap<String, Value>,
    /// The exchanges, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, Exchange>)]
    pub exchanges: BTreeMap<String, Value>,
    /// The queues, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, QueueSettings>)]
    pub queues: BTreeMap<String, Value>,
    /// The bindings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<Binding>)]
    pub bindings: Vec<Value>,
    /// The schedules, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, ScheduleDefinition>)]
    pub schedules: BTreeMap<String, Value>,
}

/// A file whose secrets have been read.
pub struct File {
    pub(crate) name: String,
    pub(crate) version: u32,
    /// A hash of the content, which ignores comments, layout and the values of secrets.
    pub(crate) digest: String,
    /// The objects, each after those that it needs.
    pub(crate) objects: Vec<Object>,
}

impl File {
    /// Reads a YAML or JSON file, and the secrets that it names.
    ///
    /// # Errors
    /// Fails if the file or a secret cannot be read, or if the file does not follow the schema.
    pub fn read(path: &Path) -> Result<File> {
        let text = fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
        let directory = path.parent().unwrap_or(Path::new(""));
        File::parse(&text, &|secret: &Secret| secret.read(directory)).with_context(|| path.display().to_string())
    }

    pub(crate) fn parse(text: &str, read: Reader<'_>) -> Result<File> {
        // A snippet could show a secret that somebody has written into the file.
        let options = serde_saphyr::options! { strict_booleans: true, with_snippet: false };
        let value: Value = serde_saphyr::from_str_with_options(text, options).map_err(|error| anyhow!("{error}"))?;
        let digest = hex::encode(Sha256::digest(value.to_string()));
        let document: Document = parse(value)?;

        let mut objects = section("calendars", document.calendars, calendar)?;
        objects.extend(section("policies", document.policies, |name, value| policy(name, value, false))?);
        objects
            .extend(section("operator_policies", document.operator_policies, |name, value| policy(name, value, true))?);
        objects.extend(section("exchanges", document.exchanges, exchange)?);
        objects.extend(section("queues", document.queues, |name, value| queue(name, value, read))?);
        for (index, value) in document.bindings.into_iter().enumerate() {
            let binding = parse::<Binding>(value).and_then(Binding::into_binding);
            objects.push(Object::Binding(binding.with_context(|| format!("bindings[{index}]"))?));
        }
        objects.extend(section("schedules", document.schedules, schedule)?);

        Ok(File { name: document.name, version: document.version, digest, objects })
    }
}

fn section(
    section: &str,
    entries: BTreeMap<String, Value>,
    convert: impl Fn(String, Value) -> Result<Object>,
) -> Result<Vec<Object>> {
    let convert = |(name, value): (String, Value)| {
        let path = format!("{section}.{name}");
        convert(name, value).context(path)
    };
    entries.into_iter().map(convert).collect()
}

fn calendar(name: String, value: Value) -> Result<Object> {
    Ok(Object::Calendar(name, parse::<CalendarDefinition>(value)?.into()))
}

fn policy(name: String, value: Value, operator: bool) -> Result<Object> {
    Ok(Object::Policy(Box::new(parse::<Policy>(value)?.into_policy(name, operator))))
}

fn exchange(name: String, value: Value) -> Result<Object> {
    Ok(Object::Exchange(name, parse::<Exchange>(value)?.into_settings()))
}

fn queue(name: String, mut value: Value, read: Reader<'_>) -> Result<Object> {
    secrets::resolve(&mut value, read)?;
    let amqp: Option<Amqp> = parse(take(&mut value, "amqp")).context("amqp")?;

    let values = v1::QueueSettings::from(parse::<QueueSettings>(value)?);
    let mut settings = dwell_client::QueueSettings::from(values);
    if let Some(amqp) = amqp {
        settings = amqp.add_to(settings);
    }
    Ok(Object::Queue(name, Box::new(settings)))
}

fn schedule(name: String, mut value: Value) -> Result<Object> {
    let paused: Option<bool> = parse(take(&mut value, "paused")).context("paused")?;
    Ok(Object::Schedule { name, definition: Box::new(schedule_definition(value)?), paused: paused.unwrap_or_default() })
}

pub fn schedule_definition(value: Value) -> Result<v1::ScheduleDefinition> {
    v1::ScheduleDefinition::try_from(parse::<ScheduleDefinition>(value)?).map_err(|problem| anyhow!(problem.detail))
}

/// Removes a field that the form of the HTTP API lacks. Returns null if it is absent.
fn take(object: &mut Value, field: &str) -> Value {
    object.as_object_mut().and_then(|fields| fields.remove(field)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(objects: &str, secret: &str) -> Result<File, String> {
        let text = format!("name: shop\nversion: 1\n{objects}");
        File::parse(&text, &|_: &Secret| Ok(secret.to_owned())).map_err(|error| format!("{error:#}"))
    }

    fn problem(objects: &str) -> String {
        read(objects, "").err().unwrap()
    }

    #[test]
    fn an_error_names_the_object_and_the_field() {
        assert!(problem("queues: {jobs: {backoff: {base: soon}}}").starts_with("queues.jobs: backoff.base: must be"));
        assert!(problem("queues: {jobs: {atempts_max: 3}}").contains("unknown field `atempts_max`"));
        assert!(problem("queus: {}").contains("unknown field `queus`"));
        assert!(problem("bindings: [{exchange: events}]").starts_with("bindings[0]: set exactly one"));
        assert!(problem("queues: {jobs: {}, jobs: {}}").contains("jobs"));
    }

    #[test]
    fn secrets_reach_the_settings_but_not_the_digest() {
        let objects = "queues: {hooks: {push: {url: {env: U}, secret: {file: s}, headers: {a: {env: A}, b: plain}}}}";
        let file = read(objects, "hidden").unwrap();
        let Object::Queue(_, settings) = &file.objects[0] else { panic!("expected a queue") };
        let push = settings.values().push.as_ref().unwrap();

        assert_eq!([&push.url, &push.secret, &push.headers["a"]], ["hidden"; 3]);
        assert_eq!(push.headers["b"], "plain");
        assert_eq!(file.digest, read(&format!("# A comment.\n{objects}"), "rotated").unwrap().digest);
    }

    #[test]
    fn a_literal_or_empty_secret_is_refused_without_being_quoted() {
        let literal = problem("queues: {hooks: {push: {url: 'https://a', secret: whsec_abc}}}");
        assert!(literal.contains("{env: NAME}") && !literal.contains("whsec_abc"), "{literal}");
        assert!(problem("queues: {hooks: {push: {url: 'https://a', secret: {env: S}}}}").contains("must not be empty"));
    }
}
