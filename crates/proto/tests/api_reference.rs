//! Generates `docs/reference/api.md` and `errors.md` from the comments in `proto/dwell/v1`.

use std::collections::BTreeMap;

use dwell_proto::v1::ErrorReason;
use prost::Message;
use prost_types::field_descriptor_proto::Label;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet,
    ServiceDescriptorProto,
};

const INTRODUCTION: &str = "\
# gRPC API reference

This page describes the [services](#services) and [types](#types) in the `dwell.v1` package. To use them without an SDK,
see [Writing a client](../guides/writing-a-client.md).

Fields ending in `_at_ms` are times in milliseconds since the Unix epoch (UTC). Durations end in `_ms` and are in
milliseconds. If a time or duration can be omitted but is not marked `optional`, 0 means unset.
";

// Field numbers in `descriptor.proto`, which make up the paths of source locations.
const FILE_MESSAGES: i32 = 4;
const FILE_ENUMS: i32 = 5;
const FILE_SERVICES: i32 = 6;
const MESSAGE_FIELDS: i32 = 2;
const MESSAGE_MESSAGES: i32 = 3;
const MESSAGE_ENUMS: i32 = 4;
const MESSAGE_ONEOFS: i32 = 8;
const ENUM_VALUES: i32 = 2;
const SERVICE_METHODS: i32 = 2;

/// Markdown sections, keyed by heading.
type Sections = BTreeMap<String, String>;

/// The location of a definition in a `.proto` file.
struct Source<'a> {
    file: &'a FileDescriptorProto,
    path: Vec<i32>,
}

impl Source<'_> {
    fn child(&self, field: i32, index: usize) -> Self {
        let mut path = self.path.clone();
        path.extend([field, index as i32]);
        Source { file: self.file, path }
    }

    /// Returns the definition's comment. Panics if it has none.
    fn comment(&self) -> String {
        let mut locations = self.file.source_code_info.iter().flat_map(|info| &info.location);
        let location = locations.find(|location| location.path == self.path).expect("missing source info");
        let comment = location.leading_comments().trim();
        assert!(!comment.is_empty(), "{}:{}: missing comment", self.file.name(), location.span[0] + 1);
        comment.replace("\n ", "\n")
    }

    /// Returns the definition's comment, formatted as a table cell.
    fn cell(&self) -> String {
        self.comment().replace("\n\n", "<br><br>").replace('\n', " ").replace('|', "\\|")
    }
}

fn link(name: &str) -> String {
    let name = name.trim_start_matches(".dwell.v1.");
    format!("[{name}](#{})", name.replace('.', "").to_lowercase())
}

fn is_map_entry(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(|options| options.map_entry())
}

