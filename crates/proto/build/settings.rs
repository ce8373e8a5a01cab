//! Generates the lists of queue settings that `src/settings.rs` describes.

use std::collections::BTreeMap;
use std::error::Error;

use heck::ToKebabCase as _;
use protox::prost_reflect::{DescriptorPool, EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor};

use crate::comments::comment;

/// Returns the generated source code.
pub fn generate(pool: &DescriptorPool) -> Result<String, Box<dyn Error>> {
    let root = pool.get_message_by_name("dwell.v1.QueueSettings").ok_or("`QueueSettings` is missing")?;
    let mut messages = BTreeMap::new();
    let mut enums = BTreeMap::new();
    let mut pending = vec![root.clone()];
    while let Some(message) = pending.pop() {
        messages.insert(message.name().to_owned(), message_entry(&message));
        for field in fields(&message) {
            match field.kind() {
                Kind::Message(inner) if !field.is_map() => pending.push(inner),
                Kind::Enum(inner) => enums.extend([(inner.name().to_owned(), enum_entry(&inner))]),
                _ => {}
            }
        }
    }
    let lists: [(&str, String); 4] = [
        ("settings_fields", fields(&root).map(|field| field.name().to_owned() + " ").collect()),
        ("settings_scalars", fields(&root).filter_map(scalar_entry).collect()),
        ("settings_messages", messages.into_values().collect()),
        ("settings_enums", enums.into_values().collect()),
    ];
    let macros = lists.map(|(name, entries)| {
        format!(
            "/// Passes a list to another macro. See [`settings`](crate::settings).\n#[macro_export]\n\
             macro_rules! {name} {{ ($callback:ident) => {{ $callback! {{\n{entries}}} }} }}\n"
        )
    });
    Ok(macros.concat())
}

/// Returns the fields that users set, which excludes the AMQP gateway's.
fn fields(message: &MessageDescriptor) -> impl Iterator<Item = FieldDescriptor> {
    message.fields().filter(|field| field.name() != "amqp")
}

fn scalar_entry(field: FieldDescriptor) -> Option<String> {
    let module = match field.kind() {
        Kind::Message(_) => return None,
        Kind::Enum(_) => "$crate::v1::",
        _ => "",
    };
    let name = field.name().trim_end_matches("_ms");
    let doc = comment(&field.parent_file(), field.path());
    Some(format!("{doc:?} {:?} {name} = {}: {module}{};\n", name.to_kebab_case(), field.name(), type_name(&field)))
}

fn message_entry(message: &MessageDescriptor) -> String {
    let file = message.parent_file();
    let entry = |field: FieldDescriptor| {
        let doc = comment(&file, field.path());
        let value = type_name(&field);
        let value = if doc.starts_with("Required.") { value } else { format!("Option<{value}>") };
        format!("{doc:?} {} = {}: [{value}];\n", field.name().trim_end_matches("_ms"), field.name())
    };
    let entries: String = fields(message).map(entry).collect();
    format!("{:?} {} {{\n{entries}}}\n", comment(&file, message.path()), message.name())
}

fn enum_entry(choice: &EnumDescriptor) -> String {
    format!("{:?} {};\n", comment(&choice.parent_file(), choice.path()), choice.name())
}

fn type_name(field: &FieldDescriptor) -> String {
    match &field.kind() {
        Kind::Message(entry) if field.is_map() && entry.fields().all(|part| part.kind() == Kind::String) => {
            "BTreeMap<String, String>"
        }
        Kind::String if field.is_list() => "Vec<String>",
        Kind::Int64 if field.name().ends_with("_until_ms") => "Timestamp",
        Kind::Int64 if field.name().ends_with("_ms") => "Duration",
        Kind::Bool => "bool",
        Kind::Int32 => "i32",
        Kind::Int64 => "i64",
        Kind::Uint32 => "u32",
        Kind::Uint64 => "u64",
        Kind::String => "String",
        Kind::Enum(choice) => choice.name(),
        Kind::Message(message) => message.name(),
        other => panic!("`{}` has the type {other:?}, which a queue setting cannot have", field.full_name()),
    }
    .to_owned()
}
