//! Configuration validation.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use dwell_machine::limits::NAME_BYTES_MAX;
use dwell_transport::TrustedProxies;
use http::Uri;

use super::local_path::check_local_path;
use super::render;
use super::settings::{Config, SETTINGS, Setting};

const STATE_MEMORY_BYTES_MIN: usize = 8 << 20;
/// The page of the web console to which the identity provider returns.
pub const OIDC_CALLBACK_PATH: &str = "/login/callback";

/// A problem with one configuration setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{field}` {problem}")]
pub struct Problem {
    /// The name of the invalid setting, unknown key or unknown environment variable.
    pub field: String,
    /// A description of the problem. It is appended to the field name to form the error message.
    pub problem: String,
}

impl Problem {
    pub(crate) fn new(field: impl Into<String>, problem: impl Into<String>) -> Problem {
        Problem { field: field.into(), problem: problem.into() }
    }
}

/// Formats the problems, one per line.
pub(super) fn lines(problems: &[Problem]) -> String {
    problems.iter().map(Problem::to_string).collect::<Vec<_>>().join("\n")
}

impl Config {
    /// Validates the settings and returns all problems found.
    pub(super) fn problems(&self) -> Vec<Problem> {
        let mut problems = self.limits();
        if (1..STATE_MEMORY_BYTES_MIN).contains(&self.state_memory_bytes) {
            let min = render::quantity("state_memory_bytes", STATE_MEMORY_BYTES_MIN as u64);
            let problem = format!("is {}: must be 0, or at least {min}", self.state_memory_bytes);
            problems.push(Problem::new("state_memory_bytes", problem));
        }
        self.check_paths(&mut problems);
        self.check_members(&mut problems);
        self.check_order(&mut problems);
        self.check_tls(&mut problems);
        self.check_authentication(&mut problems);
        self.check_oidc(&mut problems);
        self.check_amqp(&mut problems);
        self.check_api(&mut problems);
        self.check_archive(&mut problems);
        let proxies = TrustedProxies::parse(&self.trusted_proxies);
        problems.extend(proxies.err().map(|error| Problem::new("trusted_proxies", error.to_string())));
        let endpoint = self.otlp_endpoint().map(parse_otlp_endpoint).transpose();
        problems.extend(endpoint.err().map(|problem| Problem::new("otlp_endpoint", problem)));
        problems
    }

    fn limits(&self) -> Vec<Problem> {
        let values = render::values(self);
        let outside = |setting: &Setting| {
            let limits = setting.limits.as_ref()?;
            let value = u64::try_from(values.get(setting.key)?.to_u128()?).ok()?;
            let limit = |limit: &u64| render::quantity(setting.key, *limit);
            let problem = || format!("is {value}: must be from {} to {}", limit(limits.start()), limit(limits.end()));
            (!limits.contains(&value)).then(|| Problem::new(setting.key, problem()))
        };
        SETTINGS.iter().filter_map(outside).collect()
    }

    fn check_paths(&self, problems: &mut Vec<Problem>) {
        for (key, value) in render::values(self) {
            if (key.ends_with("_dir") || key.ends_with("_file"))
                && let Some(path) = value.as_str()
                && let Err(error) = check_local_path(Path::new(path))
            {
                problems.push(Problem::new(key, format!("is `{path}`: {error}")));
            }
        }
        if let Some(Ok(file)) = self.cluster_id_file.as_ref().map(std::path::absolute)
            && std::path::absolute(&self.data_dir).is_ok_and(|data_dir| file.starts_with(data_dir))
        {
            let problem = format!("is {}: must be outside `data_dir`, or both would be lost together", file.display());
            problems.push(Problem::new("cluster_id_file", problem));
        }
    }

    fn check_archive(&self, problems: &mut Vec<Problem>) {
        match self.archive_url.as_deref().map(str::parse::<dwell_backup::Location>) {
            Some(Err(error)) => problems.push(Problem::new("archive_url", format!("is invalid: {error}"))),
            Some(Ok(url)) if url.is_bucket() && self.archive_key_file.is_none() && !self.archive_allow_unencrypted => {
                let problem = format!(
                    "{url} would expose messages, password hashes and signing secrets to anyone who can read the \
                     bucket; set `archive_key_file`, or set `archive_allow_unencrypted`"
                );
                problems.push(Problem::new("archive_url", problem));
            }
            None if self.archive_key_file.is_some() => {
                problems.push(Problem::new("archive_key_file", "requires `archive_url`"));
            }
            _ => {}
        }
    }

