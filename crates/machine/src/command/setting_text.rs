//! Formats the values of queue settings for messages. Nothing is rounded, so different values never look equal.

use std::fmt::{Debug, Display};

use jiff::Timestamp;

pub fn plain(value: impl Display) -> String {
    value.to_string()
}

pub fn or_none(text: Option<String>) -> String {
    text.unwrap_or_else(|| "none".to_owned())
}

/// Formats a limit, which 0 disables.
pub fn limit(count: impl Into<u64>) -> String {
    in_largest_unit(count.into(), &[("", 1)])
}

/// Formats a duration, such as `90s`.
pub fn duration(ms: u64) -> String {
    in_largest_unit(ms, &[("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)])
}

/// Formats a time in UTC, or as `none` if it is 0.
pub fn time(at_ms: u64) -> String {
    let timestamp = i64::try_from(at_ms).ok().and_then(|at_ms| Timestamp::from_millisecond(at_ms).ok());
    or_none((at_ms > 0).then(|| timestamp.map_or_else(|| plain(at_ms), plain)))
}

/// Formats a size, such as `256 MiB` or `5 MB`.
pub fn size(bytes: u64) -> String {
    let units = [
        (" GiB", 1 << 30),
        (" GB", 1_000_000_000),
        (" MiB", 1 << 20),
        (" MB", 1_000_000),
        (" KiB", 1 << 10),
        (" B", 1),
    ];
    in_largest_unit(bytes, &units)
}

/// Formats `value` in the first unit that divides it, or as `none` if it is 0.
fn in_largest_unit(value: u64, units: &[(&str, u64)]) -> String {
    let unit = units.iter().find(|(_, scale)| value > 0 && value.is_multiple_of(*scale));
    or_none(unit.map(|(unit, scale)| format!("{}{unit}", value / scale)))
}

/// Formats a value of the enum `E` in snake case, such as `drop_head`.
pub fn choice<E: TryFrom<i32> + Debug>(number: i32) -> String {
    let Ok(value) = E::try_from(number) else { return number.to_string() };
    let mut text = String::new();
    for letter in format!("{value:?}").chars() {
        text.extend((letter.is_ascii_uppercase() && !text.is_empty()).then_some('_'));
        text.push(letter.to_ascii_lowercase());
    }
    text
}
