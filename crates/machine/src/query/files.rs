//! Queries about the files of `dwell apply`.

use super::machine::Machine;
use crate::record::FileRecord;

impl Machine {
    /// Returns the record of a file, if it has one.
    pub fn file(&self, name: &str) -> Option<&FileRecord> {
        self.state.files.get(name).map(|file| &file.record)
    }

    /// Returns the objects that a file has recorded, in order.
    pub fn file_objects(&self, name: &str) -> Vec<Vec<u8>> {
        self.state.files.get(name).into_iter().flat_map(|file| &file.objects).cloned().collect()
    }

    /// Returns whether a file other than `name` has recorded `object`.
    pub fn is_in_another_file(&self, name: &str, object: &[u8]) -> bool {
        self.state.files.is_shared(name, object)
    }
}
