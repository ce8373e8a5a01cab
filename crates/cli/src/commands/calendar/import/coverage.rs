//! Decides how far the dates of several imports reach.

use dwell_client::{DateEntry, ImportedDates};

/// Returns the last year covered after a file with the dates `added`, which ends in `file_year`, joins `earlier`.
///
/// A file that continues the earlier ones extends their coverage. One that lacks their dates for a year that it covers
/// has other holidays, such as regional ones, and the calendar is then complete only until the first file ends.
pub fn last_year(earlier: &ImportedDates, added: &[DateEntry], file_year: u32) -> u32 {
    let Some(first_year) = added.first().map(year).filter(|_| earlier.last_year_covered != 0) else { return file_year };

    let mut overlap = earlier.dates.iter().filter(|entry| (first_year..=file_year).contains(&year(entry)));
    let repeats = overlap.all(|entry| added.iter().any(|other| other.date == entry.date));
    let leaves_gap = first_year > earlier.last_year_covered + 1;
    if repeats && !leaves_gap {
        earlier.last_year_covered.max(file_year)
    } else {
        earlier.last_year_covered.min(file_year)
    }
}

fn year(entry: &DateEntry) -> u32 {
    entry.date.split('-').next().and_then(|year| year.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(dates: &[&str]) -> Vec<DateEntry> {
        dates.iter().map(|date| DateEntry { date: (*date).to_owned(), ..DateEntry::default() }).collect()
    }

    #[test]
    fn only_a_file_that_continues_the_earlier_ones_extends_the_coverage() {
        let earlier =
            ImportedDates { dates: entries(&["2027-05-01", "2028-05-01"]), last_year_covered: 2028, version: 1 };
        for (added, expected) in [
            (&["2029-05-01"][..], 2029),
            (&["2028-05-01", "2029-05-01"], 2029),
            (&["2027-05-01"], 2028),
            (&["2030-05-01"], 2028),
            (&["2027-08-15"], 2027),
            (&["2027-08-15", "2028-08-15", "2029-08-15"], 2028),
        ] {
            let added = entries(added);
            let file_year = year(added.last().unwrap());
            assert_eq!(last_year(&earlier, &added, file_year), expected, "{added:?}");
            assert_eq!(last_year(&ImportedDates::default(), &added, file_year), file_year);
        }
    }
}
