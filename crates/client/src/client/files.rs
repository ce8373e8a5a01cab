//! The records of which objects the files of `dwell apply` have declared.

use dwell_proto::v1;

use crate::client::Client;
use crate::connection::retry::Policy;
use crate::types::error::Error;

impl Client {
    /// Creates the record of a file, or raises its version.
    ///
    /// # Errors
    ///
    /// Returns [`Error::FailedPrecondition`] if the record has a higher version, or the same one with another digest.
    pub async fn declare_file(&self, request: v1::DeclareFileRequest) -> Result<(), Error> {
        self.core.call(Policy::DECLARE, request).await.result.map(drop)
    }

    /// Adds an object to the record of a file, or removes it. Returns whether another file has recorded the object.
    ///
    /// # Errors
    ///
    /// Returns [`Error::FailedPrecondition`] if the file has no record with the version of the request.
    pub async fn record_file_object(&self, request: v1::RecordFileObjectRequest) -> Result<bool, Error> {
        Ok(self.core.call(Policy::DECLARE, request).await.result?.shared)
    }

    /// Returns the record of a file, or `None` if it has none.
    pub async fn find_file(&self, file: impl Into<String>) -> Result<Option<v1::File>, Error> {
        Ok(self.read(v1::GetFileRequest { file: file.into() }).await?.file)
    }
}
