//! Validation of push settings. An error never quotes the secret, the URL or a header's value.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use dwell_machine::limits::TIMEOUT_MS_MIN;
use dwell_machine::{
    EndpointCredentials, HIDDEN_QUERY, PushSecret, PushSettings, hide_query, is_http_header_value,
    is_reserved_http_header,
};
use dwell_proto::v1;
use http::Uri;

use super::enums::known;
use super::{Checked, count, invalid, size_at_most, within};
use crate::broker::convert::SECRET_PREFIX;

const URL_BYTES_MAX: usize = 2048;
const CONCURRENCY_DEFAULT: u32 = 16;
const CONCURRENCY_MAX: u64 = 1000;
const TIMEOUT_MS_DEFAULT: u64 = 30_000;
const TIMEOUT_MS_MAX: u64 = 30 * 60_000;
const RETRY_AFTER_MS_DEFAULT: u64 = 3_600_000;
const RETRY_AFTER_MS_MAX: u64 = 7 * 24 * 3_600_000;
const HEADERS_MAX: usize = 32;
const HEADER_NAME_BYTES_MAX: usize = 128;
const HEADER_VALUE_BYTES_MAX: usize = 8192;

/// Validates push settings and fills in the defaults. The pusher checks the allow list.
pub(super) fn push_settings(given: v1::PushSettings) -> Checked<PushSettings> {
    url(&given.url)?;
    within("concurrency", given.concurrency.into(), 0, CONCURRENCY_MAX)?;
    if given.unsigned && !given.secret.is_empty() {
        return invalid("unsigned", "cannot be combined with a signing secret");
    }
    let headers = header_names("headers", given.headers.keys())?;
    let message_headers = header_names("message_headers", given.message_headers.iter())?;
    if let Some(name) = message_headers.iter().find(|name| headers.iter().any(|it| folded(it) == folded(name))) {
        return invalid("message_headers", format!("must not list `{name}`, which the queue sets itself"));
    }
    Ok(PushSettings {
        url: hide_query(&given.url),
        credentials: credentials(&given.url, &given.headers)?.if_any(),
        headers,
        message_headers,
        unsigned: given.unsigned,
        concurrency: if given.concurrency == 0 { CONCURRENCY_DEFAULT } else { given.concurrency },
        timeout_ms: match given.timeout_ms {
            0 => TIMEOUT_MS_DEFAULT,
            timeout_ms => within("timeout_ms", timeout_ms, TIMEOUT_MS_MIN, TIMEOUT_MS_MAX)?,
        },
        format: match known::<v1::PushFormat>("format", given.format)? {
            v1::PushFormat::Unspecified => v1::PushFormat::Envelope.into(),
            format => format.into(),
        },
        retry_after_max_ms: match given.retry_after_max_ms {
            0 => RETRY_AFTER_MS_DEFAULT,
            max_ms => within("retry_after_max_ms", max_ms, 1, RETRY_AFTER_MS_MAX)?,
        },
        secret: if given.secret.is_empty() { None } else { Some(secret(&given.secret)?) },
        default_secret: None,
        keep_previous_secret: given.keep_previous_secret,
        take_ownership: given.take_ownership,
        owner: String::new(),
        owner_id: 0,
    })
}

fn url(text: &str) -> Checked<()> {
    size_at_most("url", text.len(), URL_BYTES_MAX)?;
    let url = text.parse::<Uri>().ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
    match url.as_ref().and_then(Uri::authority) {
        None => invalid("url", "must be an absolute http or https URL, such as https://example.com/hooks"),
        Some(authority) if authority.as_str().contains('@') => {
            invalid("url", "must not contain credentials, because other users can see it; set a push header instead")
        }
        Some(_) if text.contains('#') => invalid("url", "must not have a fragment, which is never sent"),
        Some(_) if text.ends_with('?') => invalid("url", "must not end in a question mark"),
        Some(_) => Ok(()),
    }
}

