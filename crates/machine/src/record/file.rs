//! The stored record of a file of `dwell apply`.

/// A row of [`crate::Table::Files`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct FileRecord {
    /// The file's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The highest version that the file was declared with.
    #[prost(uint32, tag = "2")]
    pub version: u32,
    /// The hash of that version's content.
    #[prost(string, tag = "3")]
    pub digest: String,
    /// The user whose quota the record counts against.
    #[prost(string, tag = "4")]
    pub owner: String,
}

/// A row of [`crate::Table::FileObjects`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct FileObjectRecord {
    /// The file's name.
    #[prost(string, tag = "1")]
    pub file: String,
    /// See [`crate::RecordFileObject::object`].
    #[prost(bytes = "vec", tag = "2")]
    pub object: Vec<u8>,
}
