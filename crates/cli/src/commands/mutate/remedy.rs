//! Tells the user where messages are that a command could not reach, and which command reaches them.

use std::collections::{BTreeMap, BTreeSet};

use dwell_client::{Client, DEFAULT_NAMESPACE, Destination, MutationResult, WaitCause};

use super::verb::Verb;
use crate::output::shell_word;

/// The parts of a command line that are needed to repeat it in another queue.
#[derive(Debug, Clone)]
pub struct Invocation {
    pub verb: Verb,
    pub namespace: String,
    /// The words that select the same messages in another queue. Empty if there are none.
    pub selectors: Vec<String>,
    /// The options that describe the change, such as `--delay 1h`.
    pub options: Vec<String>,
}

impl Invocation {
    /// Returns the command line for `queue`, in backticks.
    fn in_queue(&self, queue: &str, selectors: &[String]) -> String {
        self.command(self.verb.name(), queue, selectors.iter().chain(&self.options))
    }

    fn command<'a>(&'a self, verb: &'a str, queue: &'a str, arguments: impl IntoIterator<Item = &'a String>) -> String {
        let mut words = vec!["dwell", verb, queue];
        words.extend(arguments.into_iter().map(String::as_str));
        if self.namespace != DEFAULT_NAMESPACE {
            words.extend(["--namespace", &self.namespace]);
        }
        format!("`{}`", words.into_iter().map(shell_word).collect::<Vec<_>>().join(" "))
    }

    /// Returns the command line that lists the messages in `queue`, in backticks.
    pub fn list(&self, queue: &str) -> String {
        self.command("list", queue, [])
    }

    /// Returns the advice for the results that name a holding queue, or an empty string if there are none.
    pub fn for_held_messages(&self, results: &[MutationResult]) -> String {
        let mut held = BTreeMap::<&str, Vec<String>>::new();
        for result in results {
            if let Some(queue) = &result.holding_queue {
                held.entry(queue).or_default().push(result.handle.sequence.to_string());
            }
        }
        if held.is_empty() {
            return String::new();
        }
        let commands: Vec<_> = held.iter().map(|(queue, sequences)| self.in_queue(queue, sequences)).collect();
        format!("; to {} in all destination queues, run {}", self.verb.name(), commands.join(" and "))
    }

    /// Returns the advice for a bulk operation that skipped messages in `holding_queues`, or an empty string if there
    /// are none.
    pub fn for_holding_queues(&self, holding_queues: &[String]) -> String {
        if holding_queues.is_empty() {
            return String::new();
        }
        let commands: Vec<_> = holding_queues.iter().map(|queue| self.in_queue(queue, &self.selectors)).collect();
        let commands = commands.join(" and ");
        format!("; to {} every match that the exchange holds, for any queue, run {commands}", self.verb.name())
    }

    /// Returns the advice for the selected messages in a delay queue, or an empty string if there are no selectors.
    pub fn for_delay_queue(&self, queue: &str) -> String {
        if self.selectors.is_empty() {
            return String::new();
        }
        let [recall, expire] =
            [Verb::Recall, Verb::Expire].map(|verb| self.command(verb.name(), queue, &self.selectors));
        format!("; to cancel, run {recall}; to deliver now, run {expire}")
    }

    /// Returns the advice for a retry that found no failed job in `queue`, if its dead letters go elsewhere. A failed
    /// lookup only omits the advice.
    pub async fn for_dead_letters(&self, client: &Client, queue: &str) -> Option<String> {
        let described = client.describe_queue(queue).await.ok()?;
        if described.health.is_some_and(|health| health.cause() == WaitCause::AwaitingExpiry) {
            return Some(format!(
                "; it is a delay queue, whose messages have not failed{}",
                self.for_delay_queue(queue)
            ));
        }
        let dead_letter = described.settings?.dead_letter?;
        let exchange = dead_letter.exchange;
        let (place, queues) = if exchange.is_empty() {
            let destination = dead_letter.routing_key?;
            (format!("queue `{destination}`"), BTreeSet::from([destination]))
        } else {
            (format!("exchange `{exchange}`"), bound_queues(client, &exchange).await)
        };
        // A dead letter has a new sequence number.
        let remedy = if queues.is_empty() || self.selectors.is_empty() {
            "find them with `dwell errors`, and retry them in the queue that it shows".to_owned()
        } else {
            let commands: Vec<_> = queues.iter().map(|queue| self.in_queue(queue, &self.selectors)).collect();
            format!("run {}", commands.join(" or "))
        };
        Some(format!("; its dead letters go to {place}, so {remedy}"))
    }
}

async fn bound_queues(client: &Client, exchange: &str) -> BTreeSet<String> {
    let bindings = client.list_bindings(exchange).await.unwrap_or_default();
    let queues = bindings.into_iter().filter_map(|binding| match binding.destination {
        Destination::Queue(queue) => Some(queue),
        Destination::ToExchange(_) => None,
    });
    queues.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_suggested_command_can_be_pasted() {
        let invocation = Invocation {
            verb: Verb::Reschedule,
            namespace: "shop".into(),
            selectors: vec!["--header".into(), "name=Ada L".into()],
            options: vec!["--delay".into(), "1h".into()],
        };
        let advice = invocation.for_holding_queues(&["x@delayed".into()]);
        let command = "`dwell reschedule x@delayed --header 'name=Ada L' --delay 1h --namespace shop`";
        assert!(advice.ends_with(command), "{advice}");
        let advice = invocation.for_delay_queue("wait");
        assert!(advice.ends_with("`dwell expire wait --header 'name=Ada L' --namespace shop`"), "{advice}");
    }
}
