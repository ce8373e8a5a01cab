//! Reads small files that imitate the habits of real ones.

use crate::{DayKind, Error, FILE_BYTES_MAX, Holidays, Pattern, Problem, Selection, SkipReason, read};

/// Builds a file. Each event is given as its lines, separated by `|`.
fn file(events: &[&str]) -> String {
    let events: Vec<String> = events.iter().map(|event| format!("BEGIN:VEVENT|{event}|END:VEVENT|")).collect();
    format!("BEGIN:VCALENDAR|VERSION:2.0|{}END:VCALENDAR|", events.concat()).replace('|', "\r\n")
}

fn patterns(texts: &[&str]) -> Vec<Pattern> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

fn read_all(file: impl AsRef<[u8]>) -> Result<Holidays, Error> {
    read(file.as_ref(), &Selection::default(), 2027)
}

fn select(events: &[&str], selection: &Selection) -> Holidays {
    read(file(events).as_bytes(), selection, 2027).unwrap()
}

fn holidays(events: &[&str]) -> Holidays {
    select(events, &Selection::default())
}

fn dates_of(holidays: &Holidays, kind: DayKind) -> Vec<String> {
    holidays.days.iter().filter(|day| day.kind == kind).map(|day| day.date.to_string()).collect()
}

fn closed(events: &[&str]) -> Vec<String> {
    dates_of(&holidays(events), DayKind::Closed)
}

fn skipped(holidays: &Holidays) -> Vec<(&str, SkipReason)> {
    holidays.skipped.iter().map(|skipped| (skipped.name.as_str(), skipped.reason)).collect()
}

fn problem(event: &str) -> Problem {
    match read_all(file(&[event])) {
        Err(Error::Event { problem, .. }) => problem,
        other => panic!("{event}: {other:?}"),
    }
}

#[test]
fn patterns_select_events_by_any_property() {
    let events = [
        "SUMMARY:Founding Day|DTSTART:20270301|DESCRIPTION:Day off",
        "SUMMARY:Harbor Day|DTSTART:20270302|DESCRIPTION:Day off|LOCATION:North\\, East",
        "SUMMARY:Kite Day|DTSTART:20270303|DESCRIPTION:Not a Day off",
        "SUMMARY:Kite Day|DTSTART:20280303",
    ];
    let include = patterns(&["description=^Day off"]);
    let exclude = patterns(&["LOCATION=North, East"]);

    let holidays = select(&events, &Selection { include, exclude, ..Selection::default() });

    assert_eq!(dates_of(&holidays, DayKind::Closed), ["2027-03-01"]);
    assert_eq!(skipped(&holidays), [("Harbor Day", SkipReason::Excluded), ("Kite Day", SkipReason::NotIncluded)]);
    assert_eq!(holidays.skipped[1].events, 2);
}

#[test]
fn a_pattern_without_a_property_searches_the_summary() {
    let events = ["SUMMARY:Kite Day|DTSTART:20270303", "SUMMARY:Other|DESCRIPTION:Kite|DTSTART:20270304"];
    let holidays = select(&events, &Selection { include: patterns(&["(?i)kite"]), ..Selection::default() });

    assert_eq!(dates_of(&holidays, DayKind::Closed), ["2027-03-03"]);
    assert!("SUMMARY=(".parse::<Pattern>().is_err());
}

#[test]
fn the_properties_of_an_alarm_are_not_those_of_its_event() {
    let event = "BEGIN:VALARM|SUMMARY:Ring|DURATION:PT5M|END:VALARM|SUMMARY:Kite Day|DTSTART:20270303";
    assert_eq!(holidays(&[event]).days[0].names, ["Kite Day"]);
}

#[test]
fn a_file_with_marks_yields_only_its_marked_events() {
    let holidays = holidays(&[
        "SUMMARY:Spring|DTSTART:20270208|X-APPLE-SPECIAL-DAY:WORK-HOLIDAY",
        "SUMMARY:Spring|DTSTART:20270220|X-APPLE-SPECIAL-DAY:ALTERNATE-WORKDAY",
        "SUMMARY:First frost|DTSTART:20271023",
    ]);

    assert_eq!(dates_of(&holidays, DayKind::Closed), ["2027-02-08"]);
    assert_eq!(dates_of(&holidays, DayKind::Working), ["2027-02-20"]);
    assert_eq!(skipped(&holidays), [("First frost", SkipReason::Unmarked)]);
}

