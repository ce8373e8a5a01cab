//! The records of which objects each file of `dwell apply` has declared.

use std::collections::{BTreeMap, BTreeSet};

use super::user_quotas::{Resource, UserQuotas};
use crate::command::{DeclareFile, RecordFileObject};
use crate::limits::FILE_BYTES_MAX;
use crate::record::{FileObjectRecord, FileRecord};
use crate::refusal::Refusal;
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, WriteExt, decode, key, malformed};

/// The memory that an object uses beyond its identity.
const OBJECT_OVERHEAD_BYTES: usize = 32;

/// An in-memory copy of [`Table::Files`] and [`Table::FileObjects`].
#[derive(Debug)]
pub(crate) struct Files(BTreeMap<String, File>);

/// A file with its objects.
#[derive(Debug, Default)]
pub(crate) struct File {
    pub record: FileRecord,
    pub objects: BTreeSet<Vec<u8>>,
    /// The size that counts against [`FILE_BYTES_MAX`].
    bytes: usize,
}

impl Files {
    pub fn load(store: &impl StoreRead, quotas: &mut UserQuotas) -> StoreResult<Files> {
        let mut files: BTreeMap<String, File> = BTreeMap::new();
        store.for_each(Table::Files, |_, value| {
            let record: FileRecord = decode(Table::Files, value)?;
            let account = quotas.account(&record.owner);
            quotas.add(&account, Resource::Files, 1);
            files.insert(record.name.clone(), File { record, ..File::default() });
            Ok(())
        })?;

        store.for_each(Table::FileObjects, |row_key, value| {
            let record: FileObjectRecord = decode(Table::FileObjects, value)?;
            let file = files.get_mut(&record.file).ok_or_else(|| malformed(Table::FileObjects, row_key))?;
            file.bytes += memory_bytes(&record.object);
            file.objects.insert(record.object);
            Ok(())
        })?;
        Ok(Files(files))
    }

    pub fn get(&self, name: &str) -> Option<&File> {
        self.0.get(name)
    }

    /// Returns whether a file other than `name` has recorded `object`.
    pub fn is_shared(&self, name: &str, object: &[u8]) -> bool {
        self.0.iter().any(|(other, file)| other != name && file.objects.contains(object))
    }

    /// Creates a record or raises its version. The record keeps its objects and its owner.
    pub fn declare(
        &mut self,
        store: &mut impl Store,
        quotas: &mut UserQuotas,
        command: DeclareFile,
    ) -> Result<(), Refusal> {
        let DeclareFile { file: name, version, digest, owner, delete_if_empty } = command;
        let owner = match self.0.get(&name).map(|file| &file.record) {
            Some(record) if version > record.version || (version == record.version && digest == record.digest) => {
                record.owner.clone()
            }
            Some(_) => return Err(Refusal::FileChanged { file: name, version }),
            None if delete_if_empty => return Ok(()),
            None => {
                let account = quotas.account(&owner);
                quotas.check(&account, Resource::Files, 1)?;
                quotas.add(&account, Resource::Files, 1);
                owner
            }
        };

        let file = self.0.entry(name.clone()).or_default();
        if delete_if_empty && file.objects.is_empty() {
            let account = quotas.account(&owner);
            quotas.remove(&account, Resource::Files, 1);
            store.delete(Table::Files, name.as_bytes());
            self.0.remove(&name);
        } else {
            file.record = FileRecord { name, version, digest, owner };
            store.put_record(Table::Files, file.record.name.as_bytes(), &file.record);
        }
        Ok(())
    }

    /// Adds or removes an object, unless another version of the file has been declared meanwhile.
    pub fn record(&mut self, store: &mut impl Store, command: RecordFileObject) -> Result<(), Refusal> {
        let RecordFileObject { file: name, version, object, remove } = command;
        let Some(file) = self.0.get_mut(&name).filter(|file| file.record.version == version) else {
            return Err(Refusal::FileChanged { file: name, version });
        };

        let row_key = key::file_object(&name, &object);
        let bytes = memory_bytes(&object);
        if remove {
            if file.objects.remove(&object) {
                file.bytes -= bytes;
                store.delete(Table::FileObjects, &row_key);
            }
        } else if !file.objects.contains(&object) {
            if file.bytes + bytes > FILE_BYTES_MAX {
                return Err(Refusal::FileTooLarge { file: name, limit: FILE_BYTES_MAX });
            }
            file.bytes += bytes;
            file.objects.insert(object.clone());
            store.put_record(Table::FileObjects, &row_key, &FileObjectRecord { file: name, object });
        }
        Ok(())
    }
}

fn memory_bytes(object: &[u8]) -> usize {
    object.len() + OBJECT_OVERHEAD_BYTES
}
