//! The JSON Schema of a file.

use serde_json::{Map, Value, json};
use utoipa::{PartialSchema as _, ToSchema};

use crate::file::Document;
use crate::forms::Amqp;
use crate::secrets::Secret;

/// Returns the JSON Schema of the files that [`File::read`](crate::File::read) accepts.
pub fn json_schema() -> String {
    let mut named = Vec::new();
    <Document as ToSchema>::schemas(&mut named);
    <Amqp as ToSchema>::schemas(&mut named);
    let mut types: Map<String, Value> = named.into_iter().map(|(name, schema)| (name, json!(schema))).collect();
    types.insert("Amqp".to_owned(), json!(Amqp::schema()));
    types.insert("Secret".to_owned(), json!(Secret::schema()));

    let mut types = Value::Object(types);
    add_file_fields(&mut types);

    let mut schema = json!(Document::schema());
    schema["$schema"] = json!("https://json-schema.org/draft/2020-12/schema");
    schema["title"] = json!("Dwell file");
    schema["$defs"] = types;
    format!("{schema:#}").replace("#/components/schemas/", "#/$defs/")
}

/// Adds what a file accepts beyond the forms of the HTTP API.
fn add_file_fields(types: &mut Value) {
    types["QueueSettings"]["properties"]["amqp"] = json!({ "$ref": "#/$defs/Amqp" });
    types["ScheduleDefinition"]["properties"]["paused"] =
        json!({ "type": "boolean", "description": "If true, the schedule is created paused." });

    let secret = json!({ "$ref": "#/$defs/Secret" });
    let text_or_secret = json!([{ "type": "string" }, secret]);
    let push = &mut types["PushSettings"]["properties"];
    push["secret"] = secret;
    push["url"] = json!({ "description": push["url"]["description"], "oneOf": text_or_secret });
    push["headers"]["additionalProperties"] = json!({ "oneOf": text_or_secret });
}

#[cfg(test)]
mod tests {
    use dwell_proto::settings::FIELDS;

    use super::*;

    #[test]
    fn the_file_schema_reference_is_up_to_date() {
        dwell_test_support::docs::assert_generated("reference/apply.schema.json", &json_schema());
    }

    #[test]
    fn the_schema_has_every_queue_setting_and_every_type_that_it_refers_to() {
        let text = json_schema();
        let schema: Value = serde_json::from_str(&text).unwrap();
        let types = &schema["$defs"];

        for field in FIELDS {
            assert!(types["QueueSettings"]["properties"][field.trim_end_matches("_ms")].is_object(), "{field}");
        }
        for reference in text.split("#/$defs/").skip(1) {
            let name = reference.split('"').next().unwrap();
            assert!(types[name].is_object(), "{name}");
        }
    }
}
