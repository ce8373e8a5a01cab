//! The address of a repository, and the connection to its store.

use std::fs::{DirBuilder, File};
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};
use reqwest::Url;

use crate::error::{Error, Result};
use crate::response::ErrorResponse;

/// The address of a repository: a directory, or an `s3://`, `gs://`, `az://` or `file://` URL.
///
/// Credentials and endpoints come from the `AWS_*`, `GOOGLE_*` and `AZURE_*` environment variables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    text: String,
    kind: Kind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Kind {
    Directory(PathBuf),
    Bucket { service: Service, bucket: String, prefix: Path },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Service {
    S3,
    Google,
    Azure,
}

impl FromStr for Location {
    type Err = Error;

    fn from_str(text: &str) -> Result<Location> {
        let kind = parse(text).map_err(|reason| Error::Location { reason: reason.to_owned() })?;
        Ok(Location { text: text.to_owned(), kind })
    }
}

fn parse(text: &str) -> std::result::Result<Kind, &'static str> {
    const EXPECTED: &str = "expected s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH, file:///PATH or a \
        directory (start with `./` if its name contains a colon)";
    if text == "-" {
        return Err("`-` is not supported, because a repository cannot be piped; use a directory or a URL");
    }
    if text.starts_with('~') {
        return Err("`~` is not expanded here; use an absolute path");
    }
    // A mistyped URL such as `s3:/bucket` must not become a local directory.
    if !text.is_empty() && !text.split('/').next().is_some_and(|first| first.contains(':')) {
        return Ok(Kind::Directory(text.into()));
    }
    let url = Url::parse(text).map_err(|_| EXPECTED)?;
    if !url.username().is_empty() || url.password().or(url.query()).or(url.fragment()).is_some() || url.port().is_some()
    {
        return Err("the URL must not have credentials, a port or parameters; set them in environment variables");
    }
    let service = match url.scheme() {
        "file" => return url.to_file_path().map(Kind::Directory).map_err(|()| EXPECTED),
        "s3" => Service::S3,
        "gs" => Service::Google,
        "az" => Service::Azure,
        _ => return Err(EXPECTED),
    };
    let is_name = |host: &&str| host.chars().all(|it| it.is_ascii_alphanumeric() || "-._".contains(it));
    let bucket = url.host_str().filter(is_name).ok_or(EXPECTED)?.to_owned();
    let prefix = Path::from_url_path(url.path()).map_err(|_| "the path has an empty or invalid component")?;
    Ok(Kind::Bucket { service, bucket, prefix })
}

impl fmt::Display for Location {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl Location {
    /// Returns whether the repository is in an object store, where file permissions do not protect it.
    pub fn is_bucket(&self) -> bool {
        matches!(self.kind, Kind::Bucket { .. })
    }

    /// Returns the URL or path of an object.
    pub(crate) fn url(&self, name: &str) -> String {
        format!("{}/{name}", self.text.trim_end_matches('/'))
    }

    /// Returns the repository's directory, unless it is in a bucket.
    pub(crate) fn directory(&self) -> Option<&std::path::Path> {
        match &self.kind {
            Kind::Directory(root) => Some(root),
            Kind::Bucket { .. } => None,
        }
    }

    /// Connects to the store. In a directory, first creates `folders`, which only their owner can read.
    pub(crate) async fn connect(&self, folders: &'static [&str]) -> Result<Arc<dyn ObjectStore>> {
        let location = self.clone();
        tokio::task::spawn_blocking(move || location.connect_blocking(folders)).await?
    }

    fn connect_blocking(&self, folders: &[&str]) -> Result<Arc<dyn ObjectStore>> {
        match &self.kind {
            Kind::Directory(root) => {
                let create = |folder| -> io::Result<()> {
                    DirBuilder::new().recursive(true).mode(0o700).create(root.join(folder))?;
                    File::open(root)?.sync_all()
                };
                folders.iter().try_for_each(create).map_err(|error| self.failed("", &error))?;
                if !root.try_exists().map_err(|error| self.failed("", &error))? {
                    return Err(Error::NoRepository { location: self.to_string() });
                }
                let store = LocalFileSystem::new_with_prefix(root).map_err(|error| self.failed("", &error))?;
                Ok(Arc::new(store.with_fsync(true)))
            }
            Kind::Bucket { service, bucket, prefix } => {
                let store = service.connect(bucket).map_err(|error| self.failed("", &error))?;
                Ok(Arc::new(PrefixStore::new(store, prefix.clone())))
            }
        }
    }

