//! Validates namespace requests.

use dwell_machine::limits::{NAMESPACE_NAME_BYTES_MAX, NAMESPACE_ZONES_MAX, PARTITIONS_MAX};
use dwell_machine::{CreateNamespace, PartitionNodes, Quotas, UpdateNamespace};
use dwell_proto::v1;

use super::{Checked, count, invalid, within};

/// Checks a namespace name. The character set is restricted because the name is sent in gRPC metadata.
pub fn namespace_name(field: &str, name: &str) -> Checked<()> {
    if name.is_empty() || name.len() > NAMESPACE_NAME_BYTES_MAX {
        return invalid(field, format!("must have 1 to {NAMESPACE_NAME_BYTES_MAX} characters (got {})", name.len()));
    }
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if !name.bytes().all(is_allowed) || !name.starts_with(|first: char| first.is_ascii_alphanumeric()) {
        let shown = name.escape_debug();
        return invalid(
            field,
            format!(
                "must contain only letters, digits, `-`, `_` and `.`, and start with a letter or digit (got `{shown}`)"
            ),
        );
    }
    Ok(())
}

/// Validates a request to create a namespace. The caller must fill in the initial nodes, and must replace a replica
/// count of 0 with the default.
pub fn create_namespace(request: v1::CreateNamespaceRequest) -> Checked<CreateNamespace> {
    let v1::CreateNamespaceRequest { name, replicas, mut zones, quotas, partitions } = request;
    namespace_name("name", &name)?;
    if replicas != 0 {
        check_replicas(replicas)?;
    }
    if partitions != 0 {
        within("partitions", partitions.into(), 2, PARTITIONS_MAX as u64)?;
    }
    count("zones", zones.len(), 0, NAMESPACE_ZONES_MAX)?;
    for (position, zone) in zones.iter().enumerate() {
        namespace_name(&format!("zones[{position}]"), zone)?;
    }
    zones.sort_unstable();
    zones.dedup();
    let v1::Quotas { queues, messages, bytes, connections } = quotas.unwrap_or_default();
    let quotas = Quotas { queues, messages, bytes, connections };
    Ok(CreateNamespace {
        name,
        replicas,
        zones,
        quotas,
        bootstrap_nodes: Vec::new(),
        origin: 0,
        creator: String::new(),
        partitions: vec![PartitionNodes::default(); partitions as usize],
    })
}

/// Validates a request to update a namespace.
pub fn update_namespace(request: v1::UpdateNamespaceRequest) -> Checked<UpdateNamespace> {
    let v1::UpdateNamespaceRequest { name, replicas, queues_max, messages_max, bytes_max, connections_max } = request;
    namespace_name("name", &name)?;
    replicas.map(check_replicas).transpose()?;
    Ok(UpdateNamespace { name, replicas, queues_max, messages_max, bytes_max, connections_max })
}

fn check_replicas(replicas: u32) -> Checked<()> {
    let problem = format!("must be 1, 3 or 5 (got {replicas})");
    match replicas {
        1 | 3 | 5 => Ok(()),
        _ if replicas == 0 || replicas % 2 == 1 => invalid("replicas", problem),
        _ => {
            let why = "a majority is required, so an even count tolerates no more failures than the odd count below it";
            invalid("replicas", format!("{problem}: {why}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_1_to_63_plain_characters() {
        for right in ["a", "0", "Shop-1_eu.west", &"x".repeat(63)] {
            assert_eq!(namespace_name("name", right), Ok(()));
        }
        for wrong in ["", "-a", ".", "a b", "a/b", "ä", "a\n", &"x".repeat(64)] {
            assert!(namespace_name("name", wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_replica_count_is_1_3_or_5() {
        let create = |replicas| {
            let request = v1::CreateNamespaceRequest { name: "shop".into(), replicas, ..Default::default() };
            create_namespace(request).map(|create| create.replicas).map_err(|error| error.to_string())
        };
        assert_eq!([0, 1, 3, 5].map(create), [Ok(0), Ok(1), Ok(3), Ok(5)]);
        assert!(create(2).unwrap_err().starts_with("`replicas` must be 1, 3 or 5 (got 2): a majority"));
        assert_eq!(create(7).unwrap_err(), "`replicas` must be 1, 3 or 5 (got 7)");
        let update = |replicas| {
            update_namespace(v1::UpdateNamespaceRequest { name: "shop".into(), replicas, ..Default::default() })
        };
        assert_eq!(
            [None, Some(3), Some(0), Some(4)].map(|replicas| update(replicas).is_ok()),
            [true, true, false, false]
        );
    }

    #[test]
    fn zones_are_a_set_of_names() {
        let create = |zones: &[&str]| {
            let zones = zones.iter().map(|zone| (*zone).to_owned()).collect();
            create_namespace(v1::CreateNamespaceRequest { name: "shop".into(), zones, ..Default::default() })
        };
        assert_eq!(create(&["b", "a", "b"]).unwrap().zones, ["a", "b"]);
        assert_eq!(create(&["a", ""]).unwrap_err().field, "zones[1]");
        assert_eq!(create(&["a"; 17]).unwrap_err().field, "zones");
    }
}
