//! Formats the values of queue settings for messages. Nothing is rounded, so different values never look equal.

use std::fmt::{Debug, Display};

pub fn plain(value: impl Display) -> String {
    value.to_string()
}

pub fn or_none(text: Option<String>) -> String {
    text.unwrap_or_else(|| "none".to_owned())
}

/// Formats a duration in the largest unit that divides it, such as `90s`.
pub fn duration(ms: u64) -> String {
    let units = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];
    let unit = units.into_iter().find(|&(_, unit_ms)| ms > 0 && ms.is_multiple_of(unit_ms));
    unit.map_or("0".to_owned(), |(unit, unit_ms)| format!("{}{unit}", ms / unit_ms))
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
