//! A reference implementation for tests, based on the `croner` crate. Tests compare our cron parsing and evaluation
//! against it.

use croner::errors::CronError;
use croner::parser::{CronParser, Seconds, Year};
use croner::{CronComponent, CronPattern, Weekday};

use super::expression::Times;

/// Returns the times that an expression matches, according to `croner`.
pub fn times(expression: &str) -> Result<Times, CronError> {
    let pattern = parse(expression)?;
    Ok(Times {
        seconds: bits(&pattern.seconds),
        minutes: bits(&pattern.minutes),
        hours: bits(&pattern.hours),
        months: bits(&pattern.months),
        days: days(&pattern)?,
        any_hour: pattern.hours.from_wildcard,
    })
}

pub fn parse(expression: &str) -> Result<CronPattern, CronError> {
    let fields: Vec<&str> = expression.split_whitespace().collect();
    let ([_, _, day_of_month, _, day_of_week] | [_, _, _, day_of_month, _, day_of_week]) = fields[..] else {
        panic!("`{expression}` must have five or six fields");
    };
    // In Vixie cron, if the day-of-month or day-of-week field starts with `*`, a date must match both fields. Enable
    // this explicitly, because by default `croner` does not apply the rule to fields such as `*/2`.
    let both = [day_of_month, day_of_week].iter().any(|field| field.starts_with(['*', '?']));
    let parser = CronParser::builder().seconds(Seconds::Optional).year(Year::Disallowed).dom_and_dow(both).build();
    Ok(parser.parse(expression)?.pattern)
}

fn bits(field: &CronComponent) -> u64 {
    field.values().into_iter().fold(0, |bits, value| bits | 1 << value)
}

fn days(pattern: &CronPattern) -> Result<[[u64; 7]; 4], CronError> {
    let mut days = [[0; 7]; 4];
    // Sample one month of each length.
    for (row, (year, month, length)) in [(2001, 2, 28), (2000, 2, 29), (2000, 4, 30), (2000, 1, 31)].iter().enumerate()
    {
        for first_weekday in 0..7 {
            for day in 1..=*length {
                let weekday = Weekday::from_days_from_sunday(first_weekday + day - 1);
                if pattern.day_match(*year, *month, day, weekday)? {
                    days[row][first_weekday as usize] |= 1 << day;
                }
            }
        }
    }
    Ok(days)
}
