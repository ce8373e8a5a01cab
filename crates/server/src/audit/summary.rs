//! The totals of the records that exceeded a rate limit.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde::Serialize;
use serde_json::Value;

use crate::status::truncate;

/// The number of distinct values in each list. Any others are represented by [`MORE`].
const VALUES_MAX: usize = 16;
const VALUE_BYTES_MAX: usize = 256;
const MORE: &str = "…";
/// The fields of a record that name what a call was about.
const NAMES: [&str; 7] = [
    "/queue",
    "/arguments/exchange",
    "/arguments/binding/exchange",
    "/arguments/schedule",
    "/arguments/calendar",
    "/arguments/user",
    "/arguments/name",
];

/// A summary of the records that have the same subject. Its size is bounded, because clients choose the values.
#[derive(Default, Serialize)]
pub struct Summary {
    summarized: u64,
    count: Option<u64>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    addresses: BTreeSet<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    names: BTreeSet<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    errors: BTreeSet<String>,
}

impl Summary {
    /// Adds the fields of a record.
    pub fn add(&mut self, details: &Value) {
        self.summarized += 1;
        if let Some(count) = details["count"].as_u64() {
            *self.count.get_or_insert(0) += count;
        }
        if let Some(address) = details["from"].as_str().and_then(connection_address) {
            insert(&mut self.addresses, &address.ip().to_string());
        }
        for name in NAMES.into_iter().filter_map(|path| details.pointer(path)?.as_str()) {
            insert(&mut self.names, name);
        }
        insert(&mut self.errors, details["error"].as_str().unwrap_or_default());
    }
}

/// Returns the last address in a record's `from`. One before it is only a gateway's claim.
fn connection_address(from: &str) -> Option<SocketAddr> {
    from.rsplit(' ').next()?.parse().ok()
}

fn insert(values: &mut BTreeSet<String>, value: &str) {
    let value = truncate(value, VALUE_BYTES_MAX);
    if !value.is_empty() && !values.contains(value) {
        values.insert(if values.len() < VALUES_MAX { value } else { MORE }.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn invented_names_and_claimed_addresses_neither_grow_a_summary_nor_hide_the_connection() {
        let mut summary = Summary::default();
        for number in 0..200 {
            let from = format!("192.0.2.{number}:9 via 10.0.0.7:{number}");
            summary.add(&json!({ "from": from, "queue": format!("{number}{}", "q".repeat(1000)) }));
        }
        assert_eq!(json!(summary.addresses), json!(["10.0.0.7"]));
        assert_eq!(summary.names.len(), VALUES_MAX + 1);
        assert!(summary.names.contains(MORE) && summary.names.iter().all(|name| name.len() <= VALUE_BYTES_MAX));
    }
}
