//! Validates the string metadata of a KEDA scaled object.

use std::collections::{BTreeMap, BTreeSet};

use dwell_machine::limits::HORIZON_MS;
use dwell_proto::externalscaler::ScaledObjectRef;
use dwell_proto::metadata;

use super::{Checked, count, invalid, name, namespace_name, under};

/// The maximum number of queues per scaled object.
const QUEUES_MAX: usize = 16;
/// The maximum value of `messagesPerReplica` and `activationMessages`.
const MESSAGES_MAX: u64 = 1_000_000_000_000;
/// The maximum number of characters of an invalid key or value to include in an error message.
const SHOWN_CHARACTERS_MAX: usize = 60;

const QUEUE: &str = "queue";
const LEAD_TIME: &str = "leadTime";
const MESSAGES_PER_REPLICA: &str = "messagesPerReplica";
const ACTIVATION_MESSAGES: &str = "activationMessages";
const COUNT_LEASED: &str = "countLeased";
const NAMESPACE: &str = "namespace";
const KEYS: [&str; 6] = [QUEUE, LEAD_TIME, MESSAGES_PER_REPLICA, ACTIVATION_MESSAGES, COUNT_LEASED, NAMESPACE];
/// KEDA's own connection settings, which it sends with the rest of the metadata. The scaler ignores them.
const KEYS_FOR_KEDA: [&str; 6] = ["scalerAddress", "enableTLS", "unsafeSsl", "caCert", "tlsClientCert", "tlsClientKey"];
/// A suffix for metadata keys. It tells KEDA to read the value from one of the workers' environment variables.
const FROM_ENVIRONMENT: &str = "FromEnv";

/// The parameters that determine how many worker replicas a scaled object needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scaling {
    /// The queue names, without duplicates.
    pub queues: Vec<String>,
    /// The look-ahead window for scaling. Messages that will become due within this window are counted as ready.
    pub lead_time_ms: u64,
    /// The target number of messages per worker replica.
    pub messages_per_replica: u64,
    /// The activation threshold. The workload scales up from zero replicas when the message count exceeds this value.
    pub activation_messages: u64,
    /// Whether messages that consumers are currently processing count toward the workload.
    pub counts_leased: bool,
}

/// Checks the metadata of a scaled object.
pub fn scaling(object: ScaledObjectRef) -> Checked<Scaling> {
    under("scalerMetadata", checked(&object.scaler_metadata))
}

/// Returns the Dwell namespace that contains the queues. Uses the scaled object's `namespace` metadata key if present.
/// Otherwise uses `of_call`, the namespace from the request headers.
///
/// The object's own `namespace` field is ignored because it is the Kubernetes namespace.
pub fn scaled_namespace<'a>(object: &'a ScaledObjectRef, of_call: Option<&'a str>) -> Checked<Option<&'a str>> {
    let field = format!("scalerMetadata.{NAMESPACE}");
    let given = under("scalerMetadata", by_key(&object.scaler_metadata))?.get(NAMESPACE).copied();
    match (given.filter(|given| !given.is_empty()), of_call) {
        (Some(given), Some(of_call)) if given != of_call => {
            invalid(&field, format!("is `{}`, but the call is for namespace `{}`", shown(given), shown(of_call)))
        }
        (Some(given), _) => namespace_name(&field, given).map(|()| Some(given)),
        (None, Some(of_call)) => namespace_name(metadata::NAMESPACE, of_call).map(|()| Some(of_call)),
        (None, None) => Ok(None),
    }
}

fn checked(metadata: &BTreeMap<String, String>) -> Checked<Scaling> {
    let given = by_key(metadata)?;
    let required = |key: &str| match given.get(key) {
        Some(value) => Ok(*value),
        None => invalid(key, "must be set"),
    };
    let number = |key, min, value| number(key, value, min, MESSAGES_MAX);
    Ok(Scaling {
        queues: queues(required(QUEUE)?)?,
        lead_time_ms: given.get(LEAD_TIME).map_or(Ok(0), |value| duration_ms(LEAD_TIME, value))?,
        messages_per_replica: number(MESSAGES_PER_REPLICA, 1, required(MESSAGES_PER_REPLICA)?)?,
        activation_messages: given
            .get(ACTIVATION_MESSAGES)
            .map_or(Ok(0), |value| number(ACTIVATION_MESSAGES, 0, value))?,
        counts_leased: given.get(COUNT_LEASED).map_or(Ok(true), |value| boolean(COUNT_LEASED, value))?,
    })
}

