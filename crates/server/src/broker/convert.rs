//! Conversions between state machine values and API values.

use dwell_proto::enums::ApiEnum;
use dwell_proto::{v1, with_variants};

/// Converts a time or duration to the API's signed type, saturating at the maximum. The API uses signed values so that
/// negative input can be rejected with a clear error.
pub fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

/// The text that precedes the base64 key in the API form of a signing secret.
pub const SECRET_PREFIX: &str = "whsec_";

/// Returns the API form of push settings, which never has a write-only value.
pub fn push_settings(push: &dwell_machine::PushSettings) -> v1::PushSettings {
    v1::PushSettings {
        url: push.url.clone(),
        concurrency: push.concurrency,
        timeout_ms: signed(push.timeout_ms),
        format: push.format,
        retry_after_max_ms: signed(push.retry_after_max_ms),
        secret: String::new(),
        keep_previous_secret: push.keep_previous_secret,
        take_ownership: false,
        unsigned: push.unsigned,
        headers: push.headers.iter().map(|name| (name.clone(), String::new())).collect(),
        message_headers: push.message_headers.clone(),
    }
}

/// An enum of the state machine that has the variants of the API's enum of the same name, except for `Unspecified`.
pub trait MachineEnum: Sized {
    type Api: ApiEnum;

    fn to_api(self) -> Self::Api;

    /// Returns `None` if `value` is unspecified.
    fn from_api(value: Self::Api) -> Option<Self>;
}

/// Implements [`MachineEnum`]. A variant that only one of the two enums has does not compile.
macro_rules! machine_enum {
    ($name:ident { $($variant:ident,)* }) => {
        impl MachineEnum for dwell_machine::$name {
            type Api = v1::$name;

            fn to_api(self) -> v1::$name {
                match self {
                    $(Self::$variant => v1::$name::$variant,)*
                }
            }

            fn from_api(value: v1::$name) -> Option<Self> {
                match value {
                    v1::$name::Unspecified => None,
                    $(v1::$name::$variant => Some(Self::$variant),)*
                }
            }
        }
    };
}

with_variants!(BackoffKind, machine_enum);
with_variants!(CalendarUnit, machine_enum);
with_variants!(ConflictAction, machine_enum);
with_variants!(ConflictOutcome, machine_enum);
with_variants!(ConsumerState, machine_enum);
with_variants!(DeathReason, machine_enum);
with_variants!(ExchangeKind, machine_enum);
with_variants!(FiringOutcome, machine_enum);
with_variants!(HistoryEventKind, machine_enum);
with_variants!(MessageState, machine_enum);
with_variants!(MutationOutcome, machine_enum);
with_variants!(OriginalState, machine_enum);
with_variants!(Overflow, machine_enum);
with_variants!(PolicyTarget, machine_enum);
with_variants!(RevokeReason, machine_enum);
with_variants!(WhenClosed, machine_enum);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enums_that_are_passed_as_numbers_have_the_numbers_of_the_api() {
        macro_rules! same_numbers {
            ($name:ident { $($variant:ident,)* }) => {
                $(assert_eq!(dwell_machine::$name::$variant as i32, v1::$name::$variant as i32);)*
            };
        }
        with_variants!(AmqpOverflow, same_numbers);
        with_variants!(DeadLetterStrategy, same_numbers);
        with_variants!(Disposition, same_numbers);
        with_variants!(HashProperty, same_numbers);
        with_variants!(PushFormat, same_numbers);
        with_variants!(QueueType, same_numbers);
    }
}
