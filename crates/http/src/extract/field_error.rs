//! Tells an unknown field from an invalid value when a request cannot be deserialized.
//!
//! The JSON and query parsers report both only as text. To get a typed answer, the request type is deserialized again,
//! from an input that contains only the path of the error.

use std::fmt::{self, Display};
use std::iter::once;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{self, DeserializeOwned, Deserializer, IntoDeserializer, Visitor};
use serde_path_to_error::{Path, Segment};

use crate::problem::Problem;

/// Returns the problem for an `error` at `path` in a `T`.
pub fn problem<T: DeserializeOwned>(path: &Path, error: impl Display) -> Problem {
    let segments: Vec<_> = path.iter().collect();
    if segments.is_empty() {
        return Problem::invalid(format!("invalid request: {error}"));
    }
    match T::deserialize(Probe(&segments)) {
        Err(ProbeError::UnknownField { known }) => Problem::unknown_field(&path.to_string(), "field", known),
        _ => Problem::invalid_field(&path.to_string(), format!("is invalid: {error}")),
    }
}

/// Nested objects and arrays that have one entry each, and no value at the end.
struct Probe<'a>(&'a [&'a Segment]);

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = ProbeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ProbeError> {
        match self.0 {
            [Segment::Map { key }, rest @ ..] => {
                visitor.visit_map(MapDeserializer::new(once((key.as_str(), Probe(rest)))))
            }
            [Segment::Seq { .. }, rest @ ..] => visitor.visit_seq(SeqDeserializer::new(once(Probe(rest)))),
            _ => Err(ProbeError::Other),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ProbeError> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, ProbeError> {
        visitor.visit_newtype_struct(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map struct enum identifier ignored_any
    }
}

impl IntoDeserializer<'_, ProbeError> for Probe<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

#[derive(Debug)]
enum ProbeError {
    UnknownField { known: &'static [&'static str] },
    Other,
}

impl Display for ProbeError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{self:?}")
    }
}

impl std::error::Error for ProbeError {}

impl de::Error for ProbeError {
    fn custom<T: Display>(_: T) -> ProbeError {
        ProbeError::Other
    }

    fn unknown_field(_: &str, known: &'static [&'static str]) -> ProbeError {
        ProbeError::UnknownField { known }
    }
}
