//! Converts requests and responses to JSON of bounded size, without secrets or message content.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::Bytes;
use dwell_machine::hide_query;
use dwell_machine::limits::MUTATE_HANDLES_MAX;
use dwell_proto::FILE_DESCRIPTOR_SET;
use prost::Name;
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, Value as Field};
use serde_json::{Value, json};

use crate::status::truncate;

/// The length at which a string is cut. Each field has its own limit, so that padding one cannot hide another.
const TEXT_BYTES_MAX: usize = 1024;
/// The size after which the remaining elements of a list or map are only counted.
const COLLECTION_BYTES_MAX: usize = 2048;
/// A string whose field name contains one of these words is never logged.
const SECRET_WORDS: [&str; 4] = ["password", "secret", "token", "digest"];
/// Fields that are never logged either. A worker's error often quotes the body, a token settles a lease, and push
/// headers are credentials.
const PRIVATE_FIELDS: [&str; 4] = [
    "dwell.v1.NackRequest.error",
    "dwell.v1.NackRequest.stack_trace",
    "dwell.v1.Lease.token",
    "dwell.v1.PushSettings.headers",
];
const REDACTED: &str = "(redacted)";

static SCHEMA: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(FILE_DESCRIPTOR_SET).unwrap_or_default());

/// Returns the fields of `message` that are set, under their protobuf names.
pub fn of<M: Name>(message: &M) -> Value {
    of_encoded(&M::full_name(), message.encode_to_vec().into()).unwrap_or_default()
}

/// Returns `text`, shortened if necessary.
pub fn text(text: &str) -> String {
    match truncate(text, TEXT_BYTES_MAX) {
        start if start.len() < text.len() => format!("{start}… ({} bytes)", text.len()),
        _ => text.to_owned(),
    }
}

fn of_encoded(type_name: &str, encoded: Bytes) -> Option<Value> {
    Some(object(&DynamicMessage::decode(SCHEMA.get_message_by_name(type_name)?, encoded).ok()?))
}

fn object(message: &DynamicMessage) -> Value {
    Value::Object(message.fields().map(|(field, content)| (field.name().to_owned(), value(&field, content))).collect())
}

fn value(field: &FieldDescriptor, content: &Field) -> Value {
    match content {
        Field::Bytes(_) => json!(REDACTED),
        _ if PRIVATE_FIELDS.contains(&field.full_name()) => json!(REDACTED),
        Field::Map(_) if field.parent_message().full_name() == "dwell.v1.Message" => json!(REDACTED),
        Field::String(_) if SECRET_WORDS.iter().any(|word| field.name().contains(word)) => json!(REDACTED),
        Field::String(it) if field.name() == "url" && has_credentials(it) => json!(REDACTED),
        Field::String(it) if field.name() == "url" => json!(text(&hide_query(it))),
        Field::String(it) => json!(text(it)),
        Field::Bool(it) => json!(it),
        Field::I32(it) => json!(it),
        Field::I64(it) => json!(it),
        Field::U32(it) => json!(it),
        Field::U64(it) => json!(it),
        Field::F32(it) => json!(it),
        Field::F64(it) => json!(it),
        Field::EnumNumber(number) => {
            let known = field.kind().as_enum().and_then(|it| it.get_value(*number));
            known.map_or(json!(number), |it| json!(it.name()))
        }
        Field::Message(it) => object(it),
        // These numbers are all that identifies the affected messages.
        Field::List(items) if field.name() == "sequences" && items.len() <= MUTATE_HANDLES_MAX => {
            items.iter().map(|item| value(field, item)).collect()
        }
        Field::List(items) => {
            let (shown, rest) = fitting(items.iter().map(|item| value(field, item)));
            Value::Array(shown.into_iter().chain(rest).collect())
        }
        Field::Map(entries) => {
            let sorted: BTreeMap<_, _> = entries.iter().filter_map(|(key, it)| Some((key.as_str()?, it))).collect();
            let (shown, rest) = fitting(sorted.into_iter().map(|(key, item)| (text(key), value(field, item))));
            Value::Object(shown.into_iter().chain(rest.map(|rest| ("…".to_owned(), rest))).collect())
        }
    }
}

