//! Names that somebody may have meant who wrote one that is not there.

use std::time::Duration;

use dwell_client::{Client, Error};

use crate::arguments::GlobalArguments;

/// Nobody waits longer for a guess.
const PATIENCE: Duration = Duration::from_secs(1);
/// From here on, of 1, two names are taken for the same one written differently.
const ALIKE: f64 = 0.6;
/// No more are shown.
const SHOWN_MAX: usize = 3;
/// How the server begins to say that a namespace is missing.
const NO_NAMESPACE: &str = "there is no namespace `";

/// What a cluster has by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Namespace,
    Queue,
    Exchange,
    Schedule,
    User,
}

impl Kind {
    /// By the word that the server's messages begin with.
    pub fn of_message(message: &str) -> Option<Kind> {
        if message.starts_with(NO_NAMESPACE) {
            return Some(Kind::Namespace);
        }
        match message.split(' ').next()? {
            "namespace" => Some(Kind::Namespace),
            "queue" => Some(Kind::Queue),
            "exchange" => Some(Kind::Exchange),
            "schedule" => Some(Kind::Schedule),
            "user" => Some(Kind::User),
            _ => None,
        }
    }
}

/// What there is like the name that was not found, the likest first. Asks for names only then.
pub async fn names(global: &GlobalArguments, error: &anyhow::Error) -> Vec<String> {
    let Some(Error::NotFound(message)) = error.downcast_ref::<Error>() else { return Vec::new() };
    let Some((kind, name)) = missing(message) else { return Vec::new() };
    // The error is told anyway.
    all(global, kind).await.map(|names| most_like(name, names)).unwrap_or_default()
}

/// All names of a kind. `None` if they do not come at once.
pub async fn all(global: &GlobalArguments, kind: Kind) -> Option<Vec<String>> {
    let listing = async { list(&global.client()?, kind).await };
    tokio::time::timeout(PATIENCE, listing).await.ok()?.ok()
}

/// The question that goes with them.
pub fn question(similar: &[String]) -> Option<String> {
    let quoted: Vec<String> = similar.iter().map(|name| format!("`{name}`")).collect();
    let (last, first) = quoted.split_last()?;
    let list = if first.is_empty() { last.clone() } else { format!("{} or {last}", first.join(", ")) };
    Some(format!("did you mean {list}?"))
}

/// What the server says is missing: ``queue `q` does not exist``.
fn missing(message: &str) -> Option<(Kind, &str)> {
    if let Some(quoted) = message.strip_prefix(NO_NAMESPACE) {
        return Some((Kind::Namespace, quoted.strip_suffix('`')?));
    }
    let kind = Kind::of_message(message)?;
    let (_, quoted) = message.split_once(" `")?;
    Some((kind, quoted.strip_suffix("` does not exist")?))
}

async fn list(client: &Client, kind: Kind) -> Result<Vec<String>, Error> {
    Ok(match kind {
        Kind::Namespace => client.list_namespaces().await?.into_iter().map(|namespace| namespace.name).collect(),
        Kind::Queue => client.list_queues("").await?.into_iter().map(|queue| queue.name).collect(),
        Kind::Exchange => client.list_exchanges("").await?.into_iter().map(|exchange| exchange.name).collect(),
        Kind::Schedule => client.list_schedules("").await?.into_iter().map(|schedule| schedule.name).collect(),
        Kind::User => client.list_users().await?.into_iter().map(|user| user.name).collect(),
    })
}

fn most_like(name: &str, names: Vec<String>) -> Vec<String> {
    let name = name.to_lowercase();
    let likeness = |other: &String| strsim::normalized_damerau_levenshtein(&name, &other.to_lowercase());
    let mut like: Vec<(f64, String)> = names.into_iter().map(|other| (likeness(&other), other)).collect();
    like.retain(|(likeness, _)| *likeness >= ALIKE);
    like.sort_by(|(a, _), (b, _)| b.total_cmp(a));
    like.into_iter().take(SHOWN_MAX).map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_name_is_read_from_what_the_server_says() {
        assert_eq!(missing("queue `a b` does not exist"), Some((Kind::Queue, "a b")));
        assert_eq!(missing("schedule `nightly` does not exist"), Some((Kind::Schedule, "nightly")));
        assert_eq!(missing("queue `q` holds no message with the sequence 7"), None);
        assert_eq!(missing("there is no such thing"), None);
    }

    #[test]
    fn names_that_differ_by_little_are_shown_the_likest_first() {
        let names = || ["orders", "reminders", "reminder", "Reminders-eu"].map(str::to_owned).to_vec();
        assert_eq!(most_like("remindres", names()), ["reminders", "reminder", "Reminders-eu"]);
        assert_eq!(most_like("ORDERS", names()), ["orders"]);
        assert_eq!(most_like("invoices", names()), Vec::<String>::new());
    }

    #[test]
    fn the_question_names_them() {
        assert_eq!(question(&[]), None);
        assert_eq!(question(&["a".into()]).unwrap(), "did you mean `a`?");
        assert_eq!(question(&["a".into(), "b".into(), "c".into()]).unwrap(), "did you mean `a`, `b` or `c`?");
    }
}
