//! Conversion of a message into a signed request.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use dwell_client::{Handle, Message};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request};
use serde::Serialize;

use crate::config::Format;
use crate::destination::{Destination, PATH_HEADER};
use crate::error::Failure;
use crate::signature::{Signer, webhook_id};

/// The prefix of message headers that become HTTP headers.
const HEADER_PREFIX: &str = "dwell-push-header-";

/// Headers that affect the signature, the framing, or how proxies and frameworks route a request. Each entry also
/// covers the names that continue it after a hyphen.
const RESERVED: &[&str] = &[
    "cf-connecting-ip",
    "connection",
    "content",
    "dwell",
    "expect",
    "forwarded",
    "host",
    "http2-settings",
    "keep-alive",
    "proxy",
    "svix",
    "te",
    "trailer",
    "transfer-encoding",
    "true-client-ip",
    "upgrade",
    "user-agent",
    "webhook",
    "x-client-ip",
    "x-envoy",
    "x-forwarded",
    "x-host",
    "x-http",
    "x-method-override",
    "x-middleware",
    "x-original",
    "x-real-ip",
    "x-rewrite-url",
];

/// The content of one delivery attempt.
#[derive(Clone, Default)]
pub struct Attempt {
    pub handle: Handle,
    pub message: Message,
    pub number: u32,
    pub published_at_ms: i64,
    pub routing_key: String,
    pub group: String,
}

/// The fields of the JSON envelope, except the body. They are the same in every attempt.
#[derive(Serialize)]
struct Metadata<'a> {
    namespace: &'a str,
    queue: &'a str,
    sequence: u64,
    message_id: &'a str,
    correlation_id: &'a str,
    routing_key: &'a str,
    group: &'a str,
    published_at_ms: i64,
    content_type: &'a str,
    headers: BTreeMap<&'a String, &'a String>,
}

impl Attempt {
    /// Builds the request, and signs it with the current time.
    pub fn request(&self, to: &Destination, format: Format, signer: &Signer) -> Result<Request<Bytes>, Failure> {
        let target = to.target(self.message.headers.get(PATH_HEADER).map(String::as_str))?;
        let mut headers = custom_headers(&self.message)?;
        let (content_type, body) = match (format, self.message.content_type.as_str()) {
            (Format::Envelope, _) => ("application/json", self.envelope()),
            (Format::Raw, "") => ("application/octet-stream", self.message.body.clone()),
            (Format::Raw, content_type) => (content_type, self.message.body.clone()),
        };
        let (id, timestamp_s) =
            (webhook_id(&self.handle, self.published_at_ms), UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
        headers.insert(HOST, to.authority.clone());
        headers.insert(USER_AGENT, HeaderValue::from_static(concat!("dwell/", env!("CARGO_PKG_VERSION"))));
        headers.insert(CONTENT_TYPE, header_value("content_type", content_type)?);
        // hyper omits the length of an empty body, which some servers refuse in a POST.
        headers.insert(CONTENT_LENGTH, body.len().into());
        headers.insert("dwell-attempt", self.number.into());
        headers.insert("webhook-id", header_value("webhook-id", &id)?);
        headers.insert("webhook-timestamp", timestamp_s.into());
        if let Some(signature) = signer.sign(&id, timestamp_s, &body) {
            headers.insert("webhook-signature", header_value("webhook-signature", &signature)?);
        }
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = target;
        *request.headers_mut() = headers;
        Ok(request)
    }

    fn envelope(&self) -> Bytes {
        let Attempt { handle, message, .. } = self;
        let metadata = Metadata {
            namespace: &handle.namespace,
            queue: &handle.queue,
            sequence: handle.sequence,
            message_id: &message.message_id,
            correlation_id: &message.correlation_id,
            routing_key: &self.routing_key,
            group: &self.group,
            published_at_ms: self.published_at_ms,
            content_type: &message.content_type,
            headers: message.headers.iter().collect(),
        };
        let mut json = serde_json::to_string(&metadata).expect("strings and numbers should serialize");
        // Encoding in place of the closing brace saves a copy of the body.
        json.pop();
        json.push_str(",\"body_base64\":\"");
        json.reserve_exact(message.body.len().div_ceil(3) * 4 + 2);
        BASE64_STANDARD.encode_string(&message.body, &mut json);
        json.push_str("\"}");
        json.into()
    }
}

/// Returns the trace context and the headers that the message asks for.
fn custom_headers(message: &Message) -> Result<HeaderMap, Failure> {
    let mut headers = HeaderMap::with_capacity(8);
    for name in ["traceparent", "tracestate"] {
        if let Some(Ok(value)) = message.headers.get(name).map(|value| HeaderValue::from_str(value)) {
            headers.insert(name, value);
        }
    }
    for (key, value) in &message.headers {
        let Some(name) = key.strip_prefix(HEADER_PREFIX) else { continue };
        let name = name.parse::<HeaderName>().ok().filter(|name| is_allowed(name.as_str())).ok_or_else(|| {
            Failure::InvalidMessage(format!("{key:?} must name an unreserved header in letters, digits and hyphens"))
        })?;
        headers.insert(name, header_value(key, value)?);
    }
    Ok(headers)
}

fn is_allowed(name: &str) -> bool {
    let mut remainders = RESERVED.iter().filter_map(|reserved| name.strip_prefix(*reserved));
    // CGI and its successors cannot tell other punctuation from a hyphen.
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        && !remainders.any(|rest| rest.is_empty() || rest.starts_with('-'))
}

fn header_value(name: &str, value: &str) -> Result<HeaderValue, Failure> {
    HeaderValue::from_str(value)
        .map_err(|_| Failure::InvalidMessage(format!("`{name}` must not contain control characters")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(format: Format, header: &str, value: &str) -> Result<Request<Bytes>, Failure> {
        let mut message = Message { body: Bytes::from_static(b"\xff\0"), ..Message::default() };
        message.headers.insert(header.to_owned(), value.to_owned());
        let destination = Destination::parse("http://a/").unwrap();
        Attempt { message, ..Attempt::default() }.request(&destination, format, &Signer::new(&[]))
    }

    #[test]
    fn a_binary_body_is_sent_as_json_or_unchanged() {
        let envelope = request(Format::Envelope, "note", "\"").unwrap();
        let json: serde_json::Value = serde_json::from_slice(envelope.body()).unwrap();
        assert_eq!(json["body_base64"], "/wA=");
        assert_eq!(json["headers"]["note"], "\"");
        let raw = request(Format::Raw, "note", "a").unwrap();
        assert_eq!(raw.body().to_vec(), b"\xff\0");
        assert_eq!(raw.headers()[CONTENT_TYPE], "application/octet-stream");
        assert!(!raw.headers().contains_key("note"));
    }

    #[test]
    fn a_message_cannot_set_the_signature_host_or_framing() {
        let with = |name: &str, value: &str| request(Format::Raw, &format!("{HEADER_PREFIX}{name}"), value);
        assert_eq!(with("Tenant", "a").unwrap().headers()["tenant"], "a");
        assert!(with("tenant", "a\nb").is_err());
        for name in ["Webhook-Signature", "webhook_id", "HOST", "content-length", "te", "x-forwarded-host", "", "a b"] {
            assert!(matches!(with(name, "1"), Err(Failure::InvalidMessage(_))), "{name}");
        }
    }
}