    fn check_amqp(&self, problems: &mut Vec<Problem>) {
        if let Err(error) = self.amqp_identity.parse::<dwell_amqp::Identity>() {
            problems.push(Problem::new("amqp_identity", error.to_string()));
        }
        if self.amqp_certificate_auth && self.client_tls_ca_file.is_none() {
            problems.push(Problem::new("amqp_certificate_auth", "requires `client_tls_ca_file`"));
        }
    }

    /// Returns the address of the HTTP API if other machines can reach it without TLS or without authentication.
    fn unprotected_api_address(&self) -> Option<std::net::SocketAddr> {
        let is_protected = self.authentication && self.client_tls().is_some();
        self.api_address.filter(|address| self.api_enabled && !address.ip().is_loopback() && !is_protected)
    }

    /// Ignores `allow_insecure`, because any web page can make a browser send requests into a trusted network.
    fn check_api(&self, problems: &mut Vec<Problem>) {
        if let Some(address) = self.unprotected_api_address().filter(|_| !self.api_allow_insecure) {
            let problem = format!(
                "{address} can be reached from other machines; set `authentication` and \
                 `client_tls_certificate_file`, use a loopback address, or, in a development container, set \
                 `api_allow_insecure`"
            );
            problems.push(Problem::new("api_address", problem));
        }
        if let Some(host) = self.api_allowed_hosts.iter().find(|host| host.contains([':', '/', '*'])) {
            let problem = format!("contains `{host}`: list host names without a scheme, port or wildcard");
            problems.push(Problem::new("api_allowed_hosts", problem));
        }
    }

    fn check_members(&self, problems: &mut Vec<Problem>) {
        if self.join && self.join_hosts.is_empty() && self.peer_tls().is_some() {
            let problem = "must list the members' hosts, so that a node with `join` knows whose certificates to trust";
            problems.push(Problem::new("join_hosts", problem));
        }
        // Such an entry matches no certificate, so the node would reject its leader.
        let is_malformed = |host: &str| host.contains([':', ',', ' ']) && host.parse::<IpAddr>().is_err();
        for (field, hosts) in [("join_hosts", &self.join_hosts), ("peer_tls_extra_hosts", &self.peer_tls_extra_hosts)] {
            if let Some(host) = hosts.iter().find(|host| is_malformed(host.as_str())) {
                problems
                    .push(Problem::new(field, format!("must have one host per entry, without a port (got `{host}`)")));
            }
        }
        if self.members.is_empty() {
            return;
        }
        if self.join {
            let problem = "must be empty with `join`, because a joining node gets the membership from the cluster";
            problems.push(Problem::new("members", problem));
        } else if !self.members.iter().any(|member| member.node_id == self.node_id) {
            problems.push(Problem::new("members", format!("must contain this node (ID {})", self.node_id)));
        }
        let ids: BTreeSet<_> = self.members.iter().map(|member| member.node_id).collect();
        if ids.len() != self.members.len() {
            problems.push(Problem::new("members", "contains a duplicate node ID"));
        }
    }

    /// Checks ordering constraints, where one setting must be greater than another.
    fn check_order(&self, problems: &mut Vec<Problem>) {
        let heartbeat = ("heartbeat_interval_ms", self.heartbeat_interval_ms);
        let election_min = ("election_timeout_ms_min", self.election_timeout_ms_min);
        let election_max = ("election_timeout_ms_max", self.election_timeout_ms_max);
        let body = ("body_bytes_max", self.body_bytes_max as u64);
        let request = ("request_bytes_max", self.request_bytes_max as u64);
        let pairs = [(request, body), (election_min, heartbeat), (election_max, election_min)];
        for ((more, value), (less, least)) in pairs {
            if value <= least {
                problems.push(Problem::new(more, format!("is {value}: must be greater than `{less}` ({least})")));
            }
        }
    }