#[test]
fn the_working_day_pattern_takes_precedence_and_accepts_timed_events() {
    let events = [
        "SUMMARY:春节|DTSTART:20270208",
        "SUMMARY:春节 补班|DTSTART:20270220T090000|DTEND:20270220T180000|STATUS:TENTATIVE",
    ];
    let selection =
        Selection { include: patterns(&["春节"]), exclude: patterns(&["班"]), working_days: patterns(&["补班"]) };

    let holidays = select(&events, &selection);

    assert_eq!(dates_of(&holidays, DayKind::Closed), ["2027-02-08"]);
    assert_eq!(dates_of(&holidays, DayKind::Working), ["2027-02-20"]);
}

#[test]
fn a_working_day_overrides_a_day_off_in_either_order() {
    let off = "SUMMARY:Break|DTSTART:20270220";
    let work = "SUMMARY:Work|DTSTART:20270220";
    let selection = Selection { working_days: patterns(&["Work"]), ..Selection::default() };

    for events in [[off, work], [work, off]] {
        let holidays = select(&events, &selection);
        assert_eq!(dates_of(&holidays, DayKind::Working), ["2027-02-20"]);
        assert_eq!(holidays.days[0].names, ["Work"]);
    }
}

#[test]
fn events_on_one_date_share_an_entry() {
    let holidays =
        holidays(&["SUMMARY:A|DTSTART:20270501", "SUMMARY:B|DTSTART:20270501", "SUMMARY:A|DTSTART:20270501"]);
    assert_eq!(holidays.days.len(), 1);
    assert_eq!(holidays.days[0].names, ["A", "B"]);
}

#[test]
fn one_day_can_be_written_in_many_ways() {
    for end in ["DTEND;VALUE=DATE:20270502", "DTEND;VALUE=DATE:20270501", "DURATION:P1D", "DURATION:PT24H", "UID:1"] {
        assert_eq!(closed(&[&format!("DTSTART;VALUE=DATE:20270501|{end}")]), ["2027-05-01"], "{end}");
    }
}

#[test]
fn an_event_can_last_several_days() {
    assert_eq!(closed(&["DTSTART:20270227|DTEND:20270302"]), ["2027-02-27", "2027-02-28", "2027-03-01"]);
    assert_eq!(closed(&["DTSTART:20270501|DURATION:P1W"]).len(), 7);
    assert_eq!(closed(&["DTSTART:20261230|DTEND:20270102"]), ["2027-01-01"]);
}

#[test]
fn an_impossible_length_is_refused() {
    assert_eq!(problem("DTSTART:20270502|DTEND:20270501"), Problem::EndsBeforeStart);
    assert_eq!(problem("DTSTART:20270502|DURATION:-P1D"), Problem::EndsBeforeStart);
    assert_eq!(problem("DTSTART:20270101|DTEND:20280103"), Problem::TooLong(367));
}

#[test]
fn rules_repeat_an_event() {
    for (start, rule, expected) in [
        ("20261126", "FREQ=YEARLY;BYMONTH=11;BYDAY=4TH;COUNT=3", ["2027-11-25", "2028-11-23"]),
        ("20260525", "FREQ=MONTHLY;INTERVAL=12;BYDAY=-1MO;UNTIL=20280529", ["2027-05-31", "2028-05-29"]),
        ("20240229", "freq=yearly;until=20330101T000000Z;wkst=SU;", ["2028-02-29", "2032-02-29"]),
        ("20270104", "FREQ=YEARLY;BYDAY=1MO;COUNT=2", ["2027-01-04", "2028-01-03"]),
        // A start that the rule does not match is still the first occurrence.
        ("20270101", "FREQ=YEARLY;BYMONTH=2;BYMONTHDAY=-1;COUNT=2", ["2027-01-01", "2027-02-28"]),
    ] {
        assert_eq!(closed(&[&format!("DTSTART:{start}|RRULE:{rule}")]), expected, "{rule}");
    }
}

#[test]
fn weekdays_with_and_without_a_position_add_up() {
    let dates = closed(&["DTSTART:20270201|RRULE:FREQ=MONTHLY;BYDAY=1MO,FR;COUNT=4"]);
    assert_eq!(dates, ["2027-02-01", "2027-02-05", "2027-02-12", "2027-02-19"]);
}

