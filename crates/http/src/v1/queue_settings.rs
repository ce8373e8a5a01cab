//! The JSON form of queue settings, derived from the lists in [`dwell_proto::settings`].

use std::collections::BTreeMap;

use dwell_proto::settings::FIELDS;
use dwell_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::json::{Duration, ProtoEnum as _, Timestamp, present, proto_enum};

/// Returns the name that a field of [`QueueSettings`] has in the protobuf message.
pub fn proto_field(name: String) -> String {
    if FIELDS.contains(&name.as_str()) { name } else { name + "_ms" }
}

/// The JSON form of a protobuf field of type `P`.
trait Field<P> {
    fn from_field(field: P) -> Self;
    fn into_field(self) -> P;
}

/// Implements [`Field`] with a function for each direction.
macro_rules! field {
    ($proto:ty => $json:ty, $from:expr, $into:expr) => {
        impl Field<$proto> for $json {
            fn from_field(field: $proto) -> Self {
                let convert: fn($proto) -> Self = $from;
                convert(field)
            }

            fn into_field(self) -> $proto {
                let convert: fn(Self) -> $proto = $into;
                convert(self)
            }
        }
    };
}

impl<P> Field<P> for P {
    fn from_field(field: P) -> P {
        field
    }

    fn into_field(self) -> P {
        self
    }
}

field!(bool => Option<bool>, Some, Option::unwrap_or_default);
field!(i32 => Option<i32>, present, Option::unwrap_or_default);
field!(i64 => Option<i64>, present, Option::unwrap_or_default);
field!(u32 => Option<u32>, present, Option::unwrap_or_default);
field!(u64 => Option<u64>, present, Option::unwrap_or_default);
field!(String => Option<String>, present, Option::unwrap_or_default);
field!(Vec<String> => Option<Vec<String>>, present, Option::unwrap_or_default);
field!(BTreeMap<String, String> => Option<BTreeMap<String, String>>, present, Option::unwrap_or_default);
field!(i64 => Duration, Duration, Duration::ms);
field!(i64 => Option<Duration>, Duration::nonzero, |json| json.map_or(0, Duration::ms));
field!(i64 => Option<Timestamp>, Timestamp::nonzero, |json| json.map_or(0, Timestamp::ms));

macro_rules! enums {
    ($($doc:tt $name:ident;)*) => {$(
        proto_enum! { #[doc = $doc] $name }
        field!(i32 => Option<$name>, $name::from_proto, |json| json.map_or(0, $name::to_proto));
    )*};
}
dwell_proto::settings_enums!(enums);

macro_rules! objects {
    ($($doc:tt $object:ident { $($field_doc:tt $name:ident = $field:ident: [$($json:tt)*];)* })*) => {$(
        #[doc = $doc]
        #[derive(Serialize, Deserialize, ToSchema)]
        #[serde(deny_unknown_fields)]
        pub struct $object {
            $(#[doc = $field_doc] $name: $($json)*,)*
        }

        impl From<v1::$object> for $object {
            fn from(proto: v1::$object) -> Self {
                Self { $($name: Field::from_field(proto.$field),)* }
            }
        }

        impl From<$object> for v1::$object {
            #[allow(clippy::needless_update, reason = "`QueueSettings.amqp` has no JSON form")]
            fn from(json: $object) -> Self {
                Self { $($field: json.$name.into_field(),)* ..Self::default() }
            }
        }

        field!(Option<v1::$object> => Option<$object>, |proto| proto.map(Into::into), |json| json.map(Into::into));
    )*};
}
dwell_proto::settings_messages!(objects);
