//! A queue's URL, and the paths that messages may append to it.

use dwell_machine::PushRequest;
use http::{HeaderValue, Uri};
use url::{Position, Url};

use crate::error::{Error, Failure};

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

    /// Returns the path of the queue's URL.
    pub fn path(&self) -> &str {
        self.target.path()
    }

    /// Returns the path and query of a request, with the additions that its message has [chosen](PushRequest).
    pub fn target(&self, chosen: &PushRequest<'_>) -> Result<Uri, Failure> {
        let mut target = self.target.path().to_owned();
        if !chosen.path.is_empty() && !target.ends_with('/') {
            target.push('/');
        }
        target.push_str(chosen.path);
        if let Some(query) = self.target.query().or(chosen.query) {
            target.extend(["?", query]);
        }
        target.parse::<Uri>().map_err(|error| Failure::InvalidMessage(error.to_string()))
    }
}

fn invalid_url(reason: impl ToString) -> Error {
    Error::InvalidUrl(reason.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(url: &str, suffix: &str) -> String {
        let headers = [(dwell_machine::PUSH_PATH_HEADER.to_owned(), suffix.to_owned())].into();
        Destination::parse(url).unwrap().target(&PushRequest::parse(&headers).unwrap()).unwrap().to_string()
    }

    #[test]
    fn a_message_can_only_extend_the_path() {
        assert_eq!(target("http://a/hooks", "-admin"), "/hooks/-admin");
        assert_eq!(target("http://a/hooks/", "/b%20c/?d=%20"), "/hooks/b%20c/?d=%20");
        assert_eq!(target("http://a/hooks", "?b"), "/hooks?b");
        assert_eq!(target("http://a?tenant=1", "b"), "/b?tenant=1");
    }

    #[test]
    fn every_character_that_a_publish_accepts_is_sent() {
        let destination = Destination::parse("http://a/").unwrap();
        for suffix in ('\0'..='\u{ff}').flat_map(|it| [format!("b{it}c"), format!("b?{it}")]) {
            let headers = [(dwell_machine::PUSH_PATH_HEADER.to_owned(), suffix.clone())].into();
            if let Ok(chosen) = PushRequest::parse(&headers) {
                assert_eq!(destination.target(&chosen).unwrap().to_string(), format!("/{suffix}"));
            }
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
