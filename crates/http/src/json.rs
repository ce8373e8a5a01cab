//! The JSON representation of times, collections and enums.

mod bounded;
mod time;

use std::fmt;

use serde::{Deserializer, de};

pub use self::bounded::{Headers, list, list_up_to};
pub use self::time::{Duration, Timestamp};

/// Returns `None` for zero and for the empty string, which protobuf uses for absent values.
pub fn present<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

/// Deserializes a string. The error for any other JSON type ends with `expected`.
pub fn string<'de, D: Deserializer<'de>>(input: D, expected: &'static str) -> Result<String, D::Error> {
    struct Expected(&'static str);

    impl de::Visitor<'_> for Expected {
        type Value = String;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str(self.0)
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<String, E> {
            Ok(text.to_owned())
        }
    }
    input.deserialize_string(Expected(expected))
}

/// Defines a JSON enum with the name and variants of a `dwell.v1` enum, except for `Unspecified`.
macro_rules! proto_enum {
    ($(#[$attribute:meta])* $name:ident) => {
        dwell_proto::with_variants!($name, proto_enum $(#[$attribute])*);
    };
    ($(#[$attribute:meta])* $name:ident { $($variant:ident),+ $(,)? }) => {
        $(#[$attribute])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[derive(serde::Serialize, serde::Deserialize, utoipa::ToSchema)]
        #[serde(rename_all = "snake_case")]
        pub enum $name {
            $($variant),+
        }

        impl $crate::json::ProtoEnum for $name {
            fn from_proto(number: i32) -> Option<$name> {
                match dwell_proto::v1::$name::try_from(number).ok()? {
                    dwell_proto::v1::$name::Unspecified => None,
                    $(dwell_proto::v1::$name::$variant => Some($name::$variant)),+
                }
            }

            fn to_proto(self) -> i32 {
                match self {
                    $($name::$variant => dwell_proto::v1::$name::$variant.into()),+
                }
            }
        }
    };
}
pub(crate) use proto_enum;

/// An enum that mirrors a protobuf enum.
pub trait ProtoEnum: Sized {
    /// Returns `None` if the value is unspecified, or was added by a newer version.
    fn from_proto(number: i32) -> Option<Self>;

    fn to_proto(self) -> i32;
}