#[test]
fn dates_can_be_added_to_a_rule_and_removed_from_it() {
    let event = "DTSTART:20270501|RRULE:FREQ=YEARLY;COUNT=3|RDATE:20270601,20270701|EXDATE:20270501|EXDATE:20280501";
    assert_eq!(closed(&[event]), ["2027-06-01", "2027-07-01", "2029-05-01"]);
}

#[test]
fn other_rules_are_refused_unless_their_event_is_excluded() {
    for part in ["BYSETPOS=1", "BYWEEKNO=2", "INTERVAL=0", "COUNT=0", "BYMONTH=13", "BYDAY=0MO", "UNTIL=20270230"] {
        let event = format!("DTSTART:20270501|RRULE:FREQ=YEARLY;{part}");
        assert_eq!(problem(&event), Problem::UnsupportedRule(part.to_owned()));
    }
    assert!(matches!(problem("DTSTART:20270501|EXRULE:FREQ=YEARLY"), Problem::UnsupportedRule(_)));

    let weekly = ["SUMMARY:Market|DTSTART:20270501|RRULE:FREQ=WEEKLY"];
    let error = read_all(file(&weekly)).unwrap_err().to_string();
    assert!(error.starts_with("event `Market` on line 3 recurs with `FREQ=WEEKLY`"), "{error}");

    let holidays = select(&weekly, &Selection { exclude: patterns(&["Market"]), ..Selection::default() });
    assert_eq!(holidays.last_year_covered, None);
}

#[test]
fn an_override_replaces_its_occurrence() {
    let dates = closed(&[
        "UID:friday|RECURRENCE-ID;VALUE=DATE:20270402|DTSTART:20270326|RRULE:FREQ=YEARLY",
        "UID:friday|DTSTART:20210402|RRULE:FREQ=YEARLY;UNTIL=20291231",
        "UID:friday|RECURRENCE-ID:20280402T000000|DTSTART:20280402|STATUS:CANCELLED",
        "UID:friday|RECURRENCE-ID:20290402|DTSTART:20290402",
        "UID:other|DTSTART:20300402",
    ]);
    assert_eq!(dates, ["2027-03-26", "2029-04-02", "2030-04-02"]);

    let range = "UID:friday|RECURRENCE-ID;RANGE=THISANDFUTURE:20270402|DTSTART:20270326";
    assert_eq!(problem(range), Problem::OverridesRange);
}

#[test]
fn an_event_from_midnight_to_midnight_has_the_dates_that_are_written() {
    let dates = closed(&[
        "DTSTART;TZID=Pacific/Auckland:20270501T000000|DTEND;TZID=Pacific/Auckland:20270502T000000",
        "DTSTART:20270601T000000Z|DTEND:20270602T000000Z",
    ]);
    assert_eq!(dates, ["2027-05-01", "2027-06-01"]);
}

#[test]
fn timed_and_cancelled_events_are_skipped_and_listed() {
    let holidays = holidays(&[
        "SUMMARY:Clocks change|DTSTART:20270328T020000",
        "SUMMARY:Morning|DTSTART:20270329T000000|DTEND:20270329T120000",
        "SUMMARY:Parade|DTSTART:20270330|STATUS:CANCELLED",
    ]);

    assert!(holidays.days.is_empty());
    assert_eq!(
        skipped(&holidays),
        [("Clocks change", SkipReason::Timed), ("Morning", SkipReason::Timed), ("Parade", SkipReason::Cancelled)]
    );
}

#[test]
fn common_defects_are_tolerated() {
    let file = b"\xef\xbb\xbfBEGIN:VCALENDAR\n\nbegin:vevent\nsummary:F\xeate\nDTSTART:20270714 \nRRULE:\nend:vevent\nEND:VCALENDAR";
    let days = read_all(file).unwrap().days;

    assert_eq!(days.len(), 1);
    assert_eq!(days[0].names, ["F\u{fffd}te"]);
}

#[test]
fn a_fold_may_split_a_character() {
    let file = b"BEGIN:VCALENDAR\r\nBEGIN:VEVENT\r\nSUMMARY:F\xc3\r\n \xaate\r\nDTSTART:2027\r\n\t0714\r\nEND:VEVENT\r\nEND:VCALENDAR";
    assert_eq!(read_all(file).unwrap().days[0].names, ["Fête"]);
}

#[test]
fn concatenated_files_are_read_as_one() {
    let both = [file(&["DTSTART:20270501"]), file(&["DTSTART:20280501"])].concat();
    assert_eq!(read_all(both).unwrap().days.len(), 2);
}

