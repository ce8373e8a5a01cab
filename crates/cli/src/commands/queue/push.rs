//! Command-line options for HTTP push and its signing secrets.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use dwell_client::{PushFormat, PushSettings, QueueSettings};

use super::sections;
use crate::arguments::one_of;
use crate::time::parse_duration;

#[derive(Debug, Default, PartialEq, Eq, Args)]
pub struct PushArguments {
    /// Post each due message to this URL, with your permissions; the first use prints a signing secret
    #[arg(long, value_name = "URL")]
    push_url: Option<String>,
    /// Maximum number of push requests in progress [server default: 16]
    #[arg(long, value_name = "NUMBER")]
    push_concurrency: Option<u32>,
    /// Time limit of each push request [server default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    push_timeout: Option<Duration>,
    /// Format of the request body [server default: envelope]
    #[arg(long, value_name = "FORMAT", value_parser = one_of::<PushFormat>())]
    push_format: Option<PushFormat>,
    /// Longest delay that a Retry-After header can request, for a message or the queue [server default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    push_retry_after_max: Option<Duration>,
    /// Sign with the secret (whsec_...) in this file instead of a generated one
    #[arg(long, value_name = "FILE")]
    push_secret_file: Option<PathBuf>,
    /// Send push requests without a signature
    #[arg(long, value_name = "true|false", hide_possible_values = true)]
    #[arg(num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    push_unsigned: Option<bool>,
    /// Send the HTTP headers in this file, one `NAME: VALUE` per line; the values cannot be read back
    #[arg(long, value_name = "FILE")]
    push_headers_file: Option<PathBuf>,
    /// HTTP headers that messages may set, separated by commas [server default: none]
    #[arg(long, value_name = "NAMES")]
    push_message_headers: Option<String>,
}

/// The options that apply only to an existing push queue.
#[derive(Debug, Default, PartialEq, Eq, Args)]
#[group(multiple = false)]
pub struct PushAction {
    /// Sign with both a new secret and the current one, until --push-end-rotation
    #[arg(long, help_heading = sections::PUSH)]
    push_rotate_secret: bool,
    /// Stop signing with the previous secret
    #[arg(long, help_heading = sections::PUSH)]
    push_end_rotation: bool,
    /// Stop pushing and delete the secrets; messages stay in the queue
    #[arg(long, help_heading = sections::PUSH, conflicts_with = "PushArguments")]
    no_push: bool,
}

/// Queue settings, and the new secret of a rotation. The server generates only a queue's first secret, because a retried
/// rotation must repeat the same one.
pub type WithSecret = (QueueSettings, Option<String>);

impl PushArguments {
    /// Returns `true` if the result of these options and `action` depends on the queue's current settings.
    pub fn needs_current(&self, action: &PushAction) -> bool {
        *self != Self::default() || action.push_rotate_secret || action.push_end_rotation
    }

    /// Returns `true` if the options set a URL, and leave its signing secret to the server.
    pub fn expects_secret(&self) -> bool {
        self.push_url.is_some() && self.push_secret_file.is_none() && self.push_unsigned != Some(true)
    }

    /// Adds the options to a declaration.
    pub fn declare(&self, settings: QueueSettings) -> anyhow::Result<QueueSettings> {
        Ok(if *self == Self::default() { settings } else { settings.push(self.merge(None)?) })
    }

    /// Adds the options to an update. Omitted ones are taken from `current`.
    pub fn update(
        &self,
        settings: QueueSettings,
        action: &PushAction,
        current: Option<PushSettings>,
    ) -> anyhow::Result<WithSecret> {
        if !self.needs_current(action) {
            return Ok((if action.no_push { settings.without_push() } else { settings }, None));
        }
        let mut push = self.merge(current)?;
        let mut generated = None;
        if action.push_rotate_secret {
            // A third secret would displace the first, which may be the only one that the endpoint knows.
            ensure!(!push.keep_previous_secret, "a rotation is in progress; end it with --push-end-rotation first");
            ensure!(!push.unsigned, "the queue has no secret to rotate; get one with --push-unsigned=false");
            push.keep_previous_secret = true;
            if push.secret.is_empty() {
                push.secret = format!("whsec_{}", STANDARD.encode(rand::random::<[u8; 32]>()));
                generated = Some(push.secret.clone());
            }
        } else if action.push_end_rotation || push.unsigned || !push.secret.is_empty() {
            push.keep_previous_secret = false;
        }
        Ok((settings.push(push), generated))
    }