fn field_type(message: &DescriptorProto, field: &FieldDescriptorProto) -> String {
    let short_name = field.type_name().rsplit('.').next();
    if let Some(entry) = message.nested_type.iter().find(|it| is_map_entry(it) && Some(it.name()) == short_name) {
        return format!("map from {} to {}", field_type(entry, &entry.field[0]), field_type(entry, &entry.field[1]));
    }
    let name = match field.type_name() {
        "" => format!("{:?}", field.r#type()).to_lowercase(),
        name => link(name),
    };
    match field.label() {
        Label::Repeated => format!("repeated {name}"),
        _ if field.proto3_optional() => format!("optional {name}"),
        _ => name,
    }
}

fn add_service(sections: &mut Sections, service: &ServiceDescriptorProto, source: &Source<'_>) {
    let stream = |is_stream: bool| if is_stream { "stream of " } else { "" };
    let mut lines = vec![source.comment()];
    for (index, method) in service.method.iter().enumerate() {
        lines.push(format!("\n#### {}.{}\n", service.name(), method.name()));
        lines.push(format!("- Request: {}{}", stream(method.client_streaming()), link(method.input_type())));
        lines.push(format!("- Response: {}{}\n", stream(method.server_streaming()), link(method.output_type())));
        lines.push(source.child(SERVICE_METHODS, index).comment());
    }
    sections.insert(service.name().to_owned(), lines.join("\n"));
}

fn add_message(sections: &mut Sections, name: String, message: &DescriptorProto, source: &Source<'_>) {
    let mut lines = vec![source.comment()];
    if !message.field.is_empty() {
        lines.push("\n| Field | Type | Description |\n|---|---|---|".to_owned());
    }
    let mut oneofs: BTreeMap<usize, Vec<&str>> = BTreeMap::new();
    for (index, field) in message.field.iter().enumerate() {
        let comment = source.child(MESSAGE_FIELDS, index).cell();
        lines.push(format!("| `{}` | {} | {comment} |", field.name(), field_type(message, field)));
        // An `optional` field has a synthetic oneof.
        if let Some(oneof) = field.oneof_index.filter(|_| !field.proto3_optional()) {
            oneofs.entry(oneof as usize).or_default().push(field.name());
        }
    }
    for (index, fields) in oneofs {
        let oneof = message.oneof_decl[index].name();
        let comment = source.child(MESSAGE_ONEOFS, index).comment();
        lines.push(format!("\nUnion field `{oneof}` (one of `{}`): {comment}", fields.join("`, `")));
    }
    for (index, nested) in message.nested_type.iter().enumerate().filter(|(_, it)| !is_map_entry(it)) {
        add_message(sections, format!("{name}.{}", nested.name()), nested, &source.child(MESSAGE_MESSAGES, index));
    }
    for (index, nested) in message.enum_type.iter().enumerate() {
        add_enum(sections, format!("{name}.{}", nested.name()), nested, &source.child(MESSAGE_ENUMS, index));
    }
    sections.insert(name, lines.join("\n"));
}

fn add_enum(sections: &mut Sections, name: String, enumeration: &EnumDescriptorProto, source: &Source<'_>) {
    let mut lines = vec![source.comment(), "\n| Value | Description |\n|---|---|".to_owned()];
    for (index, value) in enumeration.value.iter().enumerate() {
        lines.push(format!("| `{}` | {} |", value.name(), source.child(ENUM_VALUES, index).cell()));
    }
    sections.insert(name, lines.join("\n"));
}

#[test]
fn the_api_reference_is_up_to_date() {
    let files = FileDescriptorSet::decode(dwell_proto::FILE_DESCRIPTOR_SET).unwrap().file;
    let mut services = Sections::new();
    let mut types = Sections::new();
    for file in files.iter().filter(|file| file.package() == "dwell.v1") {
        let source = Source { file, path: Vec::new() };
        for (index, service) in file.service.iter().enumerate() {
            add_service(&mut services, service, &source.child(FILE_SERVICES, index));
        }
        for (index, message) in file.message_type.iter().enumerate() {
            add_message(&mut types, message.name().to_owned(), message, &source.child(FILE_MESSAGES, index));
        }
        for (index, enumeration) in file.enum_type.iter().enumerate() {
            add_enum(&mut types, enumeration.name().to_owned(), enumeration, &source.child(FILE_ENUMS, index));
        }
    }
    types.insert("ErrorReason".to_owned(), "The cause of an error. See [Error reasons](errors.md).".to_owned());
    let section = |(name, body): (String, String)| format!("\n### {name}\n\n{body}\n");
    let mut text = format!("{INTRODUCTION}\n## Services\n\n");
    text.extend(services.keys().map(|name| format!("- {}\n", link(name))));
    text.extend(services.into_iter().map(section));
    text.push_str("\n## Types\n");
    text.extend(types.into_iter().map(section));
    dwell_test_support::docs::assert_generated("reference/api.md", &text);
}

#[test]
fn the_error_reference_is_up_to_date() {
    let files = FileDescriptorSet::decode(dwell_proto::FILE_DESCRIPTOR_SET).unwrap().file;
    let file = files.iter().find(|file| file.name() == "dwell/v1/errors.proto").unwrap();
    let source = Source { file, path: vec![FILE_ENUMS, 0] };
    let mut text = format!("# Error reasons\n\n{}\n\n", source.comment());
    text.push_str("| Reason | Number | gRPC status | Description |\n|---|---|---|---|\n");
    for (index, value) in file.enum_type[0].value.iter().enumerate().skip(1) {
        let reason = ErrorReason::try_from(value.number()).unwrap();
        let comment = source.child(ENUM_VALUES, index).cell();
        assert!(![tonic::Code::Ok, tonic::Code::Unknown].contains(&reason.code()), "{reason:?} has no error code");
        text += &format!("| `{}` | {} | {:?} | {comment} |\n", reason.name(), value.number(), reason.code());
    }
    dwell_test_support::docs::assert_generated("reference/errors.md", &text);
}
