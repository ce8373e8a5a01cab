//! The queue settings as lists, from which the client, the HTTP API and the CLI derive their code at compile time.
//!
//! Each list is a macro that is generated from `queues.proto`. `settings_scalars!(setters)` expands to
//! `setters! { ENTRY ENTRY ... }`. The lists omit `amqp`.
//!
//! | Macro | Lists | Entry |
//! |---|---|---|
//! | `settings_fields` | All settings | `idle_ttl_ms` |
//! | `settings_scalars` | The settings that are not messages | `"Doc" "idle-ttl" idle_ttl = idle_ttl_ms: Duration;` |
//! | `settings_messages` | `QueueSettings` and its messages | `"Doc" Backoff { "Doc" cap = cap_ms: [Option<Duration>]; }` |
//! | `settings_enums` | The enums in those messages | `"Doc" Overflow;` |
//!
//! The calling module supplies the types `Duration`, `Timestamp` (for `*_until_ms`) and `BTreeMap`. A message's field is
//! an `Option` unless its comment starts with "Required."

use crate::v1::QueueSettings;

include!(concat!(env!("OUT_DIR"), "/settings.rs"));

macro_rules! by_name {
    ($($field:ident)*) => {
        /// The field names that an update can list.
        pub const FIELDS: &[&str] = &[$(stringify!($field)),*];

        /// Copies the setting named `field`. Returns `false` if it is not one of [`FIELDS`].
        pub fn copy(field: &str, from: &QueueSettings, to: &mut QueueSettings) -> bool {
            match field {
                $(stringify!($field) => to.$field.clone_from(&from.$field),)*
                _ => return false,
            }
            true
        }
    };
}
settings_fields!(by_name);
