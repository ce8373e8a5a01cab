//! Escapes the characters with which a client could control a terminal or forge a line of output.
//!
//! Everything that the process prints passes through this module, so commands and log statements need no escaping of
//! their own. The escapes are those of JSON, so escaped JSON still has the same value.

use std::borrow::Cow;
use std::io::{self, Write};

/// Escapes a value that must stay on one line.
pub fn value(text: &str) -> Cow<'_, str> {
    escape(text, is_control)
}

/// Escapes text whose line feeds and tabs are its own layout.
pub fn text(text: &str) -> Cow<'_, str> {
    escape(text, |character| is_control(character) && !matches!(character, '\n' | '\t'))
}

/// Returns whether a character is a control code, separates lines, or changes the direction of text.
fn is_control(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escape(text: &str, is_escaped: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&is_escaped) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            _ if !is_escaped(character) => escaped.push(character),
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            _ => escaped.push_str(&format!("\\u{:04x}", u32::from(character))),
        }
    }
    escaped.into()
}

/// A writer for the log, which writes each event with one call. An event becomes exactly one line.
pub struct Events<W>(pub W);

impl<W: Write> Write for Events<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let line = String::from_utf8_lossy(event.strip_suffix(b"\n").unwrap_or(event));
        self.0.write_all(format!("{}\n", value(&line)).as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// A writer that escapes lines as [`text`]. It holds back an incomplete line, which could end within a character.
#[cfg(feature = "transfer")]
pub struct Lines<W> {
    output: W,
    incomplete: Vec<u8>,
}

#[cfg(feature = "transfer")]
impl<W> Lines<W> {
    pub fn new(output: W) -> Lines<W> {
        Lines { output, incomplete: Vec::new() }
    }
}

#[cfg(feature = "transfer")]
impl<W: Write> Write for Lines<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (complete, rest) = bytes.split_at(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1));
        if !complete.is_empty() {
            self.incomplete.extend_from_slice(complete);
            self.output.write_all(text(&String::from_utf8_lossy(&self.incomplete)).as_bytes())?;
            self.incomplete.clear();
        }
        self.incomplete.extend_from_slice(rest);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const HOSTILE: &str = "é\u{1b}[31m\r\n\t\u{7f}\u{9b}\u{202e}";

    #[test]
    fn only_text_keeps_its_line_feeds_and_tabs() {
        assert_eq!(value(HOSTILE), r"é\u001b[31m\r\n\t\u007f\u009b\u202e");
        assert_eq!(text(HOSTILE), "é\\u001b[31m\\r\n\t\\u007f\\u009b\\u202e");
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let encoded = json!(HOSTILE).to_string();
        assert_eq!(serde_json::from_str::<Value>(&value(&encoded)).unwrap(), HOSTILE);
    }

    #[test]
    fn an_event_is_one_line() {
        let mut log = Events(Vec::new());
        log.write_all(b"queue=a\nforged\n").unwrap();
        assert_eq!(log.0, b"queue=a\\nforged\n");
    }

    #[cfg(feature = "transfer")]
    #[test]
    fn a_character_may_be_split_between_writes() {
        let mut lines = Lines::new(Vec::new());
        "é\u{9b}\nb\n".as_bytes().chunks(3).for_each(|part| lines.write_all(part).unwrap());
        assert_eq!(lines.output, "é\\u009b\nb\n".as_bytes());
    }
}
