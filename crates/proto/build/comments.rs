//! Reads the comments of the proto.

use protox::prost_reflect::FileDescriptor;

/// Returns the comment of a definition, with public names in place of field names.
pub fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let mut locations = file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
    let text = locations.find(|location| location.path == path).map_or("", |location| location.leading_comments());
    text.trim().replace("\n ", "\n").replace("_ms`", "`")
}