/// Normalizes the metadata keys and rejects unknown ones. Otherwise, misspelling a key would silently leave that
/// setting at its default, and workers could start too late.
fn by_key(metadata: &BTreeMap<String, String>) -> Checked<BTreeMap<&str, &str>> {
    let mut given = BTreeMap::new();
    for (written, value) in metadata {
        let key = written.strip_suffix(FROM_ENVIRONMENT).unwrap_or(written);
        if KEYS_FOR_KEDA.contains(&key) {
            continue;
        }
        if !KEYS.contains(&key) {
            return invalid(&shown(written), format!("is not one of {}", KEYS.join(", ")));
        }
        if given.insert(key, value.trim()).is_some() {
            return invalid(key, format!("must not be set together with `{key}{FROM_ENVIRONMENT}`"));
        }
    }
    Ok(given)
}

fn queues(value: &str) -> Checked<Vec<String>> {
    let queues: Vec<String> = value.split(',').map(|queue| queue.trim().to_owned()).collect();
    count(QUEUE, queues.len(), 1, QUEUES_MAX)?;
    queues.iter().try_for_each(|queue| name(QUEUE, queue))?;
    if queues.iter().collect::<BTreeSet<_>>().len() < queues.len() {
        return invalid(QUEUE, "must not list a queue more than once");
    }
    Ok(queues)
}

fn duration_ms(key: &str, value: &str) -> Checked<u64> {
    match dwell_proto::duration::parse(value).map(|duration| u64::try_from(duration.as_millis())) {
        Ok(Ok(duration_ms)) if duration_ms <= HORIZON_MS => Ok(duration_ms),
        Ok(_) => invalid(key, format!("must be at most 3650d (got `{}`)", shown(value))),
        Err(error) => invalid(key, format!("{error} (got `{}`)", shown(value))),
    }
}

fn number(key: &str, value: &str, min: u64, max: u64) -> Checked<u64> {
    match value.parse() {
        Ok(number) if (min..=max).contains(&number) => Ok(number),
        _ => invalid(key, format!("must be a whole number from {min} to {max} (got `{}`)", shown(value))),
    }
}

fn boolean(key: &str, value: &str) -> Checked<bool> {
    value.parse().or_else(|_| invalid(key, format!("must be true or false (got `{}`)", shown(value))))
}