    /// Checks that the TLS settings are complete. Unless `allow_insecure` is set, also requires TLS on non-loopback
    /// addresses.
    fn check_tls(&self, problems: &mut Vec<Problem>) {
        if self.client_tls_certificate_file.is_some() != self.client_tls_key_file.is_some() {
            let problem = "and `client_tls_key_file` must be set together";
            problems.push(Problem::new("client_tls_certificate_file", problem));
        }
        if self.client_tls_ca_file.is_some() && self.client_tls_certificate_file.is_none() {
            problems.push(Problem::new("client_tls_ca_file", "requires `client_tls_certificate_file`"));
        }
        let peer = [&self.peer_tls_certificate_file, &self.peer_tls_key_file, &self.peer_tls_ca_file];
        if !matches!(peer.iter().filter(|file| file.is_some()).count(), 0 | 3) {
            let problem =
                "must be set together with `peer_tls_key_file` and `peer_tls_ca_file`, because nodes use mutual TLS";
            problems.push(Problem::new("peer_tls_certificate_file", problem));
        }
        let ports = [
            ("client_address", Some(self.client_address), self.client_tls().is_some()),
            ("amqp_address", self.amqp_address.filter(|_| self.amqp_enabled), self.client_tls().is_some()),
            ("peer_address", Some(self.peer_address), self.peer_tls().is_some()),
        ];
        for (field, address, has_tls) in ports {
            let Some(address) = address else { continue };
            if !address.ip().is_loopback() && !has_tls && !self.allow_insecure {
                let problem = format!(
                    "{address} can be reached from other machines but has no TLS; configure certificates, or set \
                     `allow_insecure` if the network is trusted"
                );
                problems.push(Problem::new(field, problem));
            }
        }
    }

    /// Checks that the authentication settings are complete. Unless `allow_insecure` is set, also requires
    /// authentication on non-loopback client addresses.
    fn check_authentication(&self, problems: &mut Vec<Problem>) {
        if let Err(problem) = check_user_name(&self.initial_user) {
            problems.push(Problem::new("initial_user", problem));
        } else if self.initial_user.contains(':') {
            problems.push(Problem::new(
                "initial_user",
                "must not contain a colon, because this user logs in with a password",
            ));
        }
        let claims = [("jwt_issuer", &self.jwt_issuer), ("jwt_audience", &self.jwt_audience)];
        for (field, value) in claims {
            if value.is_empty() == self.jwks_file.is_some() {
                let problem =
                    "and `jwks_file` must be set together, so that tokens issued for other services are rejected";
                problems.push(Problem::new(field, problem));
            }
        }
        let is_secured = self.authentication && self.client_tls().is_some() && self.peer_tls().is_some();
        for (field, is_set) in
            [("node_authentication", self.node_authentication), ("node_membership", self.node_membership)]
        {
            if is_set && !is_secured {
                let problem =
                    "requires `authentication`, `client_tls_certificate_file` and `peer_tls_certificate_file`";
                problems.push(Problem::new(field, problem));
            }
        }
        let can_create_users = self.initial_password_file.is_some() && self.client_tls_ca_file.is_some();
        if !self.certificate_users.is_empty() && !can_create_users {
            problems
                .push(Problem::new("certificate_users", "requires `initial_password_file` and `client_tls_ca_file`"));
        }
        if self.authentication {
            return;
        }
        if self.jwks_file.is_some() {
            problems.push(Problem::new("jwks_file", "requires `authentication`"));
        }
        if self.initial_password_file.is_some() {
            problems.push(Problem::new("initial_password_file", "requires `authentication`"));
        }
        let ports = [
            ("client_address", Some(self.client_address)),
            ("amqp_address", self.amqp_address.filter(|_| self.amqp_enabled)),
        ];
        for (field, address) in ports {
            if let Some(address) = address.filter(|address| !address.ip().is_loopback() && !self.allow_insecure) {
                let problem = format!(
                    "{address} can be reached from other machines and gives every client full access; \
                     set `authentication`, or set `allow_insecure` if the network is trusted"
                );
                problems.push(Problem::new(field, problem));
            }
        }
    }

