//! Conditions on the properties of an event.

use std::str::FromStr;

use regex::Regex;

use crate::event::Event;

/// A regular expression that is searched for in one property: `PROPERTY=REGEX`, or only `REGEX` for `SUMMARY`.
#[derive(Debug, Clone)]
pub struct Pattern {
    property: String,
    regex: Regex,
}

impl Pattern {
    pub(crate) fn matches(&self, event: &Event) -> bool {
        event.values(&self.property).any(|value| self.regex.is_match(value))
    }
}

impl FromStr for Pattern {
    type Err = regex::Error;

    fn from_str(text: &str) -> Result<Pattern, regex::Error> {
        let is_name =
            |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        let (property, regex) = text.split_once('=').filter(|(name, _)| is_name(name)).unwrap_or(("SUMMARY", text));
        Ok(Pattern { property: property.to_ascii_uppercase(), regex: Regex::new(regex)? })
    }
}
