//! The headers that let a calendar compute a message's due time.

use dwell_client::CalendarTiming;
use dwell_proto::api::reserved_headers::{CALENDAR, CALENDAR_TIMING, MAX_WAIT, TIME_ZONE, WORKING_DAYS, WORKING_TIME};

use super::delay::{DELAYS, X_DELAY, rounded_up, x_delay_ms};
use super::job_headers::text;
use crate::arguments::reader::DURATION_MS_MAX;
use crate::codec::{Properties, Table, TableWriter, Value};
use crate::error::Failure;
use crate::headers::{invalid_header, typed_text};

/// The API's limit on the names of a calendar and a time zone.
const NAME_BYTES_MAX: usize = 255;
/// The API's limit on a delay in working days.
const WORKING_DAYS_MAX: u32 = 3650;

/// Reads the calendar of a published message, and removes its headers from `properties`. Otherwise, a consumer that
/// republishes the message with its headers would delay it again.
///
/// # Errors
///
/// Returns `PRECONDITION_FAILED` with the name of the invalid header.
pub fn take(properties: &mut Properties) -> Result<Option<CalendarTiming>, Failure> {
    let Some(headers) = &properties.headers else { return Ok(None) };
    if !headers.entries().any(|entry| is_calendar_header(&entry.name)) {
        return Ok(None);
    }

    let calendar = read(headers)?;
    // Either of these could end while the calendar is closed.
    if calendar.is_some() && x_delay_ms(headers).is_some() {
        return Err(invalid_header(X_DELAY, &format!("cannot be combined with '{CALENDAR}'; use '{}'", DELAYS[0])));
    }
    if calendar.is_some() && headers.get(MAX_WAIT).is_some() {
        return Err(invalid_header(MAX_WAIT, &format!("cannot be combined with '{CALENDAR}'")));
    }

    let mut table = TableWriter::default();
    headers.entries().filter(|entry| !is_calendar_header(&entry.name)).for_each(|entry| table.entry(&entry));
    properties.headers = Some(table.finish());
    Ok(calendar)
}

/// Reads the calendar of a message or a reschedule request. A header without a value counts as missing.
///
/// # Errors
///
/// Returns `PRECONDITION_FAILED` with the name of the invalid header.
pub fn read(headers: &Table) -> Result<Option<CalendarTiming>, Failure> {
    let get = |header: &str| headers.get(header).filter(|value| *value != Value::Nothing);
    let Some(calendar) = get(CALENDAR) else {
        return match CALENDAR_TIMING.into_iter().find(|header| get(header).is_some()) {
            Some(header) => Err(invalid_header(header, &format!("requires '{CALENDAR}'"))),
            None => Ok(None),
        };
    };

    let timing = CalendarTiming {
        name: name(CALENDAR, &calendar)?,
        time_zone: get(TIME_ZONE).map(|value| name(TIME_ZONE, &value)).transpose()?.unwrap_or_default(),
        working_time_ms: get(WORKING_TIME).as_ref().map_or(Ok(0), working_time_ms)?,
        working_days: get(WORKING_DAYS).as_ref().map_or(Ok(0), working_days)?,
    };
    if timing.working_time_ms > 0 && timing.working_days > 0 {
        return Err(invalid_header(WORKING_DAYS, &format!("cannot be combined with '{WORKING_TIME}'")));
    }
    Ok(Some(timing))
}

fn is_calendar_header(name: &[u8]) -> bool {
    CALENDAR_TIMING.iter().any(|header| header.as_bytes() == name)
}

fn name(header: &str, value: &Value) -> Result<String, Failure> {
    let name = text(header, value)?;
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.chars().any(char::is_control) {
        let problem = format!("must have 1 to {NAME_BYTES_MAX} bytes and no control characters (got {})", name.len());
        return Err(invalid_header(header, &problem));
    }
    Ok(name.to_owned())
}

fn working_time_ms(value: &Value) -> Result<i64, Failure> {
    match rounded_up(WORKING_TIME, value)? {
        time_ms @ 0..=DURATION_MS_MAX => Ok(time_ms),
        time_ms => {
            Err(invalid_header(WORKING_TIME, &format!("must be between 0 and {DURATION_MS_MAX} ms (got {time_ms})")))
        }
    }
}

fn working_days(value: &Value) -> Result<u32, Failure> {
    let (_, given) = typed_text(value);
    given.parse::<u32>().ok().filter(|days| *days <= WORKING_DAYS_MAX).ok_or_else(|| {
        invalid_header(WORKING_DAYS, &format!("must be an integer between 0 and {WORKING_DAYS_MAX} (got '{given}')"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(headers: &[(&str, &str)]) -> Properties {
        let mut table = TableWriter::default();
        headers.iter().for_each(|(name, value)| table.text(name, value));
        Properties { headers: Some(table.finish()), ..Properties::default() }
    }

    #[test]
    fn a_republished_message_has_no_calendar() {
        let mut sent = properties(&[(CALENDAR, "office"), (TIME_ZONE, "UTC"), (WORKING_DAYS, "3"), ("kind", "order")]);
        let timing =
            CalendarTiming { name: "office".into(), time_zone: "UTC".into(), working_time_ms: 0, working_days: 3 };
        assert_eq!(take(&mut sent).unwrap(), Some(timing));
        assert_eq!(sent, properties(&[("kind", "order")]));
    }

    #[test]
    fn errors_name_the_header() {
        let office = (CALENDAR, "office");
        for (header, given) in [
            (CALENDAR, vec![(CALENDAR, "")]),
            (TIME_ZONE, vec![(TIME_ZONE, "UTC")]),
            (WORKING_TIME, vec![office, (WORKING_TIME, "-1")]),
            (WORKING_DAYS, vec![office, (WORKING_DAYS, "1.5")]),
            (WORKING_DAYS, vec![office, (WORKING_DAYS, "3651")]),
            (WORKING_DAYS, vec![office, (WORKING_DAYS, "1"), (WORKING_TIME, "1")]),
            (X_DELAY, vec![office, (X_DELAY, "5")]),
            (MAX_WAIT, vec![office, (MAX_WAIT, "5")]),
        ] {
            let reason = take(&mut properties(&given)).unwrap_err().reason;
            assert!(reason.starts_with(&format!("invalid header '{header}'")), "{reason}");
        }
    }
}
