//! Golden-file tests for calendars.

use dwell_machine::*;

use crate::formats::scenario::{START_MS, check_log};

#[test]
fn calendars_match_the_recorded_files() {
    let periods = vec![DatePeriod { start: "09:00".into(), end: "12:00".into() }];
    let definition = CalendarDefinition {
        time_zone: "Europe/Berlin".into(),
        weekly: vec![WeeklyPeriod { days: vec![1, 2, 3, 4, 5], start: "09:00".into(), end: "17:00".into() }],
        dates: vec![DateEntry { date: "2027-12-24".into(), periods, name: "Christmas Eve".into() }],
        last_year_covered: 2027,
    };
    let declare = |name: &str, version| {
        let definition = definition.clone();
        Command::DeclareCalendar(Box::new(DeclareCalendar {
            calendar: name.into(),
            definition,
            version,
            owner: "ada".into(),
        }))
    };
    let delete = Command::DeleteCalendar(DeleteCalendar { calendar: "deleted".into() });
    let holiday = DateEntry { date: "2027-12-25".into(), periods: Vec::new(), name: "Christmas Day".into() };
    let imported = ImportedDates { dates: vec![holiday], last_year_covered: 2028, version: 1 };
    let import = Command::ImportDates(Box::new(ImportDates { calendar: "office".into(), imported }));
    let log = vec![
        (START_MS, vec![declare("office", 0), declare("deleted", 0)]),
        (START_MS + 1, vec![import, declare("office", 1), delete]),
    ];
    check_log("calendars", log);
}
