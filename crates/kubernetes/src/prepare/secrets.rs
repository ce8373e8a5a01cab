//! Creates the Secrets for the administrator's password and the certificates, and renews the certificates.
//!
//! The client certificates expire together with the node certificate, and none outlives the CA. The nodes' warning
//! about their own certificate therefore covers them all.
//!
//! # Correctness
//!
//! Several Jobs may run at once. Every write is conditional on the state that was read, and the CA is written before
//! the certificates that it signed. A Job that loses a race discards the rest of its plan and reads the Secrets again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use anyhow::{Context as _, bail, ensure};
use dwell_credentials::{Authority, CERTIFICATE_LIFETIME, Identity, RENEW_BEFORE, generate_password};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::api::{Api, PostParams};

use super::certificate::{Summary, inspect, normalize_host};

const AUTHORITY: &str = "ca.crt";
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";
const NODE_COMMON_NAME: &str = "dwell-node";
const MANAGER_LABEL: &str = "app.kubernetes.io/managed-by";
const MANAGER: &str = "dwell";
const ATTEMPTS: u32 = 20;

/// The Secrets that a release needs. An existing password or certificate authority is never replaced.
pub struct ReleaseSecrets {
    /// The Secret for the administrator's password.
    pub password_secret: Option<String>,
    /// The key of the password in its Secret.
    pub password_key: String,
    /// The Secret for the certificate authority. Certificates are issued only if `tls_secret` is also set.
    pub ca_secret: Option<String>,
    /// The Secret for the node certificate.
    pub tls_secret: Option<String>,
    /// The DNS names and IP addresses that the node certificate must have.
    pub tls_names: Vec<String>,
    /// The user and the Secret of each client certificate.
    pub clients: Vec<(String, String)>,
}

type Secrets = BTreeMap<String, Secret>;

/// The outcome of [`reconcile`].
pub struct Reconciled {
    /// The names of the Secrets that were written.
    pub written: Vec<String>,
    /// The remedy for a certificate that is due for renewal, but could not be renewed.
    pub warning: Option<String>,
}

/// Creates or updates the Secrets.
pub async fn reconcile(client: &kube::Client, wanted: &ReleaseSecrets) -> anyhow::Result<Reconciled> {
    let api: Api<Secret> = Api::default_namespaced(client.clone());
    let parameters = PostParams::default();
    let mut written = Vec::new();
    'attempt: for _ in 0..ATTEMPTS {
        let existing = read(&api, wanted).await?;
        let Plan { writes, warning, .. } = plan(wanted, &existing, SystemTime::now())?;
        for secret in writes {
            let name = secret.name_any();
            let outcome = match secret.metadata.resource_version {
                Some(_) => api.replace(&name, &parameters, &secret).await,
                None => api.create(&parameters, &secret).await,
            };
            match outcome {
                Ok(_) => written.push(name),
                Err(kube::Error::Api(status)) if status.is_conflict() || status.is_already_exists() => {
                    continue 'attempt;
                }
                Err(error) => return Err(error).context(format!("cannot write Secret {name}")),
            }
        }
        return Ok(Reconciled { written, warning });
    }
    bail!("another process changed the Secrets during each of {ATTEMPTS} attempts; try again")
}

/// Reads the Secrets in the reverse order of their creation, so that a new certificate is never seen without its CA.
async fn read(api: &Api<Secret>, wanted: &ReleaseSecrets) -> anyhow::Result<Secrets> {
    let mut names: Vec<&String> = wanted.clients.iter().map(|(_, secret)| secret).collect();
    names.extend([&wanted.tls_secret, &wanted.ca_secret, &wanted.password_secret].into_iter().flatten());
    let mut found = Secrets::new();
    for name in names {
        let secret = api.get_opt(name).await.with_context(|| format!("cannot read Secret {name}"))?;
        found.extend(secret.map(|secret| (name.clone(), secret)));
    }
    Ok(found)
}

