//! Operations on calendars.

use anyhow::Context as _;
use dwell_client::{CalendarDefinition, Client, DateEntry, DatePeriod, PreviewCalendarRequest, Weekday, WeeklyPeriod};
use serde_json::Value;

use crate::arguments::Arguments;
use crate::responses;

/// Runs a calendar operation.
pub async fn calendar(client: &Client, method: &str, mut arguments: Arguments) -> anyhow::Result<Value> {
    let name: String = arguments.take("calendar")?;
    let answer = match method {
        "declare" => {
            let definition = definition(&mut arguments)?;
            let version: u32 = arguments.find("version")?.unwrap_or(0);
            arguments.end()?;
            client.declare_calendar(name, definition, version).await?;
            Value::Null
        }
        "describe" => {
            arguments.end()?;
            let report = client.get_calendar(name).await?;
            let mut answer = responses::calendar(&report.calendar.unwrap_or_default());
            answer["schedules"] = report.schedules.into();
            answer
        }
        "preview" => {
            let request = PreviewCalendarRequest {
                calendar: name,
                start_at_ms: arguments.find("start_at")?,
                working_time_ms: arguments.duration("working_time")?.unwrap_or_default().as_millis().try_into()?,
                next_max: arguments.take("count")?,
                ..Default::default()
            };
            arguments.end()?;
            responses::calendar_preview(&client.preview_calendar(request).await?)
        }
        "delete" => {
            arguments.end()?;
            client.delete_calendar(name).await?;
            Value::Null
        }
        _ => anyhow::bail!("unsupported operation: calendar.{method}"),
    };
    Ok(answer)
}

fn definition(arguments: &mut Arguments) -> anyhow::Result<CalendarDefinition> {
    Ok(CalendarDefinition {
        time_zone: arguments.text("time_zone")?,
        weekly: arguments.list("weekly", weekly_period)?,
        dates: arguments.list("dates", date_entry)?,
        ..Default::default()
    })
}

fn weekly_period(fields: &mut Arguments) -> anyhow::Result<WeeklyPeriod> {
    let mut days = Vec::new();
    for name in fields.take::<Vec<String>>("days")? {
        let day = Weekday::from_str_name(&format!("WEEKDAY_{}", name.to_uppercase()));
        days.push(i32::from(day.with_context(|| format!("unknown day `{name}`"))?));
    }
    Ok(WeeklyPeriod { days, start: fields.take("start")?, end: fields.take("end")? })
}

fn date_entry(fields: &mut Arguments) -> anyhow::Result<DateEntry> {
    Ok(DateEntry { date: fields.take("date")?, periods: fields.list("periods", date_period)?, ..Default::default() })
}

fn date_period(fields: &mut Arguments) -> anyhow::Result<DatePeriod> {
    Ok(DatePeriod { start: fields.take("start")?, end: fields.take("end")? })
}
