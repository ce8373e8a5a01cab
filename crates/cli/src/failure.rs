//! Telling that a command failed: to people, or to programs.

use clap::error::ErrorKind;
use dwell_client::Error;
use serde_json::{Value, json};

use crate::arguments::{GlobalArguments, Output};
use crate::hint;
use crate::similar;

/// Says on standard error what went wrong, and what to do about it.
pub async fn tell(global: &GlobalArguments, error: &anyhow::Error) {
    let similar = similar::names(global, error).await;
    let hint = hint::next_step(error);
    match global.output {
        Output::Json => eprintln!("{}", to_json(error, &similar, hint)),
        Output::Table => eprintln!("{}", to_text(error, &similar, hint)),
    }
}

/// Says what is wrong with the command line, or shows the help that was asked for. Returns the exit code.
pub fn tell_usage(error: &clap::Error) -> u8 {
    let is_error = !matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
    if is_error && wants_json(std::env::args()) {
        let text = error.to_string();
        let text = text.strip_prefix("error: ").unwrap_or(&text).trim_end();
        eprintln!("{}", json!({ "error": text, "kind": "usage" }));
    } else {
        // A closed pipe is no reason to complain.
        let _ = error.print();
    }
    u8::try_from(error.exit_code()).unwrap_or(1)
}

/// The command line was not understood: this much is looked at all the same.
fn wants_json(words: impl Iterator<Item = String>) -> bool {
    let words: Vec<String> = words.collect();
    words.iter().any(|word| word == "--output=json")
        || words.windows(2).any(|pair| pair[0] == "--output" && pair[1] == "json")
}

fn to_text(error: &anyhow::Error, similar: &[String], hint: Option<&str>) -> String {
    let meant = similar::question(similar).map(|question| format!("; {question}")).unwrap_or_default();
    let hint = hint.map(|hint| format!("\n{hint}")).unwrap_or_default();
    format!("error: {}{meant}{hint}", with_causes(error))
}

/// Each cause once: many errors end with theirs already.
fn with_causes(error: &anyhow::Error) -> String {
    let causes = error.chain().skip(1).map(|cause| format!(": {cause}"));
    causes.fold(error.to_string(), |told, cause| if told.ends_with(&cause) { told } else { told + &cause })
}

fn to_json(error: &anyhow::Error, similar: &[String], hint: Option<&str>) -> Value {
    let mut value = json!({ "error": with_causes(error), "kind": kind(error) });
    if let Some(hint) = hint {
        value["hint"] = json!(hint);
    }
    if !similar.is_empty() {
        value["similar"] = json!(similar);
    }
    value
}

/// What kind of failure it is, in a word.
fn kind(error: &anyhow::Error) -> &'static str {
    match error.downcast_ref::<Error>() {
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
    fn people_are_told_what_they_may_have_meant() {
        let error = anyhow::Error::from(Error::NotFound("queue `remindres` does not exist".into()));
        let text = to_text(&error, &["reminders".into()], Some("look"));
        assert_eq!(text, "error: queue `remindres` does not exist; did you mean `reminders`?\nlook");
        assert_eq!(to_text(&anyhow::anyhow!("no"), &[], None), "error: no");
    }

    #[test]
    fn a_line_that_is_not_understood_asks_for_json_all_the_same() {
        let wants = |line: &str| wants_json(line.split_whitespace().map(str::to_owned));
        assert!(wants("dwell --output json nonsense") && wants("dwell nonsense --output=json"));
        assert!(!wants("dwell nonsense --output table") && !wants("dwell publish json"));
    }

    #[test]
    fn a_cause_is_told_once() {
        let error = anyhow::anyhow!("in use").context("cannot listen: in use").context("stopped");
        assert_eq!(to_text(&error, &[], None), "error: stopped: cannot listen: in use");
        assert_eq!(to_json(&error, &[], None)["error"], "stopped: cannot listen: in use");
    }
}
