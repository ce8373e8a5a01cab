//! Keeps generated documentation in sync with the code.

use std::path::Path;
use std::{env, fs};

const NOTICE: &str = "<!-- Generated from the code by `make reference`. Do not edit. -->\n\n";

/// Compares the file at `path`, relative to `docs/`, with `text`. Rewrites the file first if `UPDATE_DOCS` is set.
///
/// # Panics
/// Panics if the file differs or cannot be written.
pub fn assert_generated(path: &str, text: &str) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(path);
    let notice = if path.ends_with(".md") { NOTICE } else { "" };
    let expected = format!("{notice}{}\n", text.trim_end());
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&file, &expected).expect("docs/ should be writable");
    }
    let is_current = fs::read_to_string(&file).is_ok_and(|found| found == expected);
    assert!(is_current, "docs/{path} is out of date; run `make reference`");
}
