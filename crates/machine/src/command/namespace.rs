//! Commands about the catalog of namespaces, which the first group keeps.

/// The namespace of the first group. It is on all members, and not in the catalog.
pub(crate) const DEFAULT_NAMESPACE: &str = "default";

/// The most that a namespace may hold; 0: no limit. The front end sees to it.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Quotas {
    /// How many queues.
    #[prost(uint64, tag = "1")]
    pub queues: u64,
    /// Scheduled, ready and leased ones together.
    #[prost(uint64, tag = "2")]
    pub messages: u64,
    /// Of their bodies and headers.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// Of AMQP, at each node.
    #[prost(uint64, tag = "4")]
    pub connections: u64,
}

/// One of the first members of a namespace's group. Each of them must begin with the same list, addresses included.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Founder {
    /// The node's id in the cluster.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// Where other nodes reach it.
    #[prost(string, tag = "2")]
    pub peer_address: String,
    /// Where clients reach it.
    #[prost(string, tag = "3")]
    pub client_address: String,
}

/// Makes a namespace, with a group id that none had before. One that is there with the same replicas and zones is left as it is.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CreateNamespace {
    /// Letters, digits, `-`, `_` and `.`; the first one a letter or a digit.
    #[prost(string, tag = "1")]
    pub name: String,
    /// On how many nodes it is to be: 1, 3 or 5.
    #[prost(uint32, tag = "2")]
    pub replicas: u32,
    /// It is placed in these zones only; empty: in any. Their order means nothing.
    #[prost(string, repeated, tag = "3")]
    pub zones: Vec<String>,
    /// The most that it may hold.
    #[prost(message, required, tag = "4")]
    pub quotas: Quotas,
    /// The nodes that it begins on. Not looked at if it is there already.
    #[prost(message, repeated, tag = "5")]
    pub founders: Vec<Founder>,
    /// 0: it begins with nothing. Else it has one founder, which has its first rows under this number; and one that is there
    /// already is not the same unless it has that number too.
    #[prost(fixed64, tag = "6")]
    pub origin: u64,
}

/// Changes what is given of a namespace. It moves nothing: see [`PlaceNamespace`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UpdateNamespace {
    /// The namespace's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// 1, 3 or 5.
    #[prost(uint32, optional, tag = "2")]
    pub replicas: Option<u32>,
    /// See [`Quotas::queues`].
    #[prost(uint64, optional, tag = "3")]
    pub queues_max: Option<u64>,
    /// See [`Quotas::messages`].
    #[prost(uint64, optional, tag = "4")]
    pub messages_max: Option<u64>,
    /// See [`Quotas::bytes`].
    #[prost(uint64, optional, tag = "5")]
    pub bytes_max: Option<u64>,
    /// See [`Quotas::connections`].
    #[prost(uint64, optional, tag = "6")]
    pub connections_max: Option<u64>,
}

/// Takes a namespace out of the catalog, and the permissions for it from the users.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeleteNamespace {
    /// The namespace's name.
    #[prost(string, tag = "1")]
    pub name: String,
}

/// Says on which nodes a namespace is to be, also while it is being moved.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PlaceNamespace {
    /// By its group, so that a late command does not hit another namespace of the same name.
    #[prost(uint64, tag = "1")]
    pub group_id: u64,
    /// Its epoch when this was planned. Refused if it has another by now.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// All of them, each once.
    #[prost(uint64, repeated, tag = "3")]
    pub nodes: Vec<u64>,
}

/// Notes that a namespace is where it was placed.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SettleNamespace {
    /// The namespace's group.
    #[prost(uint64, tag = "1")]
    pub group_id: u64,
    /// The epoch whose move was carried out. Refused if it has another by now.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
}

/// Notes that a node is to hold no replicas, or may again.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct DrainNode {
    /// Whether it is a member is for the front end to know.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// It takes replicas again.
    #[prost(bool, tag = "2")]
    pub cancel: bool,
}
