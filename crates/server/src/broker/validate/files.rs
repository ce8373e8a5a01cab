//! Validates requests about the files of `dwell apply`.

use dwell_machine::limits::FILE_OBJECT_BYTES_MAX;
use dwell_machine::{DeclareFile, RecordFileObject};
use dwell_proto::v1;
use dwell_proto::v1::file_object::Id;
use prost::Message as _;

use super::exchanges::binding;
use super::{Checked, invalid, name, size_at_most, text, under};

/// Validates the declaration of a file by `user`.
pub fn declare_file(user: &str, request: v1::DeclareFileRequest) -> Checked<DeclareFile> {
    let v1::DeclareFileRequest { file, version, digest, delete_if_empty } = request;
    name("file", &file)?;
    text("digest", &digest)?;
    Ok(DeclareFile { file, version, digest, owner: user.to_owned(), delete_if_empty })
}

/// Validates a change to the objects of a file.
pub fn record_file_object(request: v1::RecordFileObjectRequest) -> Checked<RecordFileObject> {
    let v1::RecordFileObjectRequest { file, version, object, remove } = request;
    name("file", &file)?;
    Ok(RecordFileObject { file, version, object: file_object(&object.unwrap_or_default())?, remove })
}

/// Validates an object, and returns its encoding. That identifies it, because the maps of a binding are sorted.
pub fn file_object(object: &v1::FileObject) -> Checked<Vec<u8>> {
    let checked = match &object.id {
        Some(Id::Queue(queue)) => name("queue", queue),
        Some(Id::Exchange(exchange)) => name("exchange", exchange),
        Some(Id::Binding(given)) => binding(Some(given.clone())).map(drop),
        Some(Id::Policy(policy)) => name("policy", policy),
        Some(Id::OperatorPolicy(policy)) => name("operator_policy", policy),
        Some(Id::Schedule(schedule)) => name("schedule", schedule),
        Some(Id::Calendar(calendar)) => name("calendar", calendar),
        None => return invalid("object", "must be set"),
    };
    under("object", checked)?;

    size_at_most("object", object.encoded_len(), FILE_OBJECT_BYTES_MAX)?;
    Ok(object.encode_to_vec())
}
