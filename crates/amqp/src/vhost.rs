//! Virtual hosts: each is a namespace.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use dwell_client::{Client, DEFAULT_NAMESPACE, Error, Namespace};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::failure::{Code, Failure};

/// The longest name of a namespace, by the API.
const NAME_BYTES_MAX: usize = 63;
/// How long the cluster may take to say whether somebody may come in. His connection is not read meanwhile.
const ENTER_TIMEOUT: Duration = Duration::from_secs(10);

/// The namespace that a virtual host is: `/` is `default`; `shop` and `/shop` are `shop`. None if no namespace can have the name.
pub fn namespace_of(vhost: &str) -> Option<&str> {
    let name = vhost.strip_prefix('/').unwrap_or(vhost);
    let Some(first) = name.bytes().next() else { return Some(DEFAULT_NAMESPACE) };
    let is_of_a_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (first.is_ascii_alphanumeric() && name.len() <= NAME_BYTES_MAX && name.bytes().all(is_of_a_name)).then_some(name)
}

/// What a client is told of one that is not there.
pub fn not_found(vhost: &str) -> Failure {
    Failure::new(Code::NotAllowed, format!("vhost {vhost} not found"))
}

/// How many connections each namespace has at this door, by its group: one that is made anew begins with none. Clones are the same.
#[derive(Debug, Clone, Default)]
pub struct Seats(Arc<Mutex<HashMap<u64, u64>>>);

/// One of them, until it is dropped.
#[derive(Debug)]
pub struct Seat {
    seats: Seats,
    group_id: u64,
}

impl Seats {
    /// Lets a user in to the namespace of `client`, which he calls `vhost`. Errors, in RabbitMQ's words: it is not there, he may do
    /// nothing there, or it has as many connections as it may.
    pub async fn enter(&self, client: &Client, user: &str, vhost: &str) -> Result<Seat, Failure> {
        let refused = |why: &str| {
            Failure::new(Code::NotAllowed, format!("access to vhost '{vhost}' refused for user '{user}'{why}"))
        };
        let down = || Failure::new(Code::InternalError, refused(&format!(": vhost '{vhost}' is down")).reason);
        let namespace = match timeout(ENTER_TIMEOUT, look_at(client)).await.map_err(|_| down())? {
            Ok(namespace) => namespace,
            Err(error) if error.is_no_namespace() || error.is_unimplemented() => return Err(not_found(vhost)),
            Err(Error::PermissionDenied(_) | Error::Unauthenticated(_)) => return Err(refused("")),
            Err(error) => {
                tracing::debug!(%error, vhost, "a virtual host cannot be opened");
                return Err(down());
            }
        };
        let most = namespace.quotas.unwrap_or_default().connections;
        self.take(namespace.group_id, most).ok_or_else(|| refused(&format!(": connection limit ({most}) is reached")))
    }

    /// None if there are `most` already; 0 is no limit.
    fn take(&self, group_id: u64, most: u64) -> Option<Seat> {
        let mut taken = self.0.lock();
        let taken = taken.entry(group_id).or_default();
        (most == 0 || *taken < most).then(|| {
            *taken += 1;
            Seat { seats: self.clone(), group_id }
        })
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut all = self.seats.0.lock();
        let Some(taken) = all.get_mut(&self.group_id) else { return };
        *taken -= 1;
        if *taken == 0 {
            all.remove(&self.group_id);
        }
    }
}

async fn look_at(client: &Client) -> Result<Namespace, Error> {
    let namespace = client.describe_namespace(client.namespace()).await?;
    // Anybody may ask that. This is refused to who has no permission there.
    client.find_exchange("").await?;
    Ok(namespace)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_virtual_host_is_the_namespace_of_its_name_with_or_without_a_slash() {
        assert_eq!(["/", "", "default"].map(namespace_of), [Some("default"); 3]);
        assert_eq!(["shop.eu-1", "/shop.eu-1"].map(namespace_of), [Some("shop.eu-1"); 2]);
        assert_eq!(["//", "a/b", "a b", "-a", "é", &"a".repeat(64)].map(namespace_of), [None; 6]);
    }

    #[test]
    fn a_namespace_has_no_more_connections_than_it_may_and_leaves_nothing_behind() {
        let seats = Seats::default();
        let (first, other) = (seats.take(2, 1).unwrap(), seats.take(3, 1).unwrap());
        assert!(seats.take(2, 1).is_none());
        assert!(seats.take(2, 0).is_some());
        drop(first);
        assert!(seats.take(2, 1).is_some());
        drop(other);
        assert!(seats.0.lock().is_empty());
    }
}
