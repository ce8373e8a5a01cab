//! Conversions and comparisons of the untyped form of a file.

use std::collections::BTreeSet;

use anyhow::{Result, anyhow};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Converts a value to a type. An error names the field.
pub fn parse<T: DeserializeOwned>(value: Value) -> Result<T> {
    serde_path_to_error::deserialize(value).map_err(|error| anyhow!("{error}"))
}

/// Converts a type to a value, without the fields that are null or false.
pub fn tidy(form: impl Serialize) -> Value {
    let mut value = json!(form);
    remove_unset(&mut value);
    value
}

fn remove_unset(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !matches!(field, Value::Null | Value::Bool(false)));
            fields.values_mut().for_each(remove_unset);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_unset),
        _ => {}
    }
}

/// Returns the names of the fields in which two objects differ.
pub fn differing_fields<'a>(current: &'a Value, wanted: &'a Value) -> BTreeSet<&'a str> {
    let names = [current, wanted].into_iter().filter_map(Value::as_object).flat_map(|fields| fields.keys());
    names.map(String::as_str).filter(|name| current[*name] != wanted[*name]).collect()
}

/// Describes each difference between two objects, as in `settings.message_ttl: "5s" -> "1m"`.
pub fn differences(current: &Value, wanted: &Value) -> Vec<String> {
    differing_fields(current, wanted).into_iter().flat_map(|name| field_differences(name, current, wanted)).collect()
}

/// Like [`differences`], for a single field.
pub fn field_differences(name: &str, current: &Value, wanted: &Value) -> Vec<String> {
    let current = &current[name];
    let wanted = &wanted[name];
    if current.is_object() && wanted.is_object() {
        return differences(current, wanted).into_iter().map(|difference| format!("{name}.{difference}")).collect();
    }

    // A list can be long, so only the entries that come and go are shown.
    if current.is_array() || wanted.is_array() {
        let [current, wanted] = [current, wanted].map(|list| list.as_array().map(Vec::as_slice).unwrap_or_default());
        let removed = current.iter().filter(|item| !wanted.contains(item));
        let added = wanted.iter().filter(|item| !current.contains(item));
        let removed = removed.map(|item| format!("{name}: without {}", text(item)));
        return removed.chain(added.map(|item| format!("{name}: with {}", text(item)))).collect();
    }
    vec![format!("{name}: {} -> {}", text(current), text(wanted))]
}

fn text(value: &Value) -> String {
    const BYTES_MAX: usize = 100;

    let text = if value.is_null() { "none".to_owned() } else { value.to_string() };
    if text.len() <= BYTES_MAX { text } else { format!("{}...", &text[..text.floor_char_boundary(BYTES_MAX)]) }
}
