//! Planning a queue.

use anyhow::{Result, bail, ensure};
use dwell_client::Queue;
use dwell_proto::v1;
use dwell_server::precheck::{self, IMMUTABLE_SETTINGS, SettingDifference};

use super::Planner;
use crate::object::Action;
use crate::secrets;
use crate::state::own_settings;

impl Planner {
    pub(super) fn queue(&mut self, name: &str, wanted: &v1::QueueSettings) -> Result<Action> {
        precheck::queue(name, wanted)?;
        self.check_calendar(&wanted.calendar)?;
        let existing = self.state.queues.get(name);
        check_secrets(existing, wanted)?;

        let Some(existing) = existing else {
            let queue = Queue { name: name.to_owned(), settings: Some(wanted.clone()), ..Queue::default() };
            self.state.queues.insert(name.to_owned(), queue);
            return Ok(Action::Create);
        };
        if self.version.is_none() {
            let Some(field) = precheck::queue_conflict(existing, wanted) else { return Ok(Action::Keep) };
            bail!("it already exists with a different `{field}`; update or delete the queue");
        }

        // As on the server, a declaration may match either the queue or its previous declaration.
        let own = own_settings(existing);
        let from_own = precheck::queue_differences(&own, wanted)?;
        let declared = existing.original_settings.as_ref().unwrap_or(&own);
        let changes = if from_own.is_empty() { Vec::new() } else { precheck::queue_differences(declared, wanted)? };
        check_immutable(&own, wanted, &changes)?;
        if !changes.is_empty() {
            return self.update(existing.version, changes.iter().map(describe).collect());
        }

        if !from_own.is_empty() {
            let kept: Vec<String> = from_own.iter().map(describe).collect();
            let kept = kept.join("; ");
            self.warnings
                .push(format!("queue {name}: an update is kept, until `dwell queue update` reverts it ({kept})"));
        }
        if wanted.push.as_ref().is_some_and(secrets::are_given) {
            return self.update_hidden(existing.version, "push secrets");
        }
        Ok(Action::Keep)
    }
}

/// Refuses push settings whose secrets are neither in the file nor in the queue. The server would generate a signing
/// secret and return it only once, and `dwell apply` never prints one.
fn check_secrets(existing: Option<&Queue>, wanted: &v1::QueueSettings) -> Result<()> {
    let Some(push) = &wanted.push else { return Ok(()) };
    let is_signed = existing.is_some_and(|queue| queue.push_signed);
    ensure!(
        is_signed || push.unsigned || !push.secret.is_empty(),
        "it has no signing secret; set `push.secret` to `{{env: NAME}}` or `{{file: PATH}}`, or set `push.unsigned`"
    );
    ensure!(
        existing.is_some() || !secrets::are_omitted(push),
        "a new queue needs the query of `push.url` and every value of `push.headers`"
    );
    Ok(())
}

fn check_immutable(own: &v1::QueueSettings, wanted: &v1::QueueSettings, changes: &[SettingDifference]) -> Result<()> {
    // The server chooses a missing type, and derives the overflow option from a change of the setting.
    let fits = |wanted: v1::AmqpSettings, own: v1::AmqpSettings| {
        let queue_type = if wanted.queue_type == 0 { own.queue_type } else { wanted.queue_type };
        own == v1::AmqpSettings { queue_type, overflow: own.overflow, ..wanted }
    };
    let amqp_fits = wanted.amqp.is_none_or(|wanted| own.amqp.is_some_and(|own| fits(wanted, own)));

    let immutable = changes.iter().map(|change| change.field).find(|field| IMMUTABLE_SETTINGS.contains(field));
    match immutable.or((!amqp_fits).then_some("amqp")) {
        Some(field) => bail!("its `{field}` cannot change; use another name, or delete the queue"),
        None => Ok(()),
    }
}

fn describe(SettingDifference { field, current, requested }: &SettingDifference) -> String {
    match field.trim_end_matches("_ms") {
        // The URL may come from a secret.
        "push" => "push: differs".to_owned(),
        field => format!("{field}: {current} -> {requested}"),
    }
}
