//! Binding arguments: `x-match` and the headers to match.

use std::hash::Hasher as _;

use dwell_client::Binding;
use siphasher::sip::SipHasher13;

use super::reader::text_argument;
use crate::codec::{Table, Value};
use crate::error::Failure;
use crate::headers::{stored_reason, to_header, typed_text};

/// Returns a digest of a binding's arguments, regardless of their order. In RabbitMQ, all arguments are part of a
/// binding's identity, even those that do not affect routing. The digest is stored, so it must not change between Dwell
/// versions.
pub fn binding_signature(arguments: &Table) -> String {
    let mut entries: Vec<_> =
        arguments.entries().map(|entry| (entry.name.to_vec(), typed_text(&entry.value))).collect();
    entries.sort();
    let mut hasher = SipHasher13::new();
    for (name, (kind, text)) in entries {
        for part in [name.as_slice(), &[kind as u8][..], text.as_bytes()] {
            hasher.write(&(part.len() as u64).to_be_bytes());
            hasher.write(part);
        }
    }
    format!("{:016x}", hasher.finish())
}

/// Adds the routing key and the header conditions to a binding.
pub fn binding_with_arguments(binding: Binding, routing_key: String, arguments: &Table) -> Result<Binding, Failure> {
    if let Some(value) = arguments.get("x-match").filter(|value| !matches!(value, Value::Text(_))) {
        let reason = format!("Invalid x-match field type {}; expected longstr", value.type_name());
        return Err(Failure::precondition(reason));
    }
    let (match_any, with_x) = match text_argument(arguments, "x-match").as_deref() {
        None | Some("all") => (false, false),
        Some("any") => (true, false),
        Some("all-with-x") => (false, true),
        Some("any-with-x") => (true, true),
        Some(other) => {
            let expected = "expected all, any, all-with-x, or any-with-x";
            return Err(Failure::precondition(format!("Invalid x-match field value {other}; {expected}")));
        }
    };
    let mut binding = Binding { routing_key, match_any, ..binding };
    for entry in arguments.entries() {
        let name = String::from_utf8_lossy(&entry.name).into_owned();
        if name == "x-match" || name.starts_with("x-") && !with_x {
            continue;
        }
        let (kind, text) = to_header(&entry.value);
        let text = if name.ends_with("-death-reason") { stored_reason(&text) } else { &text };
        binding = binding.typed_header(name, kind, text);
    }
    Ok(binding)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::TableWriter;

    #[test]
    fn signature_depends_on_the_arguments_but_not_on_their_order() {
        let signature = |arguments: &[(&str, &str)]| {
            let mut table = TableWriter::default();
            for &(name, value) in arguments {
                table.text(name, value);
            }
            binding_signature(&table.finish())
        };
        assert_eq!(signature(&[]), "d1fba762150c532c");
        assert_eq!(signature(&[("a", "1"), ("x-b", "2")]), signature(&[("x-b", "2"), ("a", "1")]));
        assert_ne!(signature(&[("x-b", "1")]), signature(&[("x-b", "2")]));
    }

    #[test]
    fn binding_matches_typed_headers() {
        let mut table = TableWriter::default();
        table.text("x-match", "any");
        table.integer("size", 5);
        table.text("x-own", "not looked at");
        let plain = Binding::to_queue("x", "q");
        let expected = plain.clone().typed_header("size", dwell_client::HeaderType::Integer, "5").match_any();
        assert_eq!(binding_with_arguments(plain, String::new(), &table.finish()), Ok(expected));
    }
}