    fn merge(&self, current: Option<PushSettings>) -> anyhow::Result<PushSettings> {
        if current.is_none() && self.push_url.is_none() {
            bail!("the other --push options require --push-url");
        }
        let current = current.unwrap_or_default();
        let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        Ok(PushSettings {
            url: self.push_url.clone().unwrap_or(current.url),
            concurrency: self.push_concurrency.unwrap_or(current.concurrency),
            timeout_ms: self.push_timeout.map_or(current.timeout_ms, millis),
            format: self.push_format.map_or(current.format, i32::from),
            retry_after_max_ms: self.push_retry_after_max.map_or(current.retry_after_max_ms, millis),
            secret: self.push_secret_file.as_deref().map(read_secret).transpose()?.unwrap_or_default(),
            keep_previous_secret: current.keep_previous_secret,
            take_ownership: self.push_url.is_some(),
            unsigned: self.push_unsigned.unwrap_or(current.unsigned && self.push_secret_file.is_none()),
            headers: self.push_headers_file.as_deref().map(read_headers).transpose()?.unwrap_or(current.headers),
            message_headers: self.push_message_headers.as_deref().map_or(current.message_headers, split_names),
        })
    }
}

fn split_names(names: &str) -> Vec<String> {
    names.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Reads headers from a file, which keeps their values out of the process list and the shell's history.
fn read_headers(path: &Path) -> anyhow::Result<BTreeMap<String, String>> {
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    let mut headers = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let place = format!("line {number} of {}", path.display());
        // The API would take an empty value to mean the current one.
        let header = line.split_once(':').filter(|(_, value)| !value.trim().is_empty());
        let (name, value) = header.with_context(|| format!("{place} must have the form `NAME: VALUE`"))?;
        ensure!(headers.insert(name.trim().to_owned(), value.trim().to_owned()).is_none(), "{place} repeats a header");
    }
    Ok(headers)
}

fn read_secret(path: &Path) -> anyhow::Result<String> {
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    // The API would take an empty secret to mean the current one.
    ensure!(!text.trim().is_empty(), "{} is empty; it must contain a secret that starts with whsec_", path.display());
    Ok(text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCommand {
        #[command(flatten)]
        push: PushArguments,
        #[command(flatten)]
        action: PushAction,
    }

    fn pushing(keep_previous_secret: bool) -> PushSettings {
        PushSettings { url: "https://a/".into(), concurrency: 3, keep_previous_secret, ..Default::default() }
    }

    fn update(line: &str, current: Option<PushSettings>) -> anyhow::Result<(Option<PushSettings>, Option<String>)> {
        let command = TestCommand::try_parse_from(std::iter::once("line").chain(line.split_whitespace()))?;
        let (settings, generated) = command.push.update(QueueSettings::default(), &command.action, current)?;
        assert!(!settings.is_empty());
        Ok((settings.values().push.clone(), generated))
    }

    #[test]
    fn a_headers_file_replaces_all_headers_and_other_options_keep_them() {
        let with =
            |name: &str, value: &str| PushSettings { headers: [(name.into(), value.into())].into(), ..pushing(false) };
        let file = tempfile::NamedTempFile::new().unwrap();
        let line = format!("--push-headers-file {}", file.path().display());
        assert_eq!(update(&line, Some(with("old", ""))).unwrap().0, Some(pushing(false)));
        std::fs::write(file.path(), "Authorization: Basic a:b\r\n\n").unwrap();
        assert_eq!(update(&line, Some(with("old", ""))).unwrap().0, Some(with("Authorization", "Basic a:b")));
        std::fs::write(file.path(), "private").unwrap();
        assert!(!update(&line, Some(pushing(false))).unwrap_err().to_string().contains("private"));
        let listing = PushSettings { message_headers: vec!["a".into(), "b".into()], ..with("old", "") };
        assert_eq!(update("--push-message-headers a,b", Some(with("old", ""))).unwrap().0, Some(listing));
    }

    #[test]
    fn the_first_secret_is_left_to_the_server() {
        assert_eq!(update("--push-url https://b/", None).unwrap().1, None);
        let moved = PushSettings { url: "https://b/".into(), take_ownership: true, ..pushing(true) };
        assert_eq!(update("--push-url https://b/", Some(pushing(true))).unwrap(), (Some(moved), None));
    }

    #[test]
    fn a_rotation_keeps_the_previous_secret_until_it_ends() {
        let (push, generated) = update("--push-rotate-secret", Some(pushing(false))).unwrap();
        assert_eq!(push, Some(PushSettings { secret: generated.unwrap(), ..pushing(true) }));
        assert!(update("--push-rotate-secret", Some(pushing(true))).is_err());
        assert_eq!(update("--push-end-rotation", Some(pushing(true))).unwrap(), (Some(pushing(false)), None));
    }

    #[test]
    fn a_secret_file_replaces_all_secrets_and_is_not_printed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let line = format!("--push-secret-file {}", file.path().display());
        assert!(update(&line, Some(pushing(true))).is_err());
        std::fs::write(file.path(), "whsec_AAAA\n").unwrap();
        let replaced = PushSettings { secret: "whsec_AAAA".into(), ..pushing(false) };
        assert_eq!(update(&line, Some(pushing(true))).unwrap(), (Some(replaced), None));
    }

    #[test]
    fn push_options_need_a_url() {
        assert_eq!(update("--no-push", Some(pushing(false))).unwrap(), (None, None));
        for line in ["--push-timeout 1s", "--push-rotate-secret", "--no-push --push-url https://a/"] {
            assert!(update(line, None).is_err(), "{line}");
        }
    }
}
