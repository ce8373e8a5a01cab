//! Output for the user who started a procedure.

use serde_json::Value;

/// The destination of a procedure's results and progress.
pub trait Report {
    /// Reports a result, as `text` for people or as `value` for programs.
    ///
    /// # Errors
    /// Fails if the output cannot be written.
    fn result(&self, text: &str, value: Value) -> anyhow::Result<()>;

    /// Reports progress or a remark that is not part of the result.
    fn notice(&self, text: &str);
}

/// Formats a count followed by a noun, such as "1 message" or "2 messages". Irregular plurals are not supported.
pub fn plural(count: impl std::fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    let suffix = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{suffix}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_count_of_one_is_singular() {
        assert_eq!([0, 1, 21].map(|count| plural(count, "message")), ["0 messages", "1 message", "21 messages"]);
    }
}
