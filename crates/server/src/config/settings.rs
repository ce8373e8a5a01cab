//! Defines all settings in one table, which is used to generate [`Config`] (including its defaults and limits), the
//! example file and the documentation.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use dwell_consensus::raft::options::RaftOptions;
use dwell_consensus::types::{NodeAddress, NodeId};
use dwell_transport::{TlsFiles, TrustedProxies};
use serde::{Deserialize, Serialize};

use super::certificate_user::CertificateUser;
use super::group_grant::GroupGrant;
use super::member::Member;

pub(super) const MIB: u64 = 1 << 20;
pub(super) const GIB: u64 = 1 << 30;
pub(super) const TIB: u64 = 1 << 40;
pub(super) const HOUR_MS: u64 = 60 * 60 * 1000;

/// The description of a setting.
pub(super) struct Setting {
    /// The key in the configuration file. The matching environment variable is the key in upper case, prefixed with
    /// `DWELL_`.
    pub key: &'static str,
    pub about: &'static str,
    /// The valid range, if the setting is numeric.
    pub limits: Option<RangeInclusive<u64>>,
    /// An example value, for a setting that is unset by default.
    pub example: Option<&'static str>,
}

/// Defines `Config`, its `Default` and `SETTINGS` from entries of the form `key: Type = default, limits = range;`.
macro_rules! settings {
    ($(
        $(#[doc = $doc:literal])+ $(#[serde($serde:meta)])?
        $key:ident: $type:ty = $default:expr $(, $option:ident = $value:expr)?;
    )+) => {
        /// The configuration of a node.
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        #[serde(deny_unknown_fields)]
        pub struct Config {
            $($(#[doc = $doc])+ $(#[serde($serde)])? pub $key: $type,)+
        }

        impl Default for Config {
            fn default() -> Config {
                Config { $($key: $default,)+ }
            }
        }

        /// All settings, in the order in which they are documented.
        pub(super) const SETTINGS: &[Setting] = &[$(Setting {
            $($option: Some($value),)?
            ..Setting { key: stringify!($key), about: concat!($($doc),+).trim_ascii(), limits: None, example: None }
        },)+];
    };
}

settings! {
    /// The ID of this node, which must be unique for the lifetime of the cluster. Never reuse the ID of a removed node,
    /// because the cluster would attribute the old node's identity and Raft votes to the new node.
    node_id: NodeId = 1, limits = 1..=i64::MAX as u64;
    /// The directory for the Raft log, the state store and snapshots. Do not wipe it while the node is a cluster
    /// member. The node would forget how it voted in Raft elections, which can lead to the loss of confirmed messages.
    data_dir: PathBuf = PathBuf::from("./dwell-data");
    /// A file in which the node records that it has belonged to a cluster. While the file exists, the node refuses to
    /// bootstrap a new cluster from an empty `data_dir`. Choose an existing directory that is not on the data volume.
    /// Required to bootstrap a cluster with `members`. See docs/operations/deployment.md.
    cluster_id_file: Option<PathBuf> = None, example = r#""/var/lib/dwell-cluster/id""#;
    /// The address to listen on for gRPC clients. The default accepts only local connections.
    client_address: SocketAddr = ([127, 0, 0, 1], 7600).into();
    /// Whether to accept AMQP 0-9-1 and 1.0 clients. See docs/reference/amqp.md.
    amqp_enabled: bool = true;
    /// The address to listen on for AMQP clients. If unset, the node listens on port 5672 of the IPv4 and IPv6 loopback
    /// addresses, or logs a warning and runs without AMQP if that port is in use. This port uses the same TLS settings
    /// as `client_address`.
    amqp_address: Option<SocketAddr> = None, example = r#""127.0.0.1:5672""#;
    /// The product name and version reported to AMQP clients. If you use Celery, set this to a RabbitMQ version older
    /// than 4. Otherwise, Celery tasks with an ETA can block other tasks.
    amqp_identity: String = dwell_amqp::Identity::DEFAULT.to_owned();
    /// Whether to offer the EXTERNAL authentication mechanism to AMQP clients. With this mechanism, the user name is
    /// the common name in the client certificate. Some clients prefer EXTERNAL even when they are configured with a
    /// password. Requires `client_tls_ca_file`.
    amqp_certificate_auth: bool = false;
    /// The address to listen on for gRPC connections from other nodes.
    peer_address: SocketAddr = ([127, 0, 0, 1], 7601).into();
    /// The address on which to serve metrics and health checks over HTTP. This port does not use TLS.
    http_address: SocketAddr = ([127, 0, 0, 1], 7602).into();
    /// Whether to serve the HTTP API and the web console. See docs/reference/http-api.md.
    api_enabled: bool = true;
    /// The address to listen on for the HTTP API and the web console. If unset, the node listens on 127.0.0.1:7604, or
    /// logs a warning and runs without them if that port is in use. This port uses the same TLS settings as
    /// `client_address`. A non-loopback address requires TLS and `authentication`, or `api_allow_insecure`.
    api_address: Option<SocketAddr> = None, example = r#""127.0.0.1:7604""#;
    /// Whether to allow a non-loopback `api_address` without TLS or without `authentication`, which `allow_insecure`
    /// does not. Enable this only in a development container whose port is published on the host's loopback address.
    api_allow_insecure: bool = false;
    /// The host names that the HTTP API accepts in the `Host` header, in addition to `localhost` and IP addresses. If
    /// the list is empty, a node with TLS and `authentication` accepts any name. On loopback or with
    /// `api_allow_insecure`, `http_address` accepts only these names, `localhost` and IP addresses.
    api_allowed_hosts: Vec<String> = Vec::new(), example = r#"["dwell.example.com"]"#;
    /// How long a console session that this node opens lasts without activity. The console's automatic refreshes are not
    /// activity.
    console_idle_timeout_ms: u64 = 1_800_000, limits = 1000..=30 * 24 * HOUR_MS;
    /// How long a console session that this node opens lasts at most.
    console_session_lifetime_ms: u64 = 12 * HOUR_MS, limits = 1000..=30 * 24 * HOUR_MS;
    /// The IP addresses or CIDR ranges of the reverse proxies in front of the HTTP API and the gRPC port. A request
    /// from one of them is throttled, limited and audited under the last address in `X-Forwarded-For` that is not
    /// listed here. Anyone at a listed address can claim any other address. See docs/operations/security.md.
    trusted_proxies: Vec<String> = Vec::new(), example = r#"["10.0.8.0/24"]"#;
    /// The initial members that bootstrap the cluster. The list must be the same on every node. If it is empty, the
    /// node forms a single-node cluster. Once a node has data, its membership comes from the Raft log instead. On the
    /// command line, repeat `--member ID=PEER_ADDRESS,CLIENT_ADDRESS` for each member.
    members: Vec<Member> = Vec::new(),
        example = r#"[{ node_id = 1, peer_address = "10.0.0.1:7601", client_address = "10.0.0.1:7600" }]"#;
    /// Whether to wait to be added to an existing cluster with `dwell cluster add`, instead of bootstrapping a new one.
    /// Requires `members` to be empty. Ignored once the node belongs to a cluster.
    join: bool = false;
    /// The hosts of the cluster's members, without ports. A node with `join` trusts their certificates until it has
    /// caught up, and then follows the replicated membership. Required with `join` and `peer_tls_certificate_file`.
    join_hosts: Vec<String> = Vec::new(), example = r#"["dwell-1.example", "dwell-2.example", "dwell-3.example"]"#;
    /// The failure domain of this node, such as its rack. The replicas of a namespace are spread across zones. See
    /// docs/concepts/namespaces.md.
    #[serde(deserialize_with = "text_or_number")]
    zone: String = String::new();
    /// How long a node may be unreachable before its namespace replicas are recreated on other nodes. Allow enough time
    /// for a node to restart. A value of 0 disables automatic replacement.
    replace_node_after_ms: u64 = 600_000, limits = 0..=30 * 24 * HOUR_MS;
    /// The rate limit for copying a namespace to another node.
    move_bytes_per_second: u64 = RaftOptions::default().move_bytes_per_second, limits = 1 << 17..=1 << 40;
    /// The time within which a deleted message leaves this node's log, database and snapshots. About twice per
    /// interval, the node rewrites the replicas that have changed. `dwell cluster erase` does so at once.
    erasure_interval_ms: u64 = 7 * 24 * HOUR_MS, limits = 1000..=365 * 24 * HOUR_MS;
    /// The interval at which the scrubber verifies the checksums of all replicas on the node. The first pass starts
    /// within a minute of startup. If 0, replicas are scrubbed only on request.
    scrub_interval_ms: u64 = 86_400_000, limits = 0..=30 * 24 * HOUR_MS;
    /// The maximum rate at which the node reads data to verify checksums, shared by all running scrubs.
    scrub_bytes_per_second: u64 = 16 << 20, limits = 1 << 17..=1 << 40;
    /// Whether to balance namespace leaders across the nodes by transferring leadership automatically. If disabled,
    /// leadership changes only through an election or at an operator's request.
    balance_leaders: bool = true;
    /// The location of the continuous archive: an `s3://`, `gs://` or `az://` URL, or a directory that all nodes share.
    /// It must be the same on every node. See docs/operations/backup.md.
    archive_url: Option<String> = None, example = r#""s3://backups/dwell""#;
    /// The file with the key that encrypts the archive: at least 32 random bytes. A restore needs the same key.
    archive_key_file: Option<PathBuf> = None, example = r#""/etc/dwell/archive.key""#;
    /// Whether `archive_url` may be a bucket without `archive_key_file`. Anyone who can read that bucket gets the
    /// messages, password hashes and signing secrets. By default, a node with such a configuration refuses to start.
    archive_allow_unencrypted: bool = false;
    /// The interval between uploads to the archive. The recovery point is up to three intervals old.
    archive_interval_ms: u64 = 2000, limits = 100..=HOUR_MS;
    /// How far back the archive can restore. Data that is needed only for earlier times is deleted.
    archive_retention_ms: u64 = 604_800_000, limits = 1000..=3650 * 24 * HOUR_MS;
    /// The size up to which the node's Raft log grows to keep entries that are not archived yet. Beyond it, or once
    /// the log takes about a quarter of the space that is available to it, they are purged, and the archive has a gap.
    /// The log may always grow to the size of an idle log, which is up to 320 MiB.
    archive_backlog_bytes_max: u64 = 8 << 30, limits = MIB..=TIB;
    /// The PEM file with the TLS certificate presented to clients, followed by any intermediate certificates. Setting
    /// it enables TLS for clients and requires `client_tls_key_file`. See docs/operations/tls.md.
    client_tls_certificate_file: Option<PathBuf> = None, example = r#""/etc/dwell/tls/tls.crt""#;
    /// The PEM file with the private key for `client_tls_certificate_file`.
    client_tls_key_file: Option<PathBuf> = None, example = r#""/etc/dwell/tls/tls.key""#;
    /// The PEM file with the CA certificates that client certificates are verified against. If set, every client must
    /// present a certificate (mutual TLS), unless `client_tls_certificate_required` is false.
    client_tls_ca_file: Option<PathBuf> = None, example = r#""/etc/dwell/tls/clients-ca.crt""#;
    /// Whether every client must present a certificate if `client_tls_ca_file` is set. If false, the node verifies the
    /// certificates that are offered, and clients without one can use a password or a token.
    client_tls_certificate_required: bool = true;
    /// The PEM file with this node's certificate for mutual TLS between nodes. Requires `peer_tls_key_file` and
    /// `peer_tls_ca_file`.
    peer_tls_certificate_file: Option<PathBuf> = None, example = r#""/etc/dwell/tls/tls.crt""#;
    /// The PEM file with the private key for `peer_tls_certificate_file`.
    peer_tls_key_file: Option<PathBuf> = None, example = r#""/etc/dwell/tls/tls.key""#;
    /// The PEM file with the CA certificates used to verify other nodes.
    peer_tls_ca_file: Option<PathBuf> = None, example = r#""/etc/dwell/tls/ca.crt""#;
    /// The hosts whose certificates this node accepts on the peer port, in addition to the members'. Needed only while
    /// it has missed a membership change and can reach no member that it knows. See docs/operations/tls.md.
    peer_tls_extra_hosts: Vec<String> = Vec::new(), example = r#"["dwell-4.example"]"#;
    /// Whether to authenticate clients and enforce their permissions. Must be the same on every node. See
    /// docs/operations/users.md.
    authentication: bool = false;
    /// Whether a node's peer certificate authenticates a gRPC client as a built-in administrator with all permissions.
    /// Requires `authentication` and TLS for both clients and peers. See docs/operations/users.md.
    node_authentication: bool = false;
    /// Whether a node's peer certificate may add, drain and remove members even without `node_authentication`, as the
    /// pods of the Helm chart do. A new member receives all data. Has the same requirements.
    node_membership: bool = false;
    /// The name of the initial administrator, who has all permissions. This user is created only if the cluster has no
    /// users and `initial_password_file` is set.
    initial_user: String = "admin".to_owned();
    /// A file whose first line is the password for `initial_user` (8 to 1024 bytes). If no file is configured and the
    /// cluster has no users, no client can log in. Requires `authentication`.
    initial_password_file: Option<PathBuf> = None, example = r#""/etc/dwell/admin-password""#;
    /// Users that the leader creates if they do not exist, for jobs that are deployed with the cluster. They log in only
    /// with a client certificate. Each has a `name`, and optionally the `backup` role and the patterns `configure`,
    /// `write` and `read` in the `default` namespace. Requires `initial_password_file` and `client_tls_ca_file`.
    certificate_users: Vec<CertificateUser> = Vec::new(), example = r#"[{ name = "dwell-backup", backup = true }]"#;
    /// A JWKS file that contains the token issuer's public keys. Setting this enables JWT authentication. The file is
    /// reloaded when it changes. Requires `authentication`, `jwt_issuer` and `jwt_audience`.
    jwks_file: Option<PathBuf> = None, example = r#""/etc/dwell/jwks.json""#;
    /// The required value of a token's `iss` claim.
    jwt_issuer: String = String::new();
    /// The expected token audience. A token's `aud` claim must equal or contain this value, so that tokens issued for
    /// other services are rejected.
    jwt_audience: String = String::new();
    /// The issuer URL of an OpenID Connect provider. Setting this enables single sign-on for the web console. Requires
    /// `authentication`, `oidc_client_id`, `oidc_redirect_url` and `oidc_groups`. The `oidc_*` settings must be the same
    /// on every node. See docs/operations/single-sign-on.md.
    oidc_issuer: Option<String> = None, example = r#""https://login.example.com""#;
    /// The client ID that the provider assigned to this cluster.
    #[serde(deserialize_with = "text_or_number")]
    oidc_client_id: String = String::new();
    /// A file that contains the client secret. It is read at each login. Leave it unset for a public client.
    oidc_client_secret_file: Option<PathBuf> = None, example = r#""/etc/dwell/oidc-secret""#;
    /// The redirect URL that is registered with the provider: the console's address, followed by `/login/callback`.
    oidc_redirect_url: Option<String> = None, example = r#""https://dwell.example.com/login/callback""#;
    /// The PEM file with the CA certificates used to verify the provider. If unset, the system's are used.
    oidc_ca_file: Option<PathBuf> = None, example = r#""/etc/dwell/oidc-ca.crt""#;
    /// The scopes to request in addition to `openid`. Some providers report groups only with the scope `groups`.
    oidc_scopes: Vec<String> = vec!["profile".to_owned(), "email".to_owned()];
    /// The claim that names a user at the first login.
    oidc_user_claim: String = "email".to_owned();
    /// The claim that lists a user's groups. Select a nested claim with a JSON pointer, such as `/realm_access/roles`.
    oidc_groups_claim: String = "groups".to_owned();
    /// The access that each `group` grants: the `administrator` role, and the patterns `view`, `browse`, `read`,
    /// `write`, `recall` and `configure` in one `namespace`. A user gets the union of all matching entries, and cannot
    /// log in without one.
    oidc_groups: Vec<GroupGrant> = Vec::new(), example = r#"[{ group = "support", namespace = "shop", view = ".*" }]"#;
    /// How long the schedules of a single sign-on user keep firing after that user's last login. The provider does not
    /// report removed accounts, so the schedules are then suspended until the next login.
    oidc_schedule_lifetime_ms: u64 = 30 * 24 * HOUR_MS, limits = 1000..=3650 * 24 * HOUR_MS;
    /// Whether to allow listening on non-loopback addresses without TLS or without `authentication`. By default, a node
    /// with such a configuration refuses to start. Enable this only on a trusted network.
    allow_insecure: bool = false;
    /// The maximum size of a message body. Large messages delay other log writes, and every node must load the entire
    /// message into memory.
    body_bytes_max: usize = 16 * 1024 * 1024, limits = 1..=47 * MIB;
    /// The maximum size of a request. Must be greater than `body_bytes_max`. Each request is stored as a single log
    /// entry, and nodes cannot replicate entries larger than 64 MiB.
    request_bytes_max: usize = 32 * 1024 * 1024, limits = 2..=48 * MIB;
    /// The amount of memory that the node may use. Caches and buffers are sized from this limit, and the node refuses
    /// to start if they do not fit. The default settings need 375 MiB. If 0, the node uses the cgroup limit (v1 or v2),
    /// falling back to the size of physical memory.
    memory_limit_bytes: u64 = 0, limits = 0..=16 * TIB;
    /// The combined size of the RocksDB memtables and block cache. A larger value keeps messages in memory for longer,
    /// so more of them are consumed before RocksDB flushes them to disk. Must be 0 or at least 8 MiB. If 0, the node
    /// uses one eighth of the memory limit, up to 256 MiB.
    state_memory_bytes: usize = 0, limits = 0..=TIB;
    /// The number of log entries between snapshots. Each entry is a batch of commands. A lower value shortens log
    /// replay after a restart, and a higher value causes fewer flushes.
    snapshot_log_entries: u64 = RaftOptions::default().snapshot_log_entries, limits = 10..=1_000_000_000;
    /// The log size that triggers a snapshot regardless of `snapshot_log_entries`. This is roughly the disk space that
    /// the log may use. The value is capped at a quarter of the disk's size.
    snapshot_log_bytes: u64 = RaftOptions::default().snapshot_log_bytes, limits = MIB..=TIB;
    /// The number of log entries to retain when the log is compacted after a snapshot. After an outage, a follower can
    /// catch up from these entries instead of receiving the snapshot. A snapshot that is larger than 64 MiB retains this
    /// number for each 64 MiB, up to 500,000 entries and within `snapshot_log_bytes`.
    snapshot_log_entries_kept: u64 = RaftOptions::default().snapshot_log_entries_kept, limits = 0..=1_000_000_000;
    /// The interval at which an idle leader sends heartbeats. Keep it well below `election_timeout_ms_min`, so that a
    /// few late heartbeats do not trigger an election.
    heartbeat_interval_ms: u64 = RaftOptions::default().heartbeat_interval.as_millis() as u64, limits = 10..=HOUR_MS;
    /// The minimum election timeout. Before starting an election, a follower that has lost contact with its leader
    /// waits for the leader lease to expire (`election_timeout_ms_max`) and then for its own election timeout. Set this
    /// to at least ten times the fsync latency, plus several network round trips. Increase it if the nodes are far
    /// apart.
    election_timeout_ms_min: u64 = RaftOptions::default().election_timeout_min.as_millis() as u64,
        limits = 20..=HOUR_MS;
    /// The maximum election timeout, which is also the duration of the leader lease. Each node picks a random timeout
    /// between the minimum and the maximum to avoid split votes.
    election_timeout_ms_max: u64 = RaftOptions::default().election_timeout_max.as_millis() as u64,
        limits = 30..=HOUR_MS;
    /// Whether a rebooted node resumes cluster time from its own clock if it finds neither a majority of clocks that
    /// agree nor a node that knows the time. This lets its namespaces serve while most of the cluster is down. Enable it
    /// only if the clock is synchronized before Dwell starts, because a wrong clock then releases messages early.
    trust_clock_at_startup: bool = false;
    /// The time allowed for a graceful shutdown, during which the node transfers leadership and completes in-flight
    /// requests. Keep it below the grace period of the process supervisor, which defaults to 30 s in Kubernetes and 90
    /// s in systemd.
    shutdown_timeout_ms: u64 = 10_000, limits = 0..=HOUR_MS;
    /// The resident memory size above which the node rejects publishes. It should exceed `state_memory_bytes` by about
    /// 200 MiB or more; otherwise, memory usage will always be above this threshold. If 0, the threshold is three
    /// quarters of the memory limit.
    memory_watermark_bytes: u64 = 0, limits = 0..=16 * TIB;
    /// The minimum free space on the file system that holds `data_dir`, in addition to the space that the node reserves
    /// for compaction and flushes. Below this value, the node rejects publishes. Consuming and deleting messages use
    /// this space, so keep it at 64 MiB or more. 0 disables the check, and a node whose disk fills up then exits.
    disk_free_watermark_bytes: u64 = 512 * 1024 * 1024, limits = 0..=1024 * TIB;
    /// The maximum number of publish requests waiting to be committed. One user can use at most half of this limit.
    /// Further requests are rejected. 0 means no limit.
    publishes_in_flight_max: u64 = 20_000, limits = 0..=100_000_000;
    /// The maximum total size of the publish requests waiting to be committed, including bodies, headers and 512 bytes
    /// of overhead per message. A single user can use at most half of this amount. Requests that would exceed either
    /// limit are rejected. If 0, the maximum is one eighth of the node's memory limit, up to 384 MiB.
    publish_bytes_in_flight_max: u64 = 0, limits = 0..=TIB;
    /// The maximum number of concurrent client connections. This limit is capped at a quarter of the process's open
    /// file limit. A single IP address can use at most half of the capacity left over by other addresses.
    connections_max: usize = 10_000, limits = 10..=1_000_000;
    /// The destinations to which queues may push: `public`, IP addresses, CIDR ranges, host names, `*.DOMAIN` and URL
    /// prefixes. An entry can continue with `namespace=NAME`, `network=RANGE` and `proxy=none`. Without `network`, a name
    /// allows only public addresses. If empty, push is disabled. Use the same list on every node. See
    /// docs/operations/push.md.
    push_allow: Vec<String> = Vec::new(), example = r#"["https://example.com/hooks namespace=shop", "10.0.8.0/24"]"#;
    /// A PEM file of certificate authorities that push requests trust in addition to the system's.
    push_ca_file: Option<PathBuf> = None, example = r#""/etc/dwell/push-ca.pem""#;
    /// The HTTP proxy through which push connections are tunneled with `CONNECT`, as `http://HOST:PORT`. Environment
    /// variables such as `HTTPS_PROXY` are ignored. See docs/operations/push.md.
    push_proxy: Option<String> = None, example = r#""http://proxy.example.com:3128""#;
    /// A file that contains `USER:PASSWORD` for Basic authentication at `push_proxy`. It is read when the node starts.
    push_proxy_credentials_file: Option<PathBuf> = None, example = r#""/etc/dwell/push-proxy-credentials""#;
    /// The memory for push requests, if `push_allow` is set. Each 256 KiB allows one connection besides each queue's
    /// first, up to a sixteenth of the open file limit. If 0, the node uses 1/16 of the memory limit (1/32 below
    /// 1 GiB), up to 256 MiB.
    push_memory_bytes: u64 = 0, limits = 0..=TIB;
    /// The address of the OpenTelemetry collector, as `http://HOST:PORT` or `https://HOST:PORT`. Message traces are
    /// exported with OTLP over gRPC. If unset or empty, tracing is disabled. See docs/operations/monitoring.md.
    otlp_endpoint: Option<String> = None, example = r#""http://127.0.0.1:4317""#;
}

/// Deserializes a string, but also accepts a number and converts it to a string. This is needed because an environment
/// variable that contains only digits is parsed as a number.
fn text_or_number<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "a name")]
    enum Name {
        Text(String),
        Number(u64),
    }
    Ok(match Name::deserialize(deserializer)? {
        Name::Text(name) => name,
        Name::Number(number) => number.to_string(),
    })
}