fn plan<'a>(wanted: &ReleaseSecrets, existing: &'a Secrets, now: SystemTime) -> anyhow::Result<Plan<'a>> {
    let mut plan = Plan { existing, now, writes: Vec::new(), warning: None };
    if let Some(name) = &wanted.password_secret {
        plan.password(name, &wanted.password_key)?;
    }
    if let (Some(ca_secret), Some(tls_secret)) = (&wanted.ca_secret, &wanted.tls_secret) {
        let authority = plan.authority(ca_secret)?;
        let node = plan.node(tls_secret, &wanted.tls_names, &authority)?;
        if node.expiry < now + RENEW_BEFORE {
            plan.warning = Some(format!(
                "the certificate in Secret {tls_secret} expires soon and cannot be renewed, because its CA expires too \
                 or its key is not available. Switch to a new CA: delete the Secrets {ca_secret} and {tls_secret}, \
                 upgrade again, and give clients the new {AUTHORITY}"
            ));
        }
        for (user, name) in &wanted.clients {
            plan.client(name, user, &authority, &node)?;
        }
    }
    Ok(plan)
}

struct Plan<'a> {
    existing: &'a Secrets,
    now: SystemTime,
    /// The Secrets to write, in order.
    writes: Vec<Secret>,
    warning: Option<String>,
}

/// The properties that client certificates inherit from the node certificate.
struct NodeCertificate {
    /// The CA certificates that clients need to verify it.
    trusted: String,
    expiry: SystemTime,
}

impl Plan<'_> {
    fn password(&mut self, name: &str, key: &str) -> anyhow::Result<()> {
        if let Some(secret) = self.existing.get(name) {
            return field(secret, key).map(drop);
        }
        self.write(name, "Opaque", vec![(key, generate_password())]);
        Ok(())
    }

    fn authority(&mut self, name: &str) -> anyhow::Result<Identity> {
        if let Some(secret) = self.existing.get(name) {
            return Ok(Identity { certificate: field(secret, CERTIFICATE)?, key: field(secret, KEY)? });
        }
        let authority = Authority::generate(name)?.identity().clone();
        self.write_identity(name, &authority, None);
        Ok(authority)
    }

    fn node(&mut self, name: &str, hosts: &[String], authority: &Identity) -> anyhow::Result<NodeCertificate> {
        let mut hosts: BTreeSet<String> = hosts.iter().map(|host| normalize_host(host)).collect();
        let mut trusted = authority.certificate.clone();
        let issuer = inspect(&trusted, &trusted)
            .with_context(|| format!("{CERTIFICATE} in the CA's Secret is not a PEM certificate"))?;
        let expiry = issuer.expiry.min(self.now + CERTIFICATE_LIFETIME);
        if let Some(secret) = self.existing.get(name) {
            trusted = field(secret, AUTHORITY)?;
            let current = summarize(secret, authority)?;
            let missing: Vec<String> = hosts.difference(&current.hosts).cloned().collect();
            let is_due = current.expiry < expiry.min(self.now + RENEW_BEFORE);
            // A certificate that outlives its CA would hide the CA's expiry, and a permanent one would never be due.
            let is_too_long = current.expiry > issuer.expiry.min(expiry + RENEW_BEFORE);
            let is_renewed = current.is_signed_by_authority && (is_due || is_too_long);
            if missing.is_empty() && !is_renewed {
                return Ok(NodeCertificate { trusted, expiry: current.expiry });
            }
            ensure!(
                current.is_signed_by_authority,
                "cannot add {} to the certificate in Secret {name}, because the key of its CA is not available. \
                 Remove the names from `tls.extraNames` and unset `api.exposed`, or switch to a new CA: delete the \
                 Secret, upgrade again, and give clients the new {AUTHORITY}",
                missing.join(", ")
            );
            // Clients may still use the names of an earlier revision.
            hosts.extend(current.hosts);
        }
        let identity =
            Authority::load(authority.clone())?.issue_node(NODE_COMMON_NAME, hosts.into_iter().collect(), expiry)?;
        self.write_identity(name, &identity, Some(&trusted));
        Ok(NodeCertificate { trusted, expiry })
    }

    fn client(&mut self, name: &str, user: &str, authority: &Identity, node: &NodeCertificate) -> anyhow::Result<()> {
        if let Some(secret) = self.existing.get(name) {
            let current = summarize(secret, authority)?;
            let is_valid = current.is_signed_by_authority && current.common_name.as_deref() == Some(user);
            let is_managed = secret.labels().get(MANAGER_LABEL).is_some_and(|manager| manager == MANAGER);
            let is_renewed = is_managed && current.expiry != node.expiry;
            if is_valid && !is_renewed && field(secret, AUTHORITY)? == node.trusted {
                return Ok(());
            }
            ensure!(
                is_managed,
                "Secret {name} was not created by Dwell; delete it, or remove `{user}` from `tls.clientUsers`"
            );
        }
        let identity = Authority::load(authority.clone())?.issue_client(user, node.expiry)?;
        self.write_identity(name, &identity, Some(&node.trusted));
        Ok(())
    }

    fn write_identity(&mut self, name: &str, identity: &Identity, trusted: Option<&str>) {
        let mut fields = vec![(CERTIFICATE, identity.certificate.clone()), (KEY, identity.key.clone())];
        fields.extend(trusted.map(|trusted| (AUTHORITY, trusted.to_owned())));
        self.write(name, "kubernetes.io/tls", fields);
    }

    fn write(&mut self, name: &str, kind: &str, fields: Vec<(&str, String)>) {
        let mut secret = self.existing.get(name).cloned().unwrap_or_else(|| empty_secret(name, kind));
        let fields = fields.into_iter().map(|(key, value)| (key.to_owned(), ByteString(value.into_bytes())));
        secret.data.get_or_insert_default().extend(fields);
        self.writes.push(secret);
    }
}

