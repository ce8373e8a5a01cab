//! Prints errors as text or JSON.

use clap::error::ErrorKind;
use dwell_client::Error;
use serde_json::{Value, json};

use super::flags;
use super::hint;
use super::incomplete::Incomplete;
use super::received::Received;
use super::suggestions;
use super::unconfirmed::Unconfirmed;
use crate::arguments::GlobalArguments;
use crate::output::{OutputFormat, error_line, escape};

/// Prints an error to standard error, with suggestions and a hint.
pub async fn print_error(global: &GlobalArguments, error: &anyhow::Error) {
    let similar = suggestions::names(global, error).await;
    let hint = hint::next_step(error);
    match global.output {
        OutputFormat::Json => error_line(to_json(error, &similar, hint)),
        OutputFormat::Table => error_line(to_text(error, &similar, hint)),
    }
}

/// Prints a usage error or the requested help. Returns the exit code.
pub fn print_usage_error(error: &clap::Error) -> u8 {
    let is_error = !matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
    if is_error && wants_json(std::env::args()) {
        let text = error.to_string();
        let text = text.strip_prefix("error: ").unwrap_or(&text).trim_end();
        error_line(json!({ "error": text, "kind": "usage" }));
    } else {
        // Ignore write errors, such as a closed pipe.
        let _ = error.print();
    }
    u8::try_from(error.exit_code()).unwrap_or(1)
}

/// Detects `--output json` in a command line that failed to parse.
fn wants_json(words: impl Iterator<Item = String>) -> bool {
    let words: Vec<String> = words.collect();
    words.iter().any(|word| ["--json", "--output=json", "-ojson", "-o=json"].contains(&word.as_str()))
        || words.windows(2).any(|pair| ["--output", "-o"].contains(&pair[0].as_str()) && pair[1] == "json")
}

fn to_text(error: &anyhow::Error, similar: &[String], hint: Option<&str>) -> String {
    let meant = suggestions::did_you_mean(similar).map(|did_you_mean| format!("; {did_you_mean}")).unwrap_or_default();
    let hint = hint.map(|hint| format!("\n{hint}")).unwrap_or_default();
    format!("error: {}{meant}{hint}", describe(error, &command_line()))
}

fn command_line() -> Vec<String> {
    std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect()
}

/// Formats an error and its causes, with the flags in `words` in place of API fields. A cause is skipped if the
/// preceding message already ends with it.
fn describe(error: &anyhow::Error, words: &[String]) -> String {
    let texts = error.chain().map(|cause| {
        let failure = cause.downcast_ref().and_then(Error::failure);
        let text = failure.and_then(|failure| flags::reworded(failure, words)).unwrap_or_else(|| cause.to_string());
        // The server's messages are single lines, but they can quote a client.
        if failure.is_some() { escape::value(&text).into_owned() } else { text }
    });
    let join =
        |text: String, cause| if text.ends_with(&format!(": {cause}")) { text } else { format!("{text}: {cause}") };
    texts.reduce(join).unwrap_or_default()
}

fn to_json(error: &anyhow::Error, similar: &[String], hint: Option<&str>) -> Value {
    let mut value = json!({ "error": describe(error, &command_line()), "kind": kind(error) });
    if let Some(reason) = error.downcast_ref().and_then(Error::reason) {
        value["reason"] = json!(reason.name());
    }
    if let Some(hint) = hint {
        value["hint"] = json!(hint);
    }
    if !similar.is_empty() {
        value["similar"] = json!(similar);
    }
    value
}

/// Returns the machine-readable error category for JSON output.
fn kind(error: &anyhow::Error) -> &'static str {
    match error.downcast_ref::<Error>() {
        _ if error.is::<Incomplete>() => "incomplete",
        Some(Error::NotFound(_)) => "not_found",
        Some(Error::InvalidArgument(_) | Error::Address { .. }) => "invalid_argument",
        Some(Error::AlreadyExists(_)) => "already_exists",
        Some(Error::FailedPrecondition(_)) => "failed_precondition",
        Some(Error::ResourceExhausted(_)) => "resource_exhausted",
        Some(Error::Unauthenticated(_)) => "unauthenticated",
        Some(Error::PermissionDenied(_)) => "permission_denied",
        Some(Error::Unroutable(_)) => "unroutable",
        Some(Error::Rejected { .. }) => "rejected",
        Some(Error::NotAllStored { .. }) => "not_all_stored",
        Some(Error::LeaseLost) => "lease_lost",
        Some(Error::Displaced) => "displaced",
        Some(Error::Unavailable { .. }) => "unavailable",
        Some(Error::Timeout { .. }) => "timeout",
        Some(Error::Unknown(_)) => "outcome_unknown",
        Some(Error::Tls(_)) => "tls",
        None if error.is::<Received>() => "received",
        None if error.is::<Unconfirmed>() => "unconfirmed",
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use anyhow::Context as _;

    use super::*;

    #[test]
    fn a_failure_is_one_json_value_with_its_kind() {
        let error = Err::<(), _>(Error::NotFound("queue `q` does not exist".into())).context("publishing").unwrap_err();
        let value = to_json(&error, &["queue".into()], Some("look"));
        let expected = json!({
            "error": "publishing: queue `q` does not exist",
            "kind": "not_found",
            "hint": "look",
            "similar": ["queue"],
        });
        assert_eq!(value, expected);
        assert_eq!(to_json(&anyhow::anyhow!("no"), &[], None), json!({ "error": "no", "kind": "other" }));
    }

    #[test]
    fn errors_suggest_similar_names() {
        let error = anyhow::Error::from(Error::NotFound("queue `remindres` does not exist".into()));
        let text = to_text(&error, &["reminders".into()], Some("look"));
        assert_eq!(text, "error: queue `remindres` does not exist; did you mean `reminders`?\nlook");
        assert_eq!(to_text(&anyhow::anyhow!("no"), &[], None), "error: no");
    }

    #[test]
    fn usage_errors_honor_json_output() {
        let wants = |line: &str| wants_json(line.split_whitespace().map(str::to_owned));
        assert!(wants("dwell --output json nonsense") && wants("dwell nonsense --output=json"));
        assert!(wants("dwell nonsense --json") && wants("dwell nonsense -o json"));
        assert!(!wants("dwell nonsense --output table") && !wants("dwell publish json"));
    }

    #[test]
    fn invalid_arguments_name_the_flag() {
        let failure = dwell_client::Failure::invalid_field("time.delay_ms", "is too large");
        let error = anyhow::Error::from(Error::InvalidArgument(failure));
        assert_eq!(describe(&error.context("failed"), &["--delay".to_owned()]), "failed: `--delay` is too large");
    }

    #[test]
    fn causes_are_not_repeated() {
        let error = anyhow::anyhow!("in use").context("cannot listen: in use").context("stopped");
        assert_eq!(to_text(&error, &[], None), "error: stopped: cannot listen: in use");
        assert_eq!(to_json(&error, &[], None)["error"], "stopped: cannot listen: in use");
    }
}
