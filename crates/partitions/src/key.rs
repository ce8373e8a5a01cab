//! Assigns messages to partitions.
//!
//! These functions are part of the stored format: with another hash, no waiting message could be found by its ID.

use dwell_proto::v1::{ErrorReason, ProducerSequence, PublishMessage};
use tonic::Status;
use twox_hash::XxHash3_64;

/// The text between the name of a pinned producer and the index of its partition.
const PIN: &str = "@partition-";

/// Returns the text in the first `{...}` unless that is empty, or else all of `text`, as in Redis Cluster.
pub fn key_of(text: &str) -> &str {
    let tag = text.split_once('{').and_then(|(_, rest)| rest.split_once('}'));
    tag.map(|(tag, _)| tag).filter(|tag| !tag.is_empty()).unwrap_or(text)
}

/// Returns the partition, among `count`, of a message ID, a deduplication ID, a group or a schedule's name.
pub fn partition_of_key(text: &str, count: usize) -> usize {
    (XxHash3_64::oneshot(key_of(text).as_bytes()) % count as u64) as usize
}

/// Returns the partition that has allocated a sequence number.
pub fn partition_of_sequence(sequence: u64, count: usize) -> usize {
    (sequence % count as u64) as usize
}

/// Returns the partition of a message, unless it has no key.
pub fn partition_of_message(message: &PublishMessage, count: usize) -> Option<usize> {
    names_of(message, "").next().map(|(_, text)| partition_of_key(text, count))
}

/// Returns the ID of a producer that sends only to one partition, which a durable producer must do.
pub fn pinned_producer_id(name: &str, partition: usize) -> String {
    format!("{name}{PIN}{partition}")
}

/// Returns the partition that a producer is pinned to, if any.
pub fn partition_of_producer(producer_id: &str, count: usize) -> Option<usize> {
    producer_id.rsplit_once(PIN)?.1.parse().ok().filter(|partition| *partition < count)
}

/// Returns the partition for the messages of a request that have no key. A retry gets the same one.
pub fn partition_of_request(producer: Option<&ProducerSequence>, count: usize) -> usize {
    let Some(producer) = producer else { return rand::random_range(0..count) };
    partition_of_producer(&producer.producer_id, count).unwrap_or_else(|| {
        let first = partition_of_key(&producer.producer_id, count);
        (first + partition_of_sequence(producer.sequence, count)) % count
    })
}

/// Returns the text that determines a message's partition, if there is one. `schedule` is the name of the schedule that
/// publishes the message, or empty.
///
/// # Errors
///
/// Fails if two of the names have different keys, because an operation by one of them would miss the message.
pub fn keyed_by<'a>(message: &'a PublishMessage, schedule: &'a str) -> Result<Option<&'a str>, Status> {
    let mut names = names_of(message, schedule);
    let Some((field, text)) = names.next() else { return Ok(None) };
    let key = key_of(text);
    let Some((other_field, other)) = names.find(|(_, other)| key_of(other) != key) else { return Ok(Some(text)) };

    // No tag can contain such a key.
    let remedy = match key.contains('}') {
        true => "start both with the same tag, such as `{a}`".to_owned(),
        false => format!("use `{{{key:.100}}}{other:.100}`"),
    };
    let problem = format!("in a partitioned namespace, `{other_field}` must have the same key as `{field}`; {remedy}");
    Err(ErrorReason::KeysDiffer.status(problem))
}

/// Returns the names that are set, each after its field.
fn names_of<'a>(message: &'a PublishMessage, schedule: &'a str) -> impl Iterator<Item = (&'static str, &'a str)> {
    let message_id = message.message.as_ref().map_or("", |content| &content.message_id);
    let names = [
        ("schedule", schedule),
        ("group", &message.group),
        ("message_id", message_id),
        ("dedupe_id", &message.dedupe_id),
    ];
    names.into_iter().filter(|(_, text)| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use dwell_proto::v1::Message;

    use super::*;

    #[test]
    fn the_key_is_the_first_tag_unless_it_is_empty() {
        let texts = ["order-19", "{c7}order-19", "a{c7}b{c8}", "{}{c7}", "{c7", "}{"];
        assert_eq!(texts.map(key_of), ["order-19", "c7", "c7", "{}{c7}", "{c7", "}{"]);
    }

    #[test]
    fn the_hash_never_changes() {
        // The XXH3 specification's value for empty input is 0x2D06800538D394C2.
        assert_eq!(partition_of_key("", 64), 0xC2 % 64);
    }

    #[test]
    fn all_names_of_a_message_need_one_key() {
        let message = |id: &str, group: &str| PublishMessage {
            message: Some(Message { message_id: id.into(), ..Message::default() }),
            group: group.into(),
            ..PublishMessage::default()
        };
        assert_eq!(keyed_by(&message("", ""), "").unwrap(), None);
        assert_eq!(keyed_by(&message("{c7}order-19", "c7"), "").unwrap(), Some("c7"));
        assert!(keyed_by(&message("order-19", "c7"), "").unwrap_err().message().ends_with("use `{c7}order-19`"));
        assert!(keyed_by(&message("order-19", "c}7"), "").unwrap_err().message().ends_with("such as `{a}`"));
        assert!(keyed_by(&message("order-19", ""), "nightly").is_err());
    }
}