fn shown(text: &str) -> String {
    text.chars().take(SHOWN_CHARACTERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(metadata: &[(&str, &str)]) -> Result<Scaling, String> {
        let scaler_metadata = metadata.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        scaling(ScaledObjectRef { scaler_metadata, ..Default::default() }).map_err(|error| error.to_string())
    }

    #[test]
    fn only_queue_and_target_are_required() {
        let scaling = given(&[("queue", "q"), ("messagesPerReplica", "5"), ("scalerAddress", "dwell:7600")]).unwrap();
        assert_eq!(
            scaling,
            Scaling {
                queues: vec!["q".to_owned()],
                lead_time_ms: 0,
                messages_per_replica: 5,
                activation_messages: 0,
                counts_leased: true,
            }
        );
    }

    #[test]
    fn all_keys_are_read_and_may_come_from_the_environment() {
        let scaling = given(&[
            ("queueFromEnv", "a, b c"),
            ("leadTime", "1h30m"),
            ("messagesPerReplica", " 20 "),
            ("activationMessages", "3"),
            ("countLeased", "false"),
        ]);
        assert_eq!(
            scaling.unwrap(),
            Scaling {
                queues: vec!["a".to_owned(), "b c".to_owned()],
                lead_time_ms: 90 * 60 * 1000,
                messages_per_replica: 20,
                activation_messages: 3,
                counts_leased: false,
            }
        );
    }

    #[test]
    fn invalid_metadata_names_the_key() {
        let many = vec!["q"; 17].join(",");
        for (key, value, problem) in [
            ("queue", "", "must not be empty"),
            ("queue", "a,,b", "must not be empty"),
            ("queue", "a, a", "must not list a queue more than once"),
            ("queue", &many, "must have 1 to 16 entries (got 17)"),
            ("messagesPerReplica", "0", "must be a whole number from 1 to 1000000000000 (got `0`)"),
            ("messagesPerReplica", "2.5", "must be a whole number from 1 to 1000000000000 (got `2.5`)"),
            ("activationMessages", "-1", "must be a whole number from 0 to 1000000000000 (got `-1`)"),
            ("leadTime", "5", "must be a duration such as 250ms, 5s, 15m, 1h 30m or PT15M (got `5`)"),
            ("leadTime", "P3651D", "must be at most 3650d (got `P3651D`)"),
            ("countLeased", "yes", "must be true or false (got `yes`)"),
            (
                "leadtime",
                "5m",
                "is not one of queue, leadTime, messagesPerReplica, activationMessages, countLeased, namespace",
            ),
            ("queueFromEnv", "other", ""),
        ] {
            let mut metadata = BTreeMap::from([("queue", "q"), ("messagesPerReplica", "5")]);
            metadata.insert(key, value);
            let metadata: Vec<(&str, &str)> = metadata.into_iter().collect();
            let error = given(&metadata).unwrap_err();
            let expected = match key {
                "queueFromEnv" => "`scalerMetadata.queue` must not be set together with `queueFromEnv`".to_owned(),
                _ => format!("`scalerMetadata.{key}` {problem}"),
            };
            assert_eq!(error, expected);
        }
        let missing = given(&[("queue", "q")]).unwrap_err();
        assert_eq!(missing, "`scalerMetadata.messagesPerReplica` must be set");
        assert_eq!(given(&[]).unwrap_err(), "`scalerMetadata.queue` must be set");
    }

    #[test]
    fn the_namespace_comes_from_the_metadata_or_the_call_not_from_kubernetes() {
        let of = |key: &str, value: &str, of_call| {
            let scaler_metadata = [(key.to_owned(), value.to_owned())].into();
            let object = ScaledObjectRef { namespace: "pods".into(), scaler_metadata, ..Default::default() };
            scaled_namespace(&object, of_call).map(|name| name.unwrap_or("-").to_owned()).map_err(|it| it.to_string())
        };
        assert_eq!(of("queue", "q", None).unwrap(), "-");
        assert_eq!(of("queue", "q", Some("shop")).unwrap(), "shop");
        assert_eq!(of("namespaceFromEnv", " shop", None).unwrap(), "shop");
        assert_eq!(of("namespace", "shop", Some("shop")).unwrap(), "shop");
        let other = of("namespace", "shop", Some("bank")).unwrap_err();
        assert_eq!(other, "`scalerMetadata.namespace` is `shop`, but the call is for namespace `bank`");
        assert!(of("namespace", "a b", None).is_err());
    }

    #[test]
    fn long_keys_and_values_are_truncated_in_errors() {
        let long = "x".repeat(10_000);
        assert!(given(&[(&long, "")]).unwrap_err().len() < 300);
        let error = given(&[("queue", "q"), ("messagesPerReplica", &long)]).unwrap_err();
        assert!(error.len() < 300);
    }

    #[test]
    fn the_example_is_accepted() {
        let example = include_str!("../../../../../deploy/keda/scaledobject.yaml");
        let metadata = example.split("      metadata:\n").nth(1).unwrap();
        let lines = metadata.lines().take_while(|line| line.starts_with("        "));
        let pairs = lines.map(str::trim).filter(|line| !line.starts_with('#'));
        let pairs: Vec<(&str, &str)> = pairs.map(|line| line.split_once(": ").unwrap()).collect();
        let pairs: Vec<(&str, &str)> = pairs.iter().map(|(key, value)| (*key, value.trim_matches('"'))).collect();
        let scaling = given(&pairs).unwrap();
        assert!(scaling.lead_time_ms > 0 && pairs.len() >= 5, "{scaling:?} of {pairs:?}");
    }
}