    fn check_oidc(&self, problems: &mut Vec<Problem>) {
        let required = [
            ("oidc_client_id", !self.oidc_client_id.is_empty()),
            ("oidc_redirect_url", self.oidc_redirect_url.is_some()),
            ("oidc_groups", !self.oidc_groups.is_empty()),
        ];
        for (field, is_set) in required {
            if is_set != self.oidc_issuer.is_some() {
                problems.push(Problem::new(field, "and `oidc_issuer` must be set together"));
            }
        }
        if self.oidc_issuer.is_some() && !self.authentication {
            problems.push(Problem::new("oidc_issuer", "requires `authentication`"));
        }
        for (field, url) in [("oidc_issuer", &self.oidc_issuer), ("oidc_redirect_url", &self.oidc_redirect_url)] {
            if let Some(url) = url.as_ref().filter(|url| !is_secure_url(url) || url.contains(['?', '#'])) {
                let problem = format!("is `{url}`: must be an HTTPS URL (or HTTP on loopback) without a query");
                problems.push(Problem::new(field, problem));
            }
        }
        if let Some(url) = &self.oidc_redirect_url
            && url.parse::<Uri>().is_ok_and(|url| url.path() != OIDC_CALLBACK_PATH)
        {
            let problem = format!("is `{url}`: its path must be `{OIDC_CALLBACK_PATH}`");
            problems.push(Problem::new("oidc_redirect_url", problem));
        }
    }

    /// Returns warnings about settings that could leak information. These warnings do not prevent the node from
    /// starting.
    pub fn warnings(&self) -> Vec<String> {
        let secrets = self.world_readable_secrets().into_iter().map(|file| {
            format!("the secret in {0} is accessible to all local users; run `chmod o= {0}`", file.display())
        });
        let api = self.unprotected_api_address().map(|address| {
            format!("`api_address` {address} lacks TLS or authentication; publish this port only on 127.0.0.1")
        });
        let is_open = !self.http_address.ip().is_loopback() && !self.allow_insecure;
        let http = is_open.then(|| {
            format!(
                "`http_address` {} can be reached from other machines and exposes queue names and metrics without \
                 authentication; restrict access to your monitoring system",
                self.http_address
            )
        });
        secrets.chain(api).chain(http).collect()
    }

    /// Returns the files that contain secrets but are accessible to all local users.
    fn world_readable_secrets(&self) -> Vec<PathBuf> {
        let secrets = [
            &self.client_tls_key_file,
            &self.peer_tls_key_file,
            &self.initial_password_file,
            &self.oidc_client_secret_file,
            &self.push_proxy_credentials_file,
        ];
        let is_open = |file: &PathBuf| std::fs::metadata(file).is_ok_and(|file| file.permissions().mode() & 0o007 != 0);
        let open: BTreeSet<&PathBuf> = secrets.into_iter().flatten().filter(|file| is_open(file)).collect();
        open.into_iter().cloned().collect()
    }
}

/// Parses the address of an OpenTelemetry collector: `http://HOST:PORT` or `https://HOST:PORT`.
pub fn parse_otlp_endpoint(endpoint: &str) -> Result<Uri, String> {
    let wrong = || format!("is `{endpoint}`: must be http://HOST:PORT or https://HOST:PORT");
    let uri: Uri = endpoint.parse().map_err(|_| wrong())?;
    let has_host = uri.host().is_some_and(|host| !host.is_empty());
    let is_whole = matches!(uri.scheme_str(), Some("http" | "https")) && has_host && matches!(uri.path(), "" | "/");
    if is_whole { Ok(uri) } else { Err(wrong()) }
}

/// Returns whether a URL uses HTTPS, or HTTP on a loopback host.
pub fn is_secure_url(url: &str) -> bool {
    let Ok(url) = url.parse::<Uri>() else { return false };
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    match url.scheme_str() {
        Some("https") => !host.is_empty(),
        Some("http") => host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback()),
        _ => false,
    }
}

/// Returns whether a user name may contain `byte`.
pub fn is_user_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"._@-:/".contains(&byte)
}

/// Checks the syntax of a user name.
pub fn check_user_name(name: &str) -> Result<(), String> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(is_user_name_byte) {
        return Err(format!(
            "must be 1 to {NAME_BYTES_MAX} characters long and contain only letters, digits and `. _ @ - : /`"
        ));
    }
    Ok(())
}
