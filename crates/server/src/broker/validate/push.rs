//! Validation of push settings. An error quotes neither the secret nor the URL, which could contain a password.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use dwell_machine::limits::TIMEOUT_MS_MIN;
use dwell_machine::{PushSecret, PushSettings};
use dwell_proto::v1;
use http::Uri;

use super::enums::known;
use super::{Checked, invalid, size_at_most, within};

const URL_BYTES_MAX: usize = 2048;
const CONCURRENCY_DEFAULT: u32 = 16;
const CONCURRENCY_MAX: u64 = 1000;
const TIMEOUT_MS_DEFAULT: u64 = 30_000;
const TIMEOUT_MS_MAX: u64 = 30 * 60_000;
const RETRY_AFTER_MS_DEFAULT: u64 = 3_600_000;
const RETRY_AFTER_MS_MAX: u64 = 7 * 24 * 3_600_000;
const SECRET_PREFIX: &str = "whsec_";

/// Validates push settings and fills in the defaults. The pusher checks the allow list.
pub(super) fn push_settings(given: v1::PushSettings) -> Checked<PushSettings> {
    url(&given.url)?;
    within("concurrency", given.concurrency.into(), 0, CONCURRENCY_MAX)?;
    Ok(PushSettings {
        url: given.url,
        concurrency: if given.concurrency == 0 { CONCURRENCY_DEFAULT } else { given.concurrency },
        timeout_ms: match given.timeout_ms {
            0 => TIMEOUT_MS_DEFAULT,
            timeout_ms => within("timeout_ms", timeout_ms, TIMEOUT_MS_MIN, TIMEOUT_MS_MAX)?,
        },
        format: known::<v1::PushFormat>("format", given.format)?.into(),
        retry_after_max_ms: match given.retry_after_max_ms {
            0 => RETRY_AFTER_MS_DEFAULT,
            max_ms => within("retry_after_max_ms", max_ms, 1, RETRY_AFTER_MS_MAX)?,
        },
        secret: if given.secret.is_empty() { None } else { Some(secret(&given.secret)?) },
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
            invalid("url", "must not contain credentials, because other users can see it; set a signing secret instead")
        }
        Some(_) => Ok(()),
    }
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
        for (field, given) in [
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
