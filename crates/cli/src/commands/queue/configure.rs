//! `dwell queue declare` and `dwell queue update`.

use anyhow::{Context as _, bail};
use dwell_client::{Client, DeclaredQueueSettings, Error};
use serde_json::{Value, json};

use super::push::PushAction;
use super::settings::SettingsArguments;
use crate::output::{self, OutputFormat};

const SECRET_NOT_SHOWN: &str =
    "signing secret: not shown again; if you lack it, use `dwell queue update --push-rotate-secret`";

pub async fn declare(
    client: &Client,
    format: OutputFormat,
    queue: &str,
    version: u32,
    arguments: &SettingsArguments,
) -> anyhow::Result<()> {
    let settings = arguments.settings(&DeclaredQueueSettings::default())?.version(version);
    let declared = client.declare_queue(queue, arguments.push.declare(settings)?).await?;
    let state = if declared.created {
        "created"
    } else if declared.updated {
        "updated"
    } else if declared.superseded {
        "unchanged, because it has a higher version"
    } else {
        "already exists with the same settings"
    };
    let value = json!({
        "queue": queue,
        "created": declared.created,
        "updated": declared.updated,
        "superseded": declared.superseded,
    });
    let mut text = format!("queue {queue}: {state}");
    // The call that generated the secret may have been an attempt whose response was lost.
    if declared.push_secret.is_none() && arguments.push.expects_secret() {
        text = format!("{text}\n{SECRET_NOT_SHOWN}");
    }
    print(format, text, value, declared.push_secret, &declared.warnings)
}

pub async fn update(
    client: &Client,
    format: OutputFormat,
    queue: &str,
    arguments: &SettingsArguments,
    action: &PushAction,
) -> anyhow::Result<()> {
    let is_partial = arguments.is_partial() || arguments.push.needs_current(action);
    let current = if is_partial { declared_settings(client, queue).await? } else { Default::default() };
    let enables_push = current.push.is_none() && arguments.push.expects_secret();
    let (settings, secret) = arguments.push.update(arguments.settings(&current)?, action, current.push)?;
    if settings.is_empty() {
        bail!("no settings specified; see `dwell queue update --help`");
    }
    let result = client.update_queue(queue, settings).await;
    let updated = result.inspect_err(|error| print_unconfirmed(format, error, secret.as_deref()))?;
    let secret = secret.or(updated.push_secret);
    let mut text = format!("queue {queue}: updated");
    if secret.is_none() && enables_push {
        text = format!("{text}\n{SECRET_NOT_SHOWN}");
    }
    print(format, text, json!({ "queue": queue, "updated": true }), secret, &updated.warnings)
}

fn print(
    format: OutputFormat,
    mut text: String,
    mut value: Value,
    secret: Option<String>,
    warnings: &[String],
) -> anyhow::Result<()> {
    if let Some(secret) = secret {
        text = format!("{text}\nsigning secret (shown only once): {secret}");
        value["push_secret"] = json!(secret);
    }
    output::print_declared(format, &text, value, warnings)
}

/// Prints a generated secret that the queue may have stored despite `error`, because nobody could recover it.
fn print_unconfirmed(format: OutputFormat, error: &Error, secret: Option<&str>) {
    if let Some(secret) = secret.filter(|_| error.is_outcome_unknown()) {
        let text = format!("signing secret, if the change was applied: {secret}");
        // `error` is the more important one to report.
        output::print(format, text, json!({ "push_secret": secret })).ok();
    }
}

/// Returns the queue's own settings, without those that come from policies.
async fn declared_settings(client: &Client, name: &str) -> anyhow::Result<DeclaredQueueSettings> {
    let queue = match client.describe_queue(name).await {
        Err(error @ Error::PermissionDenied(_)) => {
            return Err(error).context("cannot read the current settings; pass all flags of each setting to change");
        }
        queue => queue?,
    };
    Ok(queue.own_settings.or(queue.settings).unwrap_or_default())
}
