//! The values of the API's enums, from which the server, the HTTP API and the CLI derive their conversions.
//!
//! [`ApiEnum`] lists the values at run time, and `with_variants!` at compile time: `with_variants!(Overlap, define)`
//! expands to `define! { Overlap { Allow, Skip, } }`. Any tokens after `define` are passed first. Both lists are
//! generated from the proto, and omit the unspecified value.

/// A top-level enum of `dwell.v1`.
pub trait ApiEnum: Copy + Default + PartialEq + TryFrom<i32> + Send + Sync + 'static {
    /// The values, in the order of their definition.
    const VALUES: &'static [Value<Self>];

    /// Returns the value's [name](Value::name), or `None` if it is unspecified.
    fn public_name(self) -> Option<&'static str> {
        Self::VALUES.iter().find(|it| it.value == self).map(|it| it.name)
    }

    /// Returns the value with this [name](Value::name), ignoring case.
    fn from_public_name(name: &str) -> Option<Self> {
        Self::VALUES.iter().find(|it| it.name.eq_ignore_ascii_case(name)).map(|it| it.value)
    }

    /// Lists the names for an error message, as in "skip, once, all".
    fn public_names() -> String {
        Self::VALUES.iter().map(|it| it.name).collect::<Vec<_>>().join(", ")
    }
}

/// The description of an enum value.
pub struct Value<E> {
    pub value: E,
    /// The name in JSON, such as `drop_head`.
    pub name: &'static str,
    /// The name on the command line, such as `drop-head`.
    pub dashed: &'static str,
    /// The comment in the proto. It refers to other values by their dashed names.
    pub doc: &'static str,
}

include!(concat!(env!("OUT_DIR"), "/enums.rs"));

impl crate::v1::QueueStatus {
    /// Returns the position of the status in a list of the queues that need attention, or `None` if it needs none.
    pub fn harm_rank(self) -> Option<u8> {
        match self {
            Self::Stalled => Some(0),
            Self::Failing => Some(1),
            Self::Late => Some(2),
            Self::Paused => Some(3),
            Self::Closed | Self::Waiting | Self::Healthy | Self::Unspecified => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::Overflow;

    #[test]
    fn every_value_but_the_unspecified_one_has_a_name() {
        assert_eq!(Overflow::public_names(), "reject, drop_head, dead_letter_head");
        assert_eq!(Overflow::from_public_name("Drop_Head").unwrap().public_name(), Some("drop_head"));
        assert_eq!((Overflow::Unspecified.public_name(), Overflow::from_public_name("unspecified")), (None, None));
    }
}
