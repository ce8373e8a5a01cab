//! How far a calendar's dates reach after an import.
//!
//! Nothing tells next year's file from one with other holidays, such as regional ones. The earliest end therefore
//! applies, so that a calendar warns too early rather than never.

/// The last years covered, where 0 means that there is no end.
#[derive(Debug, Clone, Copy)]
pub struct Coverage {
    pub file_year: u32,
    /// The year of all imported dates, including the file's.
    pub imported_year: u32,
    pub declared_year: u32,
}

impl Coverage {
    /// Returns the calendar's last year covered.
    pub fn year(self) -> u32 {
        earlier_year(self.imported_year, self.declared_year)
    }

    /// Returns the reason, and the remedy, if the calendar ends before the file.
    pub fn warning(self) -> Option<String> {
        let Coverage { file_year, imported_year, declared_year } = self;
        if imported_year < file_year {
            return Some(format!(
                "an earlier import ends in {imported_year}; if this file continues it, import it again with \
                 --last-year-covered {file_year}"
            ));
        }
        (self.year() < file_year).then(|| {
            format!("the calendar's declaration ends in {declared_year}; raise or remove its last year covered")
        })
    }
}

/// Returns the earlier of two last years covered.
pub fn earlier_year(left: u32, right: u32) -> u32 {
    [left, right].into_iter().filter(|year| *year != 0).min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earliest_end_applies_and_is_explained() {
        for (imported_year, declared_year, year, cause) in [
            (2029, 0, 2029, None),
            (2029, 2030, 2029, None),
            (2027, 0, 2027, Some("--last-year-covered 2029")),
            (2029, 2028, 2028, Some("declaration")),
        ] {
            let coverage = Coverage { file_year: 2029, imported_year, declared_year };
            assert_eq!((coverage.year(), coverage.warning().is_some()), (year, cause.is_some()));
            assert!(coverage.warning().zip(cause).is_none_or(|(warning, cause)| warning.contains(cause)));
        }
    }
}
