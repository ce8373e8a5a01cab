//! Collections that limit their length while they are parsed.
//!
//! The broker checks lengths too, but by then a request of tiny elements would occupy a hundred times its size.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{Error as _, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

const ITEMS_MAX: usize = 1000;
const HEADERS_MAX: usize = 256;

/// Deserializes an array of at most [`ITEMS_MAX`] items.
pub fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    list_up_to::<ITEMS_MAX, D, T>(deserializer)
}

/// Deserializes an array of at most `MAX` items.
pub fn list_up_to<'de, const MAX: usize, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(ListVisitor::<MAX, T>(PhantomData))
}

struct ListVisitor<const MAX: usize, T>(PhantomData<T>);

impl<'de, const MAX: usize, T: Deserialize<'de>> Visitor<'de> for ListVisitor<MAX, T> {
    type Value = Vec<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut input: A) -> Result<Vec<T>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = input.next_element()? {
            if items.len() == MAX {
                return Err(A::Error::custom(format!("must have at most {MAX} items")));
            }
            items.push(item);
        }
        Ok(items)
    }
}

/// Message headers: at most 256, with a total size of at most 64 KiB.
#[derive(Debug, Clone, Default, Serialize, ToSchema)]
pub struct Headers(pub BTreeMap<String, String>);

impl<'de> Deserialize<'de> for Headers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Headers, D::Error> {
        deserializer.deserialize_map(Headers::default())
    }
}

impl<'de> Visitor<'de> for Headers {
    type Value = Headers;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object with string values")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut input: A) -> Result<Headers, A::Error> {
        while let Some((name, value)) = input.next_entry()? {
            self.0.insert(name, value);
            if self.0.len() > HEADERS_MAX {
                return Err(A::Error::custom(format!("must have at most {HEADERS_MAX} entries")));
            }
        }
        Ok(self)
    }
}