/// Returns whether a URL has a user or password. Such a URL is refused, so redacting it hides no destination.
fn has_credentials(url: &str) -> bool {
    url.split(['/', '?', '#']).nth(2).is_some_and(|authority| authority.contains('@'))
}

/// Returns the first elements of a collection, and a note that counts the others.
fn fitting<T: serde::Serialize>(mut items: impl ExactSizeIterator<Item = T>) -> (Vec<T>, Option<Value>) {
    let mut shown = Vec::new();
    let mut bytes = 0;
    while bytes < COLLECTION_BYTES_MAX
        && let Some(item) = items.next()
    {
        bytes += 1 + serde_json::to_vec(&item).map_or(0, |encoded| encoded.len());
        shown.push(item);
    }
    (shown, (items.len() > 0).then(|| json!(format!("({} more)", items.len()))))
}

#[cfg(test)]
mod tests {
    use dwell_proto::v1;

    use super::*;

    #[test]
    fn secrets_and_message_content_are_redacted() {
        let request = v1::AddUserRequest {
            user: "ada".into(),
            password: "private".into(),
            rabbitmq_password_hash: "private".into(),
            administrator: true,
            ..Default::default()
        };
        let expected = json!({
            "user": "ada", "password": REDACTED, "rabbitmq_password_hash": REDACTED, "administrator": true,
        });
        assert_eq!(of(&request), expected);
        let push = v1::PushSettings {
            url: "https://host/?private".into(),
            secret: "private".into(),
            headers: [("authorization".into(), "private".into())].into(),
            ..Default::default()
        };
        assert_eq!(of(&push), json!({ "url": "https://host/?...", "secret": REDACTED, "headers": REDACTED }));
        let declared = v1::DeclareQueueResponse { push_secret: "private".into(), ..Default::default() };
        let updated = v1::UpdateQueueResponse { push_secret: "private".into(), ..Default::default() };
        assert!(!format!("{push:?} {declared:?} {updated:?} {} {}", of(&declared), of(&updated)).contains("private"));
        for (url, logged) in [("https://ada:private@host/", REDACTED), ("https://host?@", "https://host?...")] {
            assert_eq!(of(&v1::PushSettings { url: url.into(), ..Default::default() }), json!({ "url": logged }));
        }
        let headers = [("card".into(), "private".into())].into();
        let message = v1::Message { body: "private".into(), headers, message_id: "m".into(), ..Default::default() };
        assert_eq!(of(&message), json!({ "body": REDACTED, "headers": REDACTED, "message_id": "m" }));
        let leases = vec![v1::Lease { sequence: 1, token: 2 }];
        let [error, stack_trace] = ["private"; 2].map(String::from);
        let nack = v1::NackRequest { leases, error, stack_trace, ..Default::default() };
        let leases = json!([{ "sequence": 1, "token": REDACTED }]);
        assert_eq!(of(&nack), json!({ "leases": leases, "error": REDACTED, "stack_trace": REDACTED }));
    }

    #[test]
    fn padding_is_cut_without_hiding_other_fields() {
        let headers = (0..100).map(|number| (number.to_string(), "é".repeat(10_000))).collect();
        let states = vec![v1::MessageState::Ready.into(); 10_000];
        let shown = of(&v1::Filter { states, headers, priority_min: 3, ..Default::default() });
        assert!(shown.to_string().len() < 3 * COLLECTION_BYTES_MAX, "{shown}");
        assert_eq!(shown["states"][0], "MESSAGE_STATE_READY");
        assert_eq!(shown["headers"]["…"], "(98 more)");
        assert_eq!(shown["priority_min"], 3);
    }
}
