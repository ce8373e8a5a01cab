//! "Did you mean" suggestions for unknown names.

use std::time::Duration;

use dwell_client::{Client, Error, ErrorReason};

use crate::arguments::GlobalArguments;

/// The timeout for fetching candidate names from the server.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The minimum similarity score (0 to 1) that a name needs in order to be suggested.
const SIMILARITY_MIN: f64 = 0.6;
/// The maximum number of suggestions.
const SHOWN_MAX: usize = 3;

/// A kind of named object in a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Namespace,
    Queue,
    Exchange,
    Schedule,
    Calendar,
    User,
}

/// For a "not found" error, fetches the existing names from the server and returns the similar ones, best match first.
/// Does not contact the server for any other error.
pub async fn names(global: &GlobalArguments, error: &anyhow::Error) -> Vec<String> {
    let Some((kind, name)) = error.downcast_ref().and_then(missing) else { return Vec::new() };
    // Suggestions are optional, so ignore a failure to list the names.
    all(global, kind).await.map(|names| most_similar(name, names)).unwrap_or_default()
}

/// Lists the names of all objects of the given kind. Returns `None` if the request fails or times out.
pub async fn all(global: &GlobalArguments, kind: Kind) -> Option<Vec<String>> {
    let listing = async { list(&global.client()?, kind).await };
    tokio::time::timeout(TIMEOUT, listing).await.ok()?.ok()
}

/// Formats suggestions as a question.
pub fn did_you_mean(similar: &[String]) -> Option<String> {
    let quoted: Vec<String> = similar.iter().map(|name| format!("`{name}`")).collect();
    let (last, first) = quoted.split_last()?;
    let list = if first.is_empty() { last.clone() } else { format!("{} or {last}", first.join(", ")) };
    Some(format!("did you mean {list}?"))
}

/// Returns the kind and name of the object that an error reports as missing.
fn missing(error: &Error) -> Option<(Kind, &str)> {
    let (kind, key) = match error.reason()? {
        ErrorReason::NamespaceNotFound => (Kind::Namespace, "namespace"),
        ErrorReason::QueueNotFound => (Kind::Queue, "queue"),
        ErrorReason::ExchangeNotFound => (Kind::Exchange, "exchange"),
        ErrorReason::ScheduleNotFound => (Kind::Schedule, "schedule"),
        ErrorReason::CalendarNotFound => (Kind::Calendar, "calendar"),
        ErrorReason::UserNotFound => (Kind::User, "user"),
        _ => return None,
    };
    Some((kind, error.failure()?.get(key)?))
}

async fn list(client: &Client, kind: Kind) -> Result<Vec<String>, Error> {
    Ok(match kind {
        Kind::Namespace => client.list_namespaces().await?.into_iter().map(|namespace| namespace.name).collect(),
        Kind::Queue => client.list_queues("").await?.into_iter().map(|queue| queue.name).collect(),
        Kind::Exchange => client.list_exchanges("").await?.into_iter().map(|exchange| exchange.name).collect(),
        Kind::Schedule => client.list_schedules("").await?.into_iter().map(|schedule| schedule.name).collect(),
        Kind::Calendar => client.list_calendars("").await?.into_iter().map(|calendar| calendar.name).collect(),
        Kind::User => client.list_users().await?.into_iter().map(|user| user.name).collect(),
    })
}

fn most_similar(name: &str, names: Vec<String>) -> Vec<String> {
    let name = name.to_lowercase();
    let similarity = |other: &String| strsim::normalized_damerau_levenshtein(&name, &other.to_lowercase());
    let mut like: Vec<(f64, String)> = names.into_iter().map(|other| (similarity(&other), other)).collect();
    like.retain(|(similarity, _)| *similarity >= SIMILARITY_MIN);
    like.sort_by(|(a, _), (b, _)| b.total_cmp(a));
    like.into_iter().take(SHOWN_MAX).map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_missing_name_comes_from_the_metadata() {
        let error = |reason| Error::NotFound(dwell_client::Failure::new(reason, "").with("queue", "a b"));
        assert_eq!(missing(&error(ErrorReason::QueueNotFound)), Some((Kind::Queue, "a b")));
        assert_eq!(missing(&error(ErrorReason::MessageNotFound)), None);
    }

    #[test]
    fn suggestions_are_sorted_by_similarity() {
        let names = || ["orders", "reminders", "reminder", "Reminders-eu"].map(str::to_owned).to_vec();
        assert_eq!(most_similar("remindres", names()), ["reminders", "reminder", "Reminders-eu"]);
        assert_eq!(most_similar("ORDERS", names()), ["orders"]);
        assert_eq!(most_similar("invoices", names()), Vec::<String>::new());
    }

    #[test]
    fn did_you_mean_lists_all_suggestions() {
        assert_eq!(did_you_mean(&[]), None);
        assert_eq!(did_you_mean(&["a".into()]).unwrap(), "did you mean `a`?");
        assert_eq!(did_you_mean(&["a".into(), "b".into(), "c".into()]).unwrap(), "did you mean `a`, `b` or `c`?");
    }
}