impl Config {
    /// Returns the parsed `trusted_proxies`. An invalid list, which validation rejects, trusts no one.
    pub(crate) fn proxies(&self) -> TrustedProxies {
        TrustedProxies::parse(&self.trusted_proxies).unwrap_or_default()
    }

    /// Returns the TLS files for the client port, if TLS is enabled.
    pub(crate) fn client_tls(&self) -> Option<TlsFiles> {
        tls_files(&self.client_tls_certificate_file, &self.client_tls_key_file, &self.client_tls_ca_file)
    }

    /// Returns the TLS files of the peer port, if TLS is enabled.
    pub(crate) fn peer_tls(&self) -> Option<TlsFiles> {
        tls_files(&self.peer_tls_certificate_file, &self.peer_tls_key_file, &self.peer_tls_ca_file)
    }

    /// Returns the cluster's initial members. The list defaults to just this node, and is empty if `join` is set.
    pub fn first_members(&self) -> BTreeMap<NodeId, NodeAddress> {
        if self.join {
            return BTreeMap::new();
        }
        if self.members.is_empty() {
            let address = NodeAddress { peer: self.peer_address.to_string(), client: self.client_address.to_string() };
            return BTreeMap::from([(self.node_id, address)]);
        }
        let address =
            |member: &Member| NodeAddress { peer: member.peer_address.clone(), client: member.client_address.clone() };
        self.members.iter().map(|member| (member.node_id, address(member))).collect()
    }

