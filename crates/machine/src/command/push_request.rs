//! The rules for the message headers that shape a push request. A publish and the pusher apply the same ones.

use std::collections::BTreeMap;

/// The message header that extends a queue's push URL.
pub const PUSH_PATH_HEADER: &str = "dwell-push-path";
/// The prefix of the message headers that become HTTP headers.
pub const PUSH_HEADER_PREFIX: &str = "dwell-push-header-";
/// The message header that confines the other two to one queue. A message gets it when it leaves its queue.
pub const PUSH_QUEUE_HEADER: &str = "dwell-push-queue";

/// The longest path and query that a message may append. Common servers refuse a request line of 8 KiB.
const PATH_BYTES_MAX: usize = 4096;
/// The number of times that a path may be percent-encoded. Each proxy on its way may decode it once.
const ENCODINGS_MAX: usize = 3;
/// The headers that Dwell sets itself, or that control the connection. Each entry also covers the names that continue
/// it after a hyphen.
const RESERVED_HEADERS: &[&str] = &[
    "connection",
    "content",
    "dwell",
    "expect",
    "host",
    "http2-settings",
    "keep-alive",
    "proxy",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "user-agent",
    "webhook",
];

/// The reason why a message can never be pushed. It quotes no value, because a value may be a credential.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the error messages document the variants")]
pub enum Unpushable {
    #[error("`{PUSH_PATH_HEADER}` must be at most {PATH_BYTES_MAX} bytes (got {0})")]
    PathTooLong(usize),
    #[error("`{PUSH_PATH_HEADER}` must be percent-encoded UTF-8, without empty segments or control characters")]
    PathMalformed,
    #[error("`{PUSH_PATH_HEADER}` must stay below the queue's URL, so no segment may consist of dots, even if encoded")]
    PathEscapes,
    #[error("`{PUSH_PATH_HEADER}` must not have a query, because the queue's URL has one")]
    SecondQuery,
    #[error(
        "the queue does not let messages set the HTTP header {0:?}; list it in `push.message_headers`, unless the \
         queue sets it itself"
    )]
    HeaderNotListed(String),
    #[error("no message may set the HTTP header {0:?}, which Dwell sets or which controls the connection; remove it")]
    HeaderReserved(String),
    #[error("the value of the HTTP header {0:?} must not contain control characters")]
    HeaderValue(String),
}

/// The push settings that determine which messages a queue can send.
#[derive(Debug, Clone, Copy)]
pub struct PushRules<'a> {
    /// The queue's URL.
    pub url: &'a str,
    /// The HTTP headers that messages may set.
    pub message_headers: &'a [String],
    /// Whether the message's content type becomes that of the request.
    pub is_raw: bool,
}

/// The parts of a push request that a message chooses.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PushRequest<'a> {
    /// The segments to append to the URL's path, without a leading slash.
    pub path: &'a str,
    /// The query, without the question mark.
    pub query: Option<&'a str>,
    /// The names and values of HTTP headers.
    pub headers: Vec<(&'a str, &'a str)>,
}