    /// Returns the error for a failed request.
    pub(crate) fn failed(&self, name: &str, error: &(dyn std::error::Error + 'static)) -> Error {
        let object = self.url(name);
        let response = ErrorResponse::find(error);
        let mut reason = redact(&response.and_then(ErrorResponse::summary).unwrap_or_else(|| with_root_cause(error)));
        let Kind::Bucket { service, bucket, .. } = &self.kind else { return Error::Store { object, reason } };
        // Without a key, the error names only the cloud's metadata service, which the user never configured.
        if *service == Service::S3 && std::env::var_os("AWS_ACCESS_KEY_ID").is_none() {
            reason.push_str(" (AWS_ACCESS_KEY_ID is not set, so the machine's cloud identity applies)");
        }
        if response.is_some_and(ErrorResponse::is_bucket_missing) {
            Error::NoBucket { location: self.to_string(), bucket: bucket.clone() }
        } else if response.is_some_and(ErrorResponse::is_access_denied) {
            Error::AccessDenied { object, reason, variables: service.credential_variables() }
        } else {
            Error::Store { object, reason }
        }
    }
}

/// Describes an error with its root cause, such as a refused connection.
fn with_root_cause(error: &dyn std::error::Error) -> String {
    let reason = error.to_string();
    let cause = std::iter::successors(error.source(), |error| error.source()).last().map(ToString::to_string);
    match cause.filter(|cause| !reason.contains(cause)) {
        Some(cause) => format!("{reason}: {cause}"),
        None => reason,
    }
}

/// Removes the parts of a store's error that can contain credentials.
fn redact(reason: &str) -> String {
    // After its message, an S3 error can quote the request, including the session token.
    let reason = reason.split_inclusive("</Message>").next().unwrap_or_default();
    let words = reason.split_whitespace().map(|word| match word.split_once("://") {
        Some((scheme, rest)) => {
            let address = rest.split('?').next().unwrap_or_default();
            format!("{scheme}://{}", address.rsplit('@').next().unwrap_or_default())
        }
        None => word.to_owned(),
    });
    words.collect::<Vec<_>>().join(" ")
}

impl Service {
    fn credential_variables(self) -> &'static str {
        match self {
            Service::S3 => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            Service::Google => "the GOOGLE_* environment variables",
            Service::Azure => "the AZURE_* environment variables",
        }
    }

    fn connect(self, bucket: &str) -> object_store::Result<Box<dyn ObjectStore>> {
        // This fails only if a provider is already installed.
        let _ = dwell_transport::crypto_provider().install_default();
        // The short backoff lets the archive catch up soon after an outage.
        let retry = RetryConfig {
            backoff: BackoffConfig { max_backoff: Duration::from_secs(2), ..BackoffConfig::default() },
            max_retries: 15,
            retry_timeout: Duration::from_secs(15),
        };
        // HTTP is used only if the configured endpoint starts with `http://`.
        Ok(match self {
            Service::S3 => {
                Box::new(s3_from_env().with_bucket_name(bucket).with_allow_http(true).with_retry(retry).build()?)
            }
            Service::Google => {
                Box::new(GoogleCloudStorageBuilder::from_env().with_bucket_name(bucket).with_retry(retry).build()?)
            }
            Service::Azure => Box::new(
                MicrosoftAzureBuilder::from_env()
                    .with_container_name(bucket)
                    .with_allow_http(true)
                    .with_retry(retry)
                    .build()?,
            ),
        })
    }
}

/// Configures S3. Signing a body costs a SHA-256 pass at both ends, so by default only exposed bodies are signed.
fn s3_from_env() -> AmazonS3Builder {
    let builder = AmazonS3Builder::from_env();
    if std::env::var_os("AWS_UNSIGNED_PAYLOAD").is_some() {
        return builder;
    }
    let keys = [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint];
    let endpoint = keys.iter().find_map(|key| builder.get_config_value(key));
    builder.with_unsigned_payload(endpoint.as_deref().is_none_or(is_protected))
}

/// Returns whether requests to `endpoint` cannot be altered on a network.
fn is_protected(endpoint: &str) -> bool {
    let Ok(url) = Url::parse(endpoint) else { return false };
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    url.scheme() == "https" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_never_becomes_a_directory() {
        for text in ["s3://b", "gs://b/p/", "az://b/p/q"] {
            assert!(matches!(parse(text), Ok(Kind::Bucket { .. })), "{text}");
        }
        for text in ["backups", "/a/12:00", "./a:b", "file:///a"] {
            assert!(matches!(parse(text), Ok(Kind::Directory(_))), "{text}");
        }
        for text in ["", "s3:/b", "s3:b", "s3://", "https://b/p", "file://a/b", "s3://u:secret@b", "az://b?sig=secret"]
        {
            assert!(!text.parse::<Location>().unwrap_err().to_string().contains("secret"));
        }
    }

    #[test]
    fn a_standard_stream_or_an_unexpanded_home_never_becomes_a_directory() {
        for text in ["-", "~", "~/backups", "~ada/backups"] {
            assert!(parse(text).is_err(), "{text}");
            assert!(matches!(parse(&format!("./{text}")), Ok(Kind::Directory(_))), "{text}");
        }
    }

    #[test]
    fn only_tls_or_loopback_protects_a_body() {
        assert!(["https://store", "http://127.0.0.1:9000", "http://[::1]"].into_iter().all(is_protected));
        assert!(!["http://store", "http://10.0.0.1", "store"].into_iter().any(is_protected));
    }

    #[test]
    fn errors_omit_credentials() {
        let reason = "GET https://u:secret@host/a?sig=secret: <Message>no</Message><Token>secret</Token>";
        assert_eq!(redact(reason), "GET https://host/a <Message>no</Message>");
    }
}
