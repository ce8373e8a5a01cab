//! Converts queue settings to their API form, with the defaults filled in.

use std::collections::BTreeMap;

use dwell_machine::limits::{DEDUPE_WINDOW_MS_DEFAULT, HORIZON_MS};
use dwell_machine::{AmqpSettings, Backoff, PushSecret, PushSettings, QueueSettings};
use dwell_proto::v1;

use crate::broker::convert::{MachineEnum as _, push_settings, signed};

/// A stored value that the API reports as a `P`.
trait Reported<P> {
    fn reported(self) -> P;
}

impl<P> Reported<P> for P {
    fn reported(self) -> P {
        self
    }
}

impl Reported<i64> for u64 {
    fn reported(self) -> i64 {
        signed(self)
    }
}

impl Reported<String> for Option<PushSecret> {
    fn reported(self) -> String {
        String::new()
    }
}

impl Reported<BTreeMap<String, String>> for Vec<String> {
    fn reported(self) -> BTreeMap<String, String> {
        self.into_iter().map(|name| (name, String::new())).collect()
    }
}

impl Reported<Option<v1::PushSettings>> for Option<Box<PushSettings>> {
    fn reported(self) -> Option<v1::PushSettings> {
        self.as_deref().map(push_settings)
    }
}

/// Copies each field of the settings and their messages as it is stored, including the numbers of enum values.
macro_rules! messages {
    ($($_doc:tt $message:ident { $($_field_doc:tt $_name:ident = $field:ident: $_type:tt;)* })*) => {$(
        impl Reported<v1::$message> for dwell_machine::$message {
            #[allow(clippy::needless_update, reason = "only `QueueSettings` has a field that is not listed")]
            fn reported(self) -> v1::$message {
                v1::$message { $($field: self.$field.reported(),)* ..Default::default() }
            }
        }

        impl Reported<Option<v1::$message>> for Option<dwell_machine::$message> {
            fn reported(self) -> Option<v1::$message> {
                self.map(Reported::reported)
            }
        }
    )*};
}
dwell_proto::settings_messages!(messages);

pub(super) fn settings_of(settings: QueueSettings) -> v1::QueueSettings {
    v1::QueueSettings {
        overflow: settings.overflow().to_api().into(),
        priority_max: Some(settings.priority_max.unwrap_or(u8::MAX.into())),
        dedupe_window_ms: signed(or_default(settings.dedupe_window_ms, DEDUPE_WINDOW_MS_DEFAULT)),
        backoff: settings.backoff.as_ref().map(backoff_to_proto),
        amqp: settings.amqp.as_ref().map(amqp_to_proto),
        ..settings.reported()
    }
}

/// Returns `value`, or `default` if `value` is 0 (unset).
fn or_default(value: u64, default: u64) -> u64 {
    if value == 0 { default } else { value }
}

fn amqp_to_proto(amqp: &AmqpSettings) -> v1::AmqpSettings {
    v1::AmqpSettings {
        queue_type: amqp.queue_type,
        ignores_priority: amqp.ignores_priority,
        zero_ttl: amqp.zero_ttl,
        zero_length: amqp.zero_length,
        unlimited_deliveries: amqp.unlimited_deliveries,
        overflow: amqp.overflow,
    }
}

fn backoff_to_proto(backoff: &Backoff) -> v1::Backoff {
    v1::Backoff {
        kind: backoff.kind().to_api().into(),
        base_ms: signed(backoff.base_ms),
        cap_ms: signed(or_default(backoff.cap_ms, HORIZON_MS)),
        jitter_percent: backoff.jitter_percent,
    }
}

#[cfg(test)]
mod tests {
    use dwell_proto::settings::{FIELDS, copy};
    use prost::encoding::{WireType, encode_key, encode_varint};

    use super::*;
    use crate::broker::validate::queue_settings;

    /// Returns the settings that the API reports for a queue declared with `settings`. Also asserts that declaring a
    /// queue with the reported settings gives the same result.
    fn shown_as_declared(settings: v1::QueueSettings) -> v1::QueueSettings {
        let declared = queue_settings(Some(settings)).unwrap();
        let shown = settings_of(declared.clone());
        assert_eq!(queue_settings(Some(shown.clone())).unwrap(), declared);
        shown
    }

