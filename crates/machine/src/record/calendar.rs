//! The stored record for calendars.

use prost::Message;

use crate::command::{CalendarDefinition, ImportedDates};

/// A row of [`crate::Table::Calendars`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CalendarRecord {
    /// The calendar's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The [normalized](CalendarDefinition::normalize) definition that applies, with any imported dates.
    #[prost(message, required, tag = "2")]
    pub definition: CalendarDefinition,
    /// The highest version that the calendar was declared with.
    #[prost(uint32, tag = "3")]
    pub version: u32,
    /// The user who declared that version, and against whose quota the calendar counts.
    #[prost(string, tag = "4")]
    pub owner: String,
    /// The cluster time at which the calendar was created.
    #[prost(uint64, tag = "5")]
    pub created_at_ms: u64,
    /// The cluster time of the latest declaration or import that changed the record.
    #[prost(uint64, tag = "6")]
    pub updated_at_ms: u64,
    /// The parts of `definition`, if there has been an import.
    #[prost(message, optional, tag = "7")]
    pub import: Option<ImportRecord>,
}

/// The two parts of the definition of a calendar with imported dates.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ImportRecord {
    /// The definition as it was declared.
    #[prost(message, required, tag = "1")]
    pub declaration: CalendarDefinition,
    /// The dates of the latest import.
    #[prost(message, required, tag = "2")]
    pub imported: ImportedDates,
}

impl CalendarRecord {
    /// Returns the definition as it was declared.
    pub fn declaration(&self) -> &CalendarDefinition {
        self.import.as_ref().map_or(&self.definition, |import| &import.declaration)
    }

    /// Returns the imported dates, if there has been an import.
    pub fn imported(&self) -> Option<&ImportedDates> {
        self.import.as_ref().map(|import| &import.imported)
    }

    /// Sets the definition from its parts.
    pub(crate) fn define(&mut self, declaration: CalendarDefinition, imported: Option<ImportedDates>) {
        match imported {
            Some(imported) => {
                self.definition = declaration.with_imported(&imported);
                self.import = Some(ImportRecord { declaration, imported });
            }
            None => self.definition = declaration,
        }
    }

    /// Estimates the memory use in bytes, excluding the fixed overhead.
    pub fn memory_bytes(&self) -> usize {
        let parts = self.import.iter().map(|import| import.declaration.memory_bytes() + import.imported.memory_bytes());
        self.definition.memory_bytes() + parts.sum::<usize>()
    }
}