fn empty_secret(name: &str, kind: &str) -> Secret {
    let mut secret = Secret { type_: Some(kind.to_owned()), ..Secret::default() };
    secret.metadata.name = Some(name.to_owned());
    secret.labels_mut().insert(MANAGER_LABEL.to_owned(), MANAGER.to_owned());
    secret
}

fn field(secret: &Secret, key: &str) -> anyhow::Result<String> {
    let value = secret.data.as_ref().and_then(|data| data.get(key));
    let value = value.with_context(|| format!("Secret {} has no key `{key}`; add the key", secret.name_any()))?;
    Ok(String::from_utf8_lossy(&value.0).into_owned())
}

fn summarize(secret: &Secret, authority: &Identity) -> anyhow::Result<Summary> {
    inspect(&field(secret, CERTIFICATE)?, &authority.certificate).with_context(|| {
        format!("{CERTIFICATE} in Secret {} or in the CA's Secret is not a PEM certificate", secret.name_any())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: std::time::Duration = std::time::Duration::from_secs(24 * 60 * 60);

    fn wanted(hosts: &[&str]) -> ReleaseSecrets {
        ReleaseSecrets {
            password_secret: Some("admin".into()),
            password_key: "password".into(),
            ca_secret: Some("ca".into()),
            tls_secret: Some("tls".into()),
            tls_names: hosts.iter().map(|host| (*host).to_owned()).collect(),
            clients: vec![("keda".into(), "client".into())],
        }
    }

    /// Applies at most `limit` planned writes, and returns the names of the written Secrets.
    fn apply(stored: &mut Secrets, hosts: &[&str], limit: usize) -> anyhow::Result<Vec<String>> {
        apply_on_day(0, stored, hosts, limit)
    }

    fn apply_on_day(day: u32, stored: &mut Secrets, hosts: &[&str], limit: usize) -> anyhow::Result<Vec<String>> {
        let mut writes = plan(&wanted(hosts), stored, SystemTime::now() + DAY * day)?.writes;
        writes.truncate(limit);
        stored.extend(writes.iter().map(|secret| (secret.name_any(), secret.clone())));
        Ok(writes.iter().map(Secret::name_any).collect())
    }

    fn prepare(stored: &mut Secrets, hosts: &[&str]) -> Vec<String> {
        apply(stored, hosts, usize::MAX).unwrap()
    }

    fn summary(stored: &Secrets, name: &str) -> Summary {
        inspect(&field(&stored[name], CERTIFICATE).unwrap(), &field(&stored["ca"], CERTIFICATE).unwrap()).unwrap()
    }

    #[test]
    fn a_job_completes_the_work_of_another_without_changing_it() {
        let hosts = ["Dwell", "*.peers", "127.0.0.1", "0::1"];
        for done in 0..=4 {
            let mut stored = Secrets::new();
            let mut written = apply(&mut stored, &hosts, done).unwrap();
            written.extend(prepare(&mut stored, &hosts));
            assert_eq!(written, ["admin", "ca", "tls", "client"]);
            assert!(summary(&stored, "tls").is_signed_by_authority);
            let client = summary(&stored, "client");
            assert!(client.is_signed_by_authority && client.hosts.is_empty());
            assert_eq!(client.common_name.as_deref(), Some("keda"));
        }
    }

    #[test]
    fn certificates_expire_together_and_are_renewed_under_the_same_ca() {
        for done in 0..=2 {
            let mut stored = Secrets::new();
            prepare(&mut stored, &["a", "b"]);
            assert!(summary(&stored, "tls").expiry <= SystemTime::now() + DAY * 365);
            assert!(apply_on_day(274, &mut stored, &["a"], usize::MAX).unwrap().is_empty());
            let key = field(&stored["tls"], KEY).unwrap();

            let mut written = apply_on_day(276, &mut stored, &["a"], done).unwrap();
            written.extend(apply_on_day(277, &mut stored, &["a"], usize::MAX).unwrap());
            assert_eq!(written, ["tls", "client"]);
            let node = summary(&stored, "tls");
            let client = summary(&stored, "client");
            assert!(node.is_signed_by_authority && client.is_signed_by_authority && node.hosts.len() == 2);
            assert!(node.expiry > SystemTime::now() + DAY * 640 && client.expiry == node.expiry);
            assert_ne!(field(&stored["tls"], KEY).unwrap(), key);
        }
    }

    #[test]
    fn no_certificate_outlives_the_ca_and_its_expiry_is_reported() {
        let mut stored = Secrets::new();
        prepare(&mut stored, &["a"]);
        assert_eq!(apply_on_day(3400, &mut stored, &["a"], usize::MAX).unwrap(), ["tls", "client"]);
        assert_eq!(summary(&stored, "tls").expiry, summary(&stored, "ca").expiry);
        for (day, is_reported) in [(3500, false), (3600, true)] {
            let plan = plan(&wanted(&["a"]), &stored, SystemTime::now() + DAY * day).unwrap();
            assert_eq!((plan.writes.len(), plan.warning.is_some()), (0, is_reported));
        }
    }

    #[test]
    fn a_certificate_that_would_never_be_due_is_replaced() {
        let mut stored = Secrets::new();
        apply_on_day(3000, &mut stored, &["a"], usize::MAX).unwrap();
        assert_eq!(prepare(&mut stored, &["a"]), ["tls", "client"]);
    }

    #[test]
    fn a_new_name_reissues_the_certificates_but_not_the_ca() {
        let mut stored = Secrets::new();
        prepare(&mut stored, &["a"]);
        assert_eq!(apply_on_day(1, &mut stored, &["b"], usize::MAX).unwrap(), ["tls", "client"]);
        assert!(prepare(&mut stored, &["a", "b"]).is_empty());
        assert!(summary(&stored, "tls").is_signed_by_authority);
    }

    #[test]
    fn a_node_certificate_without_its_ca_key_is_kept_until_it_is_deleted() {
        let mut stored = Secrets::new();
        prepare(&mut stored, &["a"]);
        stored.remove("ca");
        assert_eq!(prepare(&mut stored, &["a"]), ["ca", "client"]);
        assert_eq!(field(&stored["client"], AUTHORITY).unwrap(), field(&stored["tls"], AUTHORITY).unwrap());
        assert!(apply(&mut stored, &["a", "b"], 0).unwrap_err().to_string().starts_with("cannot add b to"));
        stored.remove("tls");
        assert_eq!(prepare(&mut stored, &["a", "b"]), ["tls", "client"]);
    }

    #[test]
    fn a_password_secret_without_the_key_is_an_error() {
        let mut stored = Secrets::from([("admin".to_owned(), empty_secret("admin", "Opaque"))]);
        assert!(apply(&mut stored, &["a"], 0).is_err());
    }
}