    #[test]
    fn the_defaults_are_shown() {
        let shown = shown_as_declared(v1::QueueSettings::default());
        assert_eq!((shown.lease_timeout_ms, shown.dedupe_window_ms), (30_000, 300_000));
        assert_eq!((shown.priority_max, shown.overflow()), (Some(255), v1::Overflow::Reject));
        assert_eq!((shown.dead_letter, shown.backoff), (None, None));
    }

    /// Tries values on the wire, so that a new setting is covered without a change to this test.
    #[test]
    fn every_setting_is_stored_and_reported() {
        let defaults = shown_as_declared(v1::QueueSettings::default());
        let only = |field: &str, from: &v1::QueueSettings| {
            let mut settings = defaults.clone();
            copy(field, from, &mut settings);
            settings
        };
        // Numbers, then a string, then messages.
        let numbers = [1, 2, 3, 1000, 60_000, 1 << 24, 1 << 40].map(|number| (WireType::Varint, number, &b""[..]));
        let texts = [&b"a"[..], b"\x0a\x01a", b"\x08\x01", b"\x08\x01\x10\x64", b"\x0a\x08http://a"];
        let texts = texts.map(|text| (WireType::LengthDelimited, text.len() as u64, text));
        let mut missing = FIELDS.to_vec();
        for tag in 1..200 {
            for (wire_type, number, rest) in numbers.into_iter().chain(texts) {
                let mut wire = Vec::new();
                encode_key(tag, wire_type, &mut wire);
                encode_varint(number, &mut wire);
                wire.extend(rest);
                let Ok(given) = <v1::QueueSettings as prost::Message>::decode(&wire[..]) else { continue };
                if queue_settings(Some(given.clone())).is_ok() {
                    let shown = shown_as_declared(given);
                    missing.retain(|field| only(field, &shown) == defaults);
                }
            }
        }
        assert!(missing.is_empty(), "no value of {missing:?} is reported");
    }

    #[test]
    fn all_settings_round_trip() {
        let settings = v1::QueueSettings {
            lease_timeout_ms: 1000,
            default_delay_ms: 3,
            message_ttl_ms: 4,
            idle_ttl_ms: 5,
            messages_max: 6,
            bytes_max: 7,
            overflow: v1::Overflow::DeadLetterHead.into(),
            dead_letter: Some(v1::DeadLetter { exchange: "e".into(), routing_key: Some("k".into()) }),
            priority_max: Some(8),
            dedupe_window_ms: 9,
            single_active_consumer: true,
            paused: true,
            backoff: Some(v1::Backoff {
                kind: v1::BackoffKind::Exponential.into(),
                base_ms: 10,
                cap_ms: 11,
                jitter_percent: 12,
            }),
            aging_ms: 1300,
            work_timeout_ms: 1400,
            stalled_after_ms: 1450,
            calendar: "office".into(),
            paused_until_ms: 1_800_000_000_000,
            attempts_max: 3,
            auto_delete: true,
            idle_discards: true,
            limits_ready: true,
            ready_bytes_max: 77,
            dead_letter_strategy: v1::DeadLetterStrategy::AtMostOnce.into(),
            amqp: Some(v1::AmqpSettings {
                queue_type: v1::QueueType::Quorum.into(),
                ignores_priority: true,
                zero_ttl: true,
                zero_length: true,
                unlimited_deliveries: true,
                overflow: v1::AmqpOverflow::RejectPublishDlx.into(),
            }),
            rate_limit: Some(v1::RateLimit { count: 15, interval_ms: 1600, burst: 17 }),
            concurrency_max: 18,
            group_rate_limit: Some(v1::RateLimit { count: 19, interval_ms: 2000, burst: 21 }),
            group_concurrency_max: 22,
            round_robin: true,
            history: Some(v1::HistorySettings {
                disabled: false,
                retention_ms: 2300,
                bytes_max: 24_000,
                all_messages: true,
            }),
            ..Default::default()
        };
        assert_eq!(shown_as_declared(settings.clone()), settings);
        let failed = Some(v1::FailedSettings { discard: true, retention_ms: 2500, bytes_max: 26_000 });
        assert!(queue_settings(Some(v1::QueueSettings { failed, ..settings.clone() })).is_err());
        assert_eq!(shown_as_declared(v1::QueueSettings { failed, dead_letter: None, ..settings }).failed, failed);
    }
}