/// Returns the names of HTTP headers in lowercase and in order.
fn header_names<'a>(field: &str, names: impl ExactSizeIterator<Item = &'a String>) -> Checked<Vec<String>> {
    count(field, names.len(), 0, HEADERS_MAX)?;
    let mut checked = BTreeSet::new();
    for name in names {
        let is_token = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        // A malformed name may be a whole header line, so it is not quoted.
        if !is_token || !(1..=HEADER_NAME_BYTES_MAX).contains(&name.len()) {
            let problem = format!("must have names of 1 to {HEADER_NAME_BYTES_MAX} letters, digits, `-` and `_`");
            return invalid(field, problem);
        }
        if is_reserved_http_header(name) {
            return invalid(
                field,
                format!("must not have `{name}`, which Dwell sets or which controls the connection"),
            );
        }
        if !checked.insert(name.to_ascii_lowercase()) {
            return invalid(field, format!("must not have `{name}` twice"));
        }
    }
    Ok(checked.into_iter().collect())
}

/// Returns a header's name as CGI and its successors see it. They cannot tell an underscore from a hyphen.
fn folded(name: &str) -> String {
    name.to_ascii_lowercase().replace('_', "-")
}

/// Returns the write-only values, except for those that are given in the form in which they are reported.
fn credentials(url: &str, headers: &BTreeMap<String, String>) -> Checked<EndpointCredentials> {
    let mut credentials = EndpointCredentials::default();
    if let Some(start) = url.find('?').filter(|start| url[*start..] != *HIDDEN_QUERY) {
        url[start + 1..].clone_into(&mut credentials.query);
    }
    for (name, value) in headers.iter().filter(|(_, value)| !value.is_empty()) {
        if value.len() > HEADER_VALUE_BYTES_MAX || !is_http_header_value(value) {
            let rule = format!("at most {HEADER_VALUE_BYTES_MAX} bytes, without control characters");
            return invalid("headers", format!("must give `{name}` a value of {rule}"));
        }
        credentials.headers.insert(name.to_ascii_lowercase(), value.clone());
    }
    Ok(credentials)
}

/// Decodes a secret, with or without padding.
fn secret(text: &str) -> Checked<PushSecret> {
    let key =
        text.strip_prefix(SECRET_PREFIX).and_then(|key| BASE64_STANDARD_NO_PAD.decode(key.trim_end_matches('=')).ok());
    match key.filter(|key| (24..=64).contains(&key.len())) {
        Some(key) => Ok(PushSecret { key }),
        None => invalid(
            "secret",
            "must be `whsec_` followed by 24 to 64 bytes in base64, as from `openssl rand -base64 32`",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_are_named_without_quoting_secrets() {
        let to = |url: &str| v1::PushSettings { url: url.into(), ..Default::default() };
        let with_header = |name: &str, value: &str| v1::PushSettings {
            headers: [(name.into(), value.into())].into(),
            ..to("http://host")
        };
        let listing = |name: &str| v1::PushSettings { message_headers: vec![name.into()], ..with_header("a-key", "a") };
        for (field, given) in [
            ("url", to("http://host/?private0#a")),
            ("unsigned", v1::PushSettings { unsigned: true, secret: "private0".into(), ..to("http://host") }),
            ("headers", with_header("Authorization: private0", "")),
            ("headers", with_header("authorization", "private0\n")),
            ("headers", with_header("HOST", "private0")),
            ("message_headers", listing("webhook_id")),
            ("message_headers", listing("Content-Type")),
            ("message_headers", listing("A_Key")),
            ("url", to("")),
            ("url", to("ftp://host/")),
            ("url", to("https://ann:private0@host/")),
            ("concurrency", v1::PushSettings { concurrency: 1001, ..to("http://host") }),
            ("timeout_ms", v1::PushSettings { timeout_ms: 99, ..to("http://host") }),
            ("format", v1::PushSettings { format: 3, ..to("http://host") }),
            ("retry_after_max_ms", v1::PushSettings { retry_after_max_ms: -1, ..to("http://host") }),
            ("secret", v1::PushSettings { secret: "whsec_private0".into(), ..to("http://host") }),
        ] {
            let error = push_settings(given).unwrap_err();
            assert_eq!((&*error.field, error.problem.contains("private0")), (field, false));
        }
    }

    #[test]
    fn padding_is_optional() {
        let padded = format!("whsec_{}=", BASE64_STANDARD_NO_PAD.encode([7; 32]));
        for given in [padded.as_str(), padded.trim_end_matches('=')] {
            assert_eq!(secret(given).unwrap().key, [7; 32]);
        }
    }
}
