//! Table and JSON output. Printing to a closed pipe returns an error instead of panicking.
//!
//! All output is [escaped](escape). The cells of tables and rows cannot contain line breaks either.

pub mod escape;
pub mod render;

use std::io::{ErrorKind, Write};

use clap::ValueEnum;
use comfy_table::presets;
use dwell_admin::Report;
pub use dwell_admin::plural;
pub use dwell_server::shell_word;
use serde_json::{Value, json};

/// The value of `--output`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// Human-readable text and tables
    #[default]
    Table,
    /// One JSON value per line; queues, messages and other resources have the same fields as in the HTTP API
    Json,
}

impl Report for OutputFormat {
    fn result(&self, text: &str, value: Value) -> anyhow::Result<()> {
        print(*self, text, value)
    }

    fn notice(&self, text: &str) {
        notice(*self, text);
    }
}

/// Copies the listed struct fields into a JSON object, using the field names as keys.
macro_rules! add_fields {
    ($object:expr, $source:expr => $($field:ident),+) => {
        $($object[stringify!($field)] = serde_json::json!($source.$field);)+
    };
}

/// Builds a JSON object from the listed struct fields. Extra entries in `json!` syntax may follow a `;`.
macro_rules! json_fields {
    ($source:expr => $($field:ident),+ $(; $($entries:tt)+)?) => {{
        let mut object = serde_json::json!({ $($($entries)+)? });
        $crate::output::add_fields!(object, $source => $($field),+);
        object
    }};
}

pub(crate) use {add_fields, json_fields};

/// Prints a line.
pub fn line(text: impl std::fmt::Display) -> anyhow::Result<()> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{}", escape::text(&text.to_string()))?;
    out.flush()?;
    Ok(())
}

/// Prints a line to standard error. A failure is ignored, because it could not be reported.
pub fn error_line(text: impl std::fmt::Display) {
    let _ = writeln!(std::io::stderr(), "{}", escape::text(&text.to_string()));
}

/// Prints `text` or `value`, depending on the format.
pub fn print(format: OutputFormat, text: impl std::fmt::Display, value: Value) -> anyhow::Result<()> {
    match format {
        OutputFormat::Table => line(text),
        OutputFormat::Json => line(value),
    }
}

/// Prints the result of a `declare` command, including any warnings from the server.
pub fn print_declared(format: OutputFormat, text: &str, mut value: Value, warnings: &[String]) -> anyhow::Result<()> {
    value["warnings"] = json!(warnings);
    let warnings: String = warnings.iter().map(|warning| format!("\nwarning: {}", escape::value(warning))).collect();
    print(format, format!("{text}{warnings}"), value)
}

/// Prints a notice to standard error.
pub fn notice(format: OutputFormat, text: &str) {
    notice_with(format, text, json!({}));
}

/// Prints a notice to standard error. In JSON, it also has the fields of the object `details`.
pub fn notice_with(format: OutputFormat, text: &str, mut details: Value) {
    details["note"] = json!(text);
    match format {
        OutputFormat::Table => error_line(text),
        OutputFormat::Json => error_line(details),
    }
}

/// Prints name-value pairs in two aligned columns.
pub fn rows(rows: &[(impl AsRef<str>, String)]) -> anyhow::Result<()> {
    let width = rows.iter().map(|(name, _)| name.as_ref().len()).max().unwrap_or(0);
    rows.iter().try_for_each(|(name, value)| line(escape::value(&format!("{:<width$}  {value}", name.as_ref()))))
}

/// Prints one object, as labeled rows or as JSON.
pub fn record(format: OutputFormat, fields: &[(impl AsRef<str>, String)], value: Value) -> anyhow::Result<()> {
    match format {
        OutputFormat::Table => rows(fields),
        OutputFormat::Json => line(value),
    }
}

/// A type that `list` commands can print as a table row with `N` columns.
pub trait Listed<const N: usize> {
    const COLUMNS: [&str; N];
    /// The message to print instead of the table when there are no items.
    const EMPTY: &str;

    fn row(&self) -> [String; N];
    fn to_json(&self) -> Value;
}

/// Prints a table, or one JSON value per item.
pub fn list<const N: usize, T: Listed<N>>(format: OutputFormat, items: &[T]) -> anyhow::Result<()> {
    match format {
        OutputFormat::Json => items.iter().try_for_each(|item| line(item.to_json())),
        OutputFormat::Table if items.is_empty() => line(T::EMPTY),
        OutputFormat::Table => print_table(table(&T::COLUMNS).add_rows(items.iter().map(T::row))),
    }
}

/// Formats bytes as hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns `true` if the error is a broken pipe, as in `dwell consume q | head`.
pub fn is_closed(error: &anyhow::Error) -> bool {
    error.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == ErrorKind::BrokenPipe)
}

/// A table whose cells are escaped.
pub struct Table(comfy_table::Table);

impl Table {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add_row(&mut self, cells: impl IntoIterator<Item: AsRef<str>>) -> &mut Table {
        self.0.add_row(cells.into_iter().map(|cell| escape::value(cell.as_ref()).into_owned()));
        self
    }

    pub fn add_rows(&mut self, rows: impl IntoIterator<Item: IntoIterator<Item: AsRef<str>>>) -> &mut Table {
        rows.into_iter().fold(self, |table, row| table.add_row(row))
    }
}

impl std::fmt::Display for Table {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let rows: Vec<_> = self.0.lines().map(|row| row.trim_end().to_owned()).collect();
        formatter.write_str(&rows.join("\n"))
    }
}

/// Creates a borderless table with uppercase column headings.
pub fn table(titles: &[&str]) -> Table {
    let mut table = comfy_table::Table::new();
    table.load_style(presets::NOTHING).set_header(titles.iter().map(|title| title.to_uppercase()));
    Table(table)
}

/// Prints a table without trailing whitespace.
pub fn print_table(table: &Table) -> anyhow::Result<()> {
    line(table)
}

/// Formats a size in the largest binary unit that fits, such as `1.5 KiB`.
pub fn bytes_text(bytes: u64) -> String {
    let units = [("TiB", 1_u64 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    match units.iter().find(|(_, unit)| bytes >= *unit) {
        Some((name, unit)) => format!("{:.1} {name}", bytes as f64 / *unit as f64),
        None => format!("{bytes} B"),
    }
}

/// Formats a message body as one line of escaped text. Shows only the size if the body is not valid UTF-8.
pub fn body_text(body: &[u8]) -> String {
    match std::str::from_utf8(body) {
        Ok(text) => escape::value(&text.replace('\\', "\\\\")).into_owned(),
        Err(_) => format!("<{}>", plural(body.len(), "byte")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_shown_in_a_unit_that_fits() {
        let texts = [0, 1023, 1536, 512 << 20, 3 << 40].map(bytes_text);
        assert_eq!(texts, ["0 B", "1023 B", "1.5 KiB", "512.0 MiB", "3.0 TiB"]);
    }

    #[test]
    fn a_body_takes_one_line() {
        assert_eq!(body_text(b"say \"hi\"\nthere"), "say \"hi\"\\nthere");
        assert_eq!(body_text(&[0xff, 0xfe]), "<2 bytes>");
    }

    #[test]
    fn a_cell_takes_one_line() {
        assert_eq!(table(&["id"]).add_row(["a\nb\u{1b}"]).to_string(), " ID\n a\\nb\\u001b");
    }

    #[test]
    fn table_headings_are_uppercase() {
        let mut table = table(&["name", "ready"]);
        table.add_row(["a-long-name", "1"]);
        assert!(table.to_string().lines().next().unwrap().contains("NAME"));
    }
}
