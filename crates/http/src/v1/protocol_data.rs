//! Preserves the message fields that have no JSON form, so that editing a schedule does not erase them.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use dwell_proto::v1;
use prost::Message as _;

use crate::json::present;
use crate::problem::{Problem, Result};

/// Encodes those fields, or returns `None` if none of them is set.
pub fn extract(publish: &v1::PublishMessage) -> Option<String> {
    let v1::PublishMessage { message, mandatory, independent, .. } = publish.clone();
    let v1::Message { properties, header_types, .. } = message.unwrap_or_default();
    let message = present(v1::Message { properties, header_types, ..Default::default() });
    let kept = v1::PublishMessage { message, mandatory, independent, ..Default::default() };
    present(BASE64_STANDARD.encode(kept.encode_to_vec()))
}

/// Adds the fields that [`extract`] encoded to a message.
pub fn restore(publish: v1::PublishMessage, data: Option<String>) -> Result<v1::PublishMessage> {
    let bytes = BASE64_STANDARD.decode(data.unwrap_or_default()).ok();
    let v1::PublishMessage { message, mandatory, independent, .. } = bytes
        .and_then(|bytes| v1::PublishMessage::decode(&*bytes).ok())
        .ok_or_else(|| Problem::invalid_field("protocol_data", "must be a value from an earlier response"))?;
    let v1::Message { properties, mut header_types, .. } = message.unwrap_or_default();
    let content = publish.message.unwrap_or_default();
    header_types.retain(|name, _| content.headers.contains_key(name));
    let message = Some(v1::Message { properties, header_types, ..content });
    Ok(v1::PublishMessage { message, mandatory, independent, ..publish })
}