impl<'a> PushRequest<'a> {
    /// Reads a message's push headers.
    ///
    /// # Errors
    /// Fails if no queue could send them.
    pub fn parse(headers: &'a BTreeMap<String, String>) -> Result<PushRequest<'a>, Unpushable> {
        let mut request = PushRequest::default();
        if let Some(suffix) = headers.get(PUSH_PATH_HEADER) {
            if suffix.len() > PATH_BYTES_MAX {
                return Err(Unpushable::PathTooLong(suffix.len()));
            }
            let mut parts = suffix.strip_prefix('/').unwrap_or(suffix).splitn(2, '?');
            request.path = parts.next().unwrap_or_default();
            request.query = parts.next();
            check_push_path(request.path)?;
            let is_query_byte = |byte: u8| byte.is_ascii_graphic() && !b"\"#<>".contains(&byte);
            if !request.query.unwrap_or_default().bytes().all(is_query_byte) {
                return Err(Unpushable::PathMalformed);
            }
        }
        for (key, value) in headers {
            let Some(name) = key.strip_prefix(PUSH_HEADER_PREFIX) else { continue };
            if is_reserved_http_header(name) {
                return Err(Unpushable::HeaderReserved(name.to_owned()));
            }
            if !is_http_header_value(value) {
                return Err(Unpushable::HeaderValue(name.to_owned()));
            }
            request.headers.push((name, value));
        }
        Ok(request)
    }

    /// Checks the request against one queue's settings.
    ///
    /// # Errors
    /// Returns the first rule that it breaks.
    pub fn check(&self, rules: PushRules<'_>, content_type: &str) -> Result<(), Unpushable> {
        // Servers disagree about repeated parameters, so a second query could override the first.
        if self.query.is_some() && rules.url.contains('?') {
            return Err(Unpushable::SecondQuery);
        }
        if rules.is_raw && !is_http_header_value(content_type) {
            return Err(Unpushable::HeaderValue("content-type".to_owned()));
        }
        let is_listed = |name: &str| rules.message_headers.iter().any(|listed| listed.eq_ignore_ascii_case(name));
        match self.headers.iter().find(|(name, _)| !is_listed(name)) {
            Some((name, _)) => Err(Unpushable::HeaderNotListed((*name).to_owned())),
            None => Ok(()),
        }
    }
}

/// Returns whether a message's push headers are meant for `queue`. Every other queue ignores them.
pub fn push_headers_apply(headers: &BTreeMap<String, String>, queue: &str) -> bool {
    headers.get(PUSH_QUEUE_HEADER).is_none_or(|only| only == queue)
}

/// Lifts a confinement to `queue`, where the message has only waited for its destination. An export adds such a mark.
pub fn release_push_headers(headers: &mut BTreeMap<String, String>, queue: &str) {
    if headers.get(PUSH_QUEUE_HEADER).is_some_and(|only| only == queue) {
        headers.remove(PUSH_QUEUE_HEADER);
    }
}

/// Returns whether a message has a path or an HTTP header for its push request.
pub(crate) fn has_push_headers(headers: &BTreeMap<String, String>) -> bool {
    headers.keys().any(|key| key == PUSH_PATH_HEADER || key.starts_with(PUSH_HEADER_PREFIX))
}

/// Returns whether neither a queue nor a message may set the HTTP header `name`.
pub fn is_reserved_http_header(name: &str) -> bool {
    // CGI and its successors cannot tell an underscore from a hyphen.
    let folded = name.to_ascii_lowercase().replace('_', "-");
    let mut remainders = RESERVED_HEADERS.iter().filter_map(|reserved| folded.strip_prefix(*reserved));
    remainders.any(|rest| rest.is_empty() || rest.starts_with('-'))
}

/// Returns whether `value` can be sent as the value of an HTTP header.
pub fn is_http_header_value(value: &str) -> bool {
    value.bytes().all(|byte| byte == b'\t' || !byte.is_ascii_control())
}

/// Checks that `path` is valid in a URL, and that no server can take a part of it for a parent directory. Servers
/// differ in how they treat escapes, backslashes and semicolons, so this assumes the worst of each.
///
/// # Errors
/// Fails if it is malformed or could escape. It must not start with a slash.
pub fn check_push_path(path: &str) -> Result<(), Unpushable> {
    let is_path_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@/%".contains(&byte);
    if !path.bytes().all(is_path_byte)
        || path.split_terminator('/').any(str::is_empty)
        || path.split('%').skip(1).any(|rest| escaped_byte(rest.as_bytes()).is_none())
    {
        return Err(Unpushable::PathMalformed);
    }
    let decoded = (0..ENCODINGS_MAX).fold(path.as_bytes().to_vec(), |bytes, _| percent_decode(&bytes));
    let text = str::from_utf8(&decoded).map_err(|_| Unpushable::PathMalformed)?;
    if text.contains(char::is_control) || percent_decode(&decoded) != decoded {
        return Err(Unpushable::PathMalformed);
    }
    let mut names = text.split(['/', '\\']).filter_map(|segment| segment.split([';', '?', '#']).next());
    if names.any(|name| name.contains('.') && name.trim_matches(['.', ' ']).is_empty()) {
        return Err(Unpushable::PathEscapes);
    }
    Ok(())
}

fn percent_decode(mut rest: &[u8]) -> Vec<u8> {
    let mut decoded = Vec::with_capacity(rest.len());
    while let [first, tail @ ..] = rest {
        let escaped = escaped_byte(tail).filter(|_| *first == b'%');
        decoded.push(escaped.unwrap_or(*first));
        rest = if escaped.is_some() { &tail[2..] } else { tail };
    }
    decoded
}

/// Returns the value of the two hexadecimal digits at the start of `text`.
fn escaped_byte(text: &[u8]) -> Option<u8> {
    let digit = |index: usize| char::from(*text.get(index)?).to_digit(16);
    u8::try_from(digit(0)? * 16 + digit(1)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: PushRules<'static> = PushRules { url: "http://a/", message_headers: &[], is_raw: false };

    fn check(rules: PushRules<'_>, header: &str, value: &str) -> Result<(), Unpushable> {
        PushRequest::parse(&[(header.to_owned(), value.to_owned())].into())?.check(rules, "")
    }

    #[test]
    fn a_path_may_be_percent_encoded_but_cannot_leave_the_url() {
        for path in ["", "/a/b/", "files/a%20b", "%C3%A9", "a%2Fb", "100%25", "a;v=1", "a..b/.c", "?b[]=%20", "a?b/.."]
        {
            assert_eq!(check(RULES, PUSH_PATH_HEADER, path), Ok(()), "{path}");
        }
        for path in ["..", "b/../c", ".", "%2e%2E", "b%2F..", "b%5C..", "..;a", "%252e.", "..%20", "..%3F"] {
            assert_eq!(check(RULES, PUSH_PATH_HEADER, path), Err(Unpushable::PathEscapes), "{path}");
        }
        for path in ["b\\c", "//b", "http://b", "b c", "%0A", "%4", "%zz", "%FF", "%2525252e", "?b c", "?b#c", "é"] {
            assert_eq!(check(RULES, PUSH_PATH_HEADER, path), Err(Unpushable::PathMalformed), "{path}");
        }
        assert_eq!(check(RULES, PUSH_PATH_HEADER, &"a".repeat(4097)), Err(Unpushable::PathTooLong(4097)));
        let with_query = PushRules { url: "http://a/?b", ..RULES };
        assert_eq!(check(with_query, PUSH_PATH_HEADER, "c?b"), Err(Unpushable::SecondQuery));
    }

    #[test]
    fn a_message_sets_only_the_listed_headers() {
        let listed = ["tenant".to_owned()];
        let rules = PushRules { message_headers: &listed, ..RULES };
        assert_eq!(check(rules, "dwell-push-header-Tenant", "a"), Ok(()));
        assert_eq!(check(rules, "dwell-push-header-tenant", "a\nb"), Err(Unpushable::HeaderValue("tenant".into())));
        assert_eq!(check(rules, "dwell-push-header-Cookie", "a"), Err(Unpushable::HeaderNotListed("Cookie".into())));
        assert_eq!(check(rules, "dwell-push-header-Host", "a"), Err(Unpushable::HeaderReserved("Host".into())));
    }

    #[test]
    fn the_content_type_matters_only_in_a_raw_request() {
        assert!(PushRequest::default().check(RULES, "a\n").is_ok());
        assert!(PushRequest::default().check(PushRules { is_raw: true, ..RULES }, "a\n").is_err());
    }
}