    /// Returns how long a node may be unreachable before it is replaced, or `None` if replacement is disabled.
    pub(crate) fn replace_node_after(&self) -> Option<Duration> {
        Some(Duration::from_millis(self.replace_node_after_ms)).filter(|after| !after.is_zero())
    }

    /// Returns the address of the trace collector, if tracing is enabled.
    pub(crate) fn otlp_endpoint(&self) -> Option<&str> {
        self.otlp_endpoint.as_deref().filter(|endpoint| !endpoint.is_empty())
    }

    /// Returns the Raft options derived from this configuration.
    pub fn raft_options(&self) -> RaftOptions {
        RaftOptions {
            heartbeat_interval: Duration::from_millis(self.heartbeat_interval_ms),
            election_timeout_min: Duration::from_millis(self.election_timeout_ms_min),
            election_timeout_max: Duration::from_millis(self.election_timeout_ms_max),
            snapshot_log_entries: self.snapshot_log_entries,
            snapshot_log_bytes: self.snapshot_log_bytes,
            snapshot_log_entries_kept: self.snapshot_log_entries_kept,
            move_bytes_per_second: self.move_bytes_per_second,
            is_archived: self.archive_url.is_some(),
            ..RaftOptions::default()
        }
    }
}

/// Returns the TLS files configured for a port, or `None` if the certificate or the key is not set.
fn tls_files(certificate: &Option<PathBuf>, key: &Option<PathBuf>, authority: &Option<PathBuf>) -> Option<TlsFiles> {
    let identity = certificate.clone().zip(key.clone())?;
    Some(TlsFiles { identity: Some(identity), authority: authority.clone() })
}
