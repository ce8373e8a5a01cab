//! Conversion of a message into a signed request.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use dwell_client::{Handle, Message};
use dwell_machine::{PUSH_HEADER_PREFIX, PUSH_PATH_HEADER, PushRequest, PushRules, Unpushable, push_headers_apply};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request};
use serde::Serialize;

use crate::config::{Endpoint, Format};
use crate::destination::Destination;
use crate::error::Failure;
use crate::signature::{Signer, webhook_id};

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

/// The extension of a request that may carry a credential. Error pages often quote the request, in any encoding, so the
/// body of its response must not be stored in the message's history or passed on with a dead letter.
#[derive(Clone)]
pub struct Confidential;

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
    pub fn request(&self, to: &Destination, endpoint: &Endpoint, signer: &Signer) -> Result<Request<Bytes>, Failure> {
        let chosen = self.chosen(endpoint).map_err(|problem| Failure::InvalidMessage(problem.to_string()))?;
        let target = to.target(&chosen)?;
        let is_confidential = endpoint.url.contains('?') || !endpoint.headers.is_empty() || !chosen.headers.is_empty();
        let mut headers = trace_context(&self.message);
        let of_queue = endpoint.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        for (name, value) in chosen.headers.into_iter().chain(of_queue) {
            let parsed = name.parse::<HeaderName>().map_err(|error| Failure::InvalidMessage(error.to_string()))?;
            headers.insert(parsed, header_value(name, value)?);
        }
        let (content_type, body) = match (endpoint.format, self.message.content_type.as_str()) {
            (Format::Envelope, _) => ("application/json", self.envelope()),
            (Format::Raw, "") => ("application/octet-stream", self.message.body.clone()),
            (Format::Raw, content_type) => (content_type, self.message.body.clone()),
        };
        let id = webhook_id(&self.handle, self.published_at_ms);
        let timestamp_s = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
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
        if is_confidential {
            request.extensions_mut().insert(Confidential);
        }
        Ok(request)
    }

    /// Returns the path and headers that the message has for this queue. A publish has checked them, but the queue's
    /// settings may have changed since, or the message may have come from another queue.
    fn chosen(&self, endpoint: &Endpoint) -> Result<PushRequest<'_>, Unpushable> {
        let Message { headers, content_type, .. } = &self.message;
        let applies = push_headers_apply(headers, &self.handle.queue);
        let chosen = if applies { PushRequest::parse(headers)? } else { PushRequest::default() };
        let is_raw = endpoint.format == Format::Raw;
        chosen.check(
            PushRules { url: &endpoint.url, message_headers: &endpoint.message_headers, is_raw },
            content_type,
        )?;
        Ok(chosen)
    }

    fn envelope(&self) -> Bytes {
        let Attempt { handle, message, .. } = self;
        // An HTTP header may be a credential, and endpoints often log or store the body.
        let is_shown = |name: &str| match name {
            PUSH_PATH_HEADER => push_headers_apply(&message.headers, &handle.queue),
            name => !name.starts_with(PUSH_HEADER_PREFIX),
        };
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
            headers: message.headers.iter().filter(|(name, _)| is_shown(name)).collect(),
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

fn trace_context(message: &Message) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(8);
    for name in ["traceparent", "tracestate"] {
        if let Some(Ok(value)) = message.headers.get(name).map(|value| HeaderValue::from_str(value)) {
            headers.insert(name, value);
        }
    }
    headers
}

fn header_value(name: &str, value: &str) -> Result<HeaderValue, Failure> {
    HeaderValue::from_str(value)
        .map_err(|_| Failure::InvalidMessage(format!("`{name}` must not contain control characters")))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn endpoint(format: Format) -> Endpoint {
        Endpoint {
            url: "http://a/?key=in-the-query".into(),
            concurrency: 1,
            timeout: Duration::ZERO,
            format,
            keys: Vec::new(),
            headers: [("authorization".into(), "Bearer of-the-queue".into())].into(),
            message_headers: vec!["tenant".into()],
            retry_after_max: Duration::ZERO,
        }
    }

    fn request(format: Format, headers: &[(&str, &str)]) -> Result<Request<Bytes>, Failure> {
        let headers = headers.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        let message = Message { body: Bytes::from_static(b"\xff\0"), headers, ..Message::default() };
        let handle = Handle { queue: "hooks".into(), ..Handle::default() };
        let endpoint = endpoint(format);
        let destination = Destination::parse(&endpoint.url).unwrap();
        Attempt { handle, message, ..Attempt::default() }.request(&destination, &endpoint, &Signer::new(&[]))
    }

    #[test]
    fn a_binary_body_is_sent_as_json_or_unchanged() {
        let envelope = request(Format::Envelope, &[("note", "\"")]).unwrap();
        let json: serde_json::Value = serde_json::from_slice(envelope.body()).unwrap();
        assert_eq!(json["body_base64"], "/wA=");
        assert_eq!(json["headers"]["note"], "\"");
        let raw = request(Format::Raw, &[("note", "a")]).unwrap();
        assert_eq!(raw.body().to_vec(), b"\xff\0");
        assert_eq!(raw.headers()[CONTENT_TYPE], "application/octet-stream");
        assert!(!raw.headers().contains_key("note"));
    }

    #[test]
    fn a_request_has_the_queues_headers_and_the_listed_ones_but_its_envelope_has_neither() {
        let sent = request(Format::Envelope, &[("dwell-push-header-Tenant", "private")]).unwrap();
        assert_eq!(sent.headers()["tenant"], "private");
        assert_eq!(sent.headers()["authorization"], "Bearer of-the-queue");
        let body = String::from_utf8_lossy(sent.body());
        assert!(!body.contains("private") && !body.contains("of-the-queue"), "{body}");
        for name in ["Authorization", "Remote-User", "HOST", ""] {
            let unlisted = request(Format::Raw, &[(&format!("{PUSH_HEADER_PREFIX}{name}"), "1")]);
            assert!(matches!(unlisted, Err(Failure::InvalidMessage(_))), "{name}");
        }
    }

    #[test]
    fn push_headers_for_another_queue_are_not_sent() {
        for (queue, is_sent) in [("hooks", true), ("other", false)] {
            let headers =
                [("dwell-push-queue", queue), (PUSH_PATH_HEADER, "private"), ("dwell-push-header-tenant", "private")];
            let sent = request(Format::Envelope, &headers).unwrap();
            assert_eq!(sent.headers().contains_key("tenant"), is_sent);
            assert_eq!(format!("{sent:?}").contains("private"), is_sent);
        }
    }

    #[test]
    fn a_request_with_a_query_or_a_header_is_confidential() {
        let is_confidential = |endpoint: &Endpoint, header: &str| {
            let message = Message { headers: [(header.into(), "a".into())].into(), ..Message::default() };
            let destination = Destination::parse(&endpoint.url).unwrap();
            let request = Attempt { message, ..Attempt::default() }.request(&destination, endpoint, &Signer::new(&[]));
            request.unwrap().extensions().get::<Confidential>().is_some()
        };
        let with_query = Endpoint { headers: BTreeMap::new(), ..endpoint(Format::Raw) };
        let with_header = Endpoint { url: "http://a/".into(), ..endpoint(Format::Raw) };
        let plain = Endpoint { url: "http://a/".into(), ..with_query.clone() };
        assert!(is_confidential(&with_query, "note"));
        assert!(is_confidential(&with_header, "note"));
        assert!(is_confidential(&plain, "dwell-push-header-tenant"));
        assert!(!is_confidential(&plain, PUSH_PATH_HEADER));
    }
}
