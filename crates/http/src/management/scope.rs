//! Resolves virtual hosts to namespaces, and reads their queues.

use dwell_amqp::namespace_of;
use dwell_proto::v1;
use futures::future::ready;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};

use super::error::{is_absent, not_found};
use crate::caller::Caller;
use crate::problem::Result;

/// Returns a caller in the namespace of a virtual host, which may not exist.
pub fn in_vhost(caller: &Caller, vhost: &str) -> Result<Caller> {
    caller.in_namespace(namespace_of(vhost).ok_or_else(not_found)?)
}

/// Returns a caller for each namespace that the user may access, in name order.
pub async fn in_each_vhost(caller: &Caller) -> Result<Vec<Caller>> {
    let mut callers = Vec::new();
    let mut page_token = String::new();
    loop {
        let page = caller.read(v1::ListNamespacesRequest { page_token, ..Default::default() }).await?;
        for namespace in page.namespaces.iter().filter(|namespace| !namespace.deleting) {
            callers.push(caller.in_namespace(&namespace.name)?);
        }
        if page.next_page_token.is_empty() {
            return Ok(callers);
        }
        page_token = page.next_page_token;
    }
}

/// A queue and its namespace.
pub struct Entry {
    pub namespace: String,
    pub queue: v1::Queue,
}

/// The virtual hosts that a request covers.
pub enum Scope {
    One(Caller),
    All(Vec<Caller>),
}

impl Scope {
    /// Returns the queues that the user may list, ordered by namespace and name.
    pub fn queues(&self) -> BoxStream<'static, Result<Entry>> {
        match self {
            Scope::One(caller) => entries(caller.clone()),
            // A namespace can be deleted during the scan.
            Scope::All(callers) => stream::iter(callers.clone())
                .flat_map(entries)
                .filter(|entry| ready(!entry.as_ref().is_err_and(is_absent)))
                .boxed(),
        }
    }
}

fn entries(caller: Caller) -> BoxStream<'static, Result<Entry>> {
    caller.queues().map_ok(move |queue| Entry { namespace: caller.namespace().to_owned(), queue }).fuse().boxed()
}