#[test]
fn invalid_dates_are_refused() {
    for (property, value) in [
        ("DTEND", "20270229"),
        ("DTEND", "2027-03-01"),
        ("DTEND", "20270301T250000"),
        ("DURATION", "1"),
        ("RDATE", "20271301"),
        ("EXDATE", "二〇二七"),
        ("RECURRENCE-ID", "2027"),
    ] {
        let event = format!("UID:1|DTSTART:20270101|{property}:{value}");
        assert_eq!(problem(&event), Problem::InvalidValue { property, value: value.to_owned() });
    }
    assert!(matches!(problem("DTSTART:20270431"), Problem::InvalidValue { property: "DTSTART", .. }));
    assert_eq!(problem("SUMMARY:Someday"), Problem::NoStart);
}

#[test]
fn a_damaged_or_empty_file_is_refused() {
    let whole = file(&["DTSTART:20270501"]);

    assert_eq!(read_all("<html>"), Err(Error::NotICalendar));
    assert_eq!(read_all(""), Err(Error::NotICalendar));
    assert_eq!(read_all(file(&[])), Err(Error::NoEvents));
    assert_eq!(read_all(whole.replace("END:VCALENDAR", "")), Err(Error::Truncated));
    assert_eq!(read_all(whole.replace("END:VEVENT", "END:VTODO")), Err(Error::Syntax { line: 5 }));
    assert_eq!(read_all(whole.replace("DTSTART:", "DTSTART ")), Err(Error::Syntax { line: 4 }));
}

#[test]
fn dates_reach_ten_years_ahead() {
    let holidays = holidays(&["DTSTART:19700501|RRULE:FREQ=YEARLY", "DTSTART:20500101"]);
    let dates = dates_of(&holidays, DayKind::Closed);

    assert_eq!(dates.len(), 11);
    assert_eq!(dates[0], "2027-05-01");
    assert_eq!(dates[10], "2037-05-01");
    assert_eq!(holidays.last_year_covered, Some(2037));
}

#[test]
fn a_file_covers_the_years_up_to_its_last_event() {
    let covered = |events: &[&str]| holidays(events).last_year_covered;

    assert_eq!(covered(&["DTSTART:20270501", "DTSTART:20281231|DURATION:P2D"]), Some(2028));
    assert_eq!(covered(&["DTSTART:20250501|RRULE:FREQ=YEARLY;COUNT=6"]), Some(2030));
    assert_eq!(covered(&["DTSTART:20240501"]), Some(2024));
    assert_eq!(covered(&["DTSTART:20990501"]), Some(2037));
}

#[test]
fn endless_rules_do_not_hide_that_the_listed_holidays_run_out() {
    let fixed = "SUMMARY:May Day|DTSTART:19700501|RRULE:FREQ=YEARLY";
    let movable = [fixed, "SUMMARY:Easter|DTSTART:20270328", "SUMMARY:Easter|DTSTART:20280416"];

    assert_eq!(holidays(&movable).last_year_covered, Some(2028));
    assert_eq!(holidays(&[fixed, "SUMMARY:Jubilee|DTSTART:20220603"]).last_year_covered, Some(2037));
}

#[test]
fn size_nesting_and_expansion_are_bounded() {
    assert_eq!(read_all(vec![b' '; FILE_BYTES_MAX + 1]), Err(Error::TooLarge));
    assert_eq!(read_all("BEGIN:VCALENDAR\n".repeat(100_000)), Err(Error::Truncated));

    let ancient = ["DTSTART:00010101|RRULE:FREQ=YEARLY;COUNT=1"; 14];
    assert_eq!(read_all(file(&ancient)), Err(Error::TooManyDays));
}

#[test]
fn rules_agree_with_recurring_ical_events() {
    let lines = include_str!("../../../tests/holiday-rules/vectors.txt").lines();
    let vectors: Vec<&str> = lines.filter(|line| !line.starts_with('#')).collect();
    assert!(vectors.len() >= 300);

    for vector in vectors {
        let (event, expected) = vector.rsplit_once('|').unwrap();
        let dates = closed(&[event]);

        // This is the hash of `tests/holiday-rules/record`.
        let numbers = dates.iter().map(|date| date.replace('-', "").parse::<u64>().unwrap());
        let hash = numbers.fold(0, |total, number| (total * 31 + number) % 1_000_000_007);
        assert_eq!(format!("{} {hash}", dates.len()), expected, "{event}: {dates:?}");
    }
}
