//! Commands that record which objects a file of `dwell apply` has declared.

/// A command that creates the record of a file or raises its version.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeclareFile {
    /// The file's name.
    #[prost(string, tag = "1")]
    pub file: String,
    /// The version. A lower one than the record's is refused.
    #[prost(uint32, tag = "2")]
    pub version: u32,
    /// A hash of the content. With the record's version, it must be the record's.
    #[prost(string, tag = "3")]
    pub digest: String,
    /// The user whose quota a new record counts against, or empty if authentication is disabled.
    #[prost(string, tag = "4")]
    pub owner: String,
    /// Whether a record without objects is deleted.
    #[prost(bool, tag = "5")]
    pub delete_if_empty: bool,
}

/// A command that adds an object to the record of a file, or removes it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RecordFileObject {
    /// The file's name.
    #[prost(string, tag = "1")]
    pub file: String,
    /// The version that the record must have.
    #[prost(uint32, tag = "2")]
    pub version: u32,
    /// The identity of the object, which the state machine only compares.
    #[prost(bytes = "vec", tag = "3")]
    pub object: Vec<u8>,
    /// Whether the object is removed instead of added.
    #[prost(bool, tag = "4")]
    pub remove: bool,
}
