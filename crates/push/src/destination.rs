//! A queue's URL, and the paths that messages may append to it.

use http::{HeaderValue, Uri};
use url::{Position, Url};

use crate::error::{Error, Failure};

/// The message header that extends the URL.
pub const PATH_HEADER: &str = "dwell-push-path";

/// A validated push URL.
pub struct Destination {
    /// The lowercase host name, or the IP address without brackets.
    pub host: String,
    pub port: u16,
    pub is_tls: bool,
    /// The value of the `Host` header.
    pub authority: HeaderValue,
    target: Uri,
}

impl Destination {
    pub fn parse(url: &str) -> Result<Destination, Error> {
        let url = Url::parse(url).map_err(invalid_url)?;
        let ("http" | "https", Some(host), Some(port)) = (url.scheme(), url.host_str(), url.port_or_known_default())
        else {
            return Err(invalid_url("it must start with http:// or https://"));
        };
        if !url.username().is_empty() || url.password().is_some() || url.fragment().is_some() {
            return Err(invalid_url("it must not contain credentials or a fragment"));
        }
        Ok(Destination {
            host: host.trim_matches(['[', ']']).to_owned(),
            port,
            is_tls: url.scheme() == "https",
            authority: HeaderValue::from_str(&url[Position::BeforeHost..Position::AfterPort]).map_err(invalid_url)?,
            target: url[Position::BeforePath..].parse::<Uri>().map_err(invalid_url)?,
        })
    }

    /// Returns the path and query of a request. `suffix` is the value of the message's [`PATH_HEADER`].
    pub fn target(&self, suffix: Option<&str>) -> Result<Uri, Failure> {
        let Some(suffix) = suffix else { return Ok(self.target.clone()) };
        let invalid = |rule: &str| Failure::InvalidMessage(format!("`{PATH_HEADER}` {rule} (got {suffix:?})"));
        let (path, query) = suffix.split_once('?').map_or((suffix, None), |(path, query)| (path, Some(query)));
        let path = path.strip_prefix('/').unwrap_or(path);
        if !path.split_terminator('/').all(is_plain_segment) {
            return Err(invalid("must have segments of letters, digits and `-._~:@+,=`, none of them only dots"));
        }
        // Servers disagree about repeated parameters, so a second query could override the first.
        if query.is_some() && self.target.query().is_some() {
            return Err(invalid("must not have a query, because the queue's URL has one"));
        }
        let mut target = self.target.path().to_owned();
        if !path.is_empty() && !target.ends_with('/') {
            target.push('/');
        }
        target.push_str(path);
        if let Some(query) = query.or(self.target.query()) {
            target.extend(["?", query]);
        }
        let is_encoded = target.is_ascii() && !target.contains('#');
        target.parse::<Uri>().ok().filter(|_| is_encoded).ok_or_else(|| invalid("must have a percent-encoded query"))
    }
}

fn invalid_url(reason: impl ToString) -> Error {
    Error::InvalidUrl(reason.to_string())
}

/// Returns `true` if no server can take `segment` for a parent directory. Servers differ in how they normalize escapes,
/// backslashes and semicolons, so none of these is accepted.
fn is_plain_segment(segment: &str) -> bool {
    segment.bytes().any(|byte| byte != b'.')
        && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~:@+,=".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(url: &str, suffix: &str) -> Option<String> {
        Destination::parse(url).unwrap().target(Some(suffix)).ok().map(|target| target.to_string())
    }

    #[test]
    fn a_message_can_only_extend_the_path() {
        assert_eq!(target("http://a/hooks", "-admin").unwrap(), "/hooks/-admin");
        assert_eq!(target("http://a/hooks/", "/b/c/?d=%20").unwrap(), "/hooks/b/c/?d=%20");
        assert_eq!(target("http://a/hooks", "?b").unwrap(), "/hooks?b");
        assert_eq!(target("http://a?tenant=1", "b").unwrap(), "/b?tenant=1");
        assert_eq!(target("http://a?tenant=1", "b?tenant=2"), None);
        for suffix in ["..", "b/../c", ".", "%41", "b;c", "b\\c", "//b", "http://b", "b c", "b\n", "?b c", "?b#c", "é"]
        {
            assert_eq!(target("http://a/hooks", suffix), None, "{suffix}");
        }
    }

    #[test]
    fn hosts_are_normalized_and_credentials_are_refused() {
        let destination = Destination::parse("https://[::1]:8443").unwrap();
        assert_eq!((destination.host.as_str(), destination.port), ("::1", 8443));
        assert_eq!(destination.authority, "[::1]:8443");
        assert_eq!(Destination::parse("http://127.1").unwrap().host, "127.0.0.1");
        for url in ["a/secret", "ftp://a/secret", "http://user:secret@a", "http://a/#secret"] {
            assert!(!Destination::parse(url).err().unwrap().to_string().contains("secret"));
        }
    }
}
