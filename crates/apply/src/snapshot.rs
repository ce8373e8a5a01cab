//! Writes the current state of a namespace as a file.

use std::time::SystemTime;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use dwell_client::{Client, ExclusiveOwner, Queue};
use dwell_http::resources::{CalendarDefinition, QueueSettings, ScheduleDefinition};
use dwell_proto::api::reserved_names::REPLY_QUEUE_PREFIX;
use dwell_proto::settings::{FIELDS, copy};
use dwell_proto::v1;
use dwell_proto::v1::binding::Destination;
use dwell_server::precheck;
use serde_json::{Value, json};

use crate::file::{Document, File};
use crate::forms::{Amqp, Binding, Exchange, Policy};
use crate::json::tidy;
use crate::plan::Plan;
use crate::secrets::{self, Secret};
use crate::state::{NamespaceState, declaration, own_settings};

/// A namespace in the form of a file.
#[derive(Debug)]
pub struct Export {
    /// The file, in YAML.
    pub text: String,
    /// The file, in JSON.
    pub json: Value,
    /// The push queues whose secrets must be added before the file can create them elsewhere.
    pub queues_with_secrets: Vec<String>,
    /// The calendars whose holidays must be imported again after the file has created them elsewhere.
    pub calendars_with_imports: Vec<String>,
}

/// Returns the objects that the user may see in the client's namespace, as a file named `name`. Applying that file
/// changes no object.
///
/// # Errors
/// Fails if a request fails, or if an object cannot be written exactly.
pub async fn export(client: &Client, name: &str) -> Result<Export> {
    let record = client.find_file(name).await.with_context(|| format!("cannot read the version of file {name}"))?;
    let applied_version = record.map_or(0, |record| record.version);
    write(NamespaceState::read_all(client).await?, name, applied_version, SystemTime::now())
}

pub fn write(state: NamespaceState, name: &str, applied_version: u32, now: SystemTime) -> Result<Export> {
    // With this version, an edited copy of the file can update every object.
    let queues = state.queues.values().map(|queue| queue.version);
    let schedules = state.schedules.values().map(|schedule| schedule.version);
    let calendars = state.calendars.values().map(|calendar| calendar.version);
    let version = queues.chain(schedules).chain(calendars).fold(applied_version, u32::max).saturating_add(1);

    let document = Document { name: name.to_owned(), version, ..document_of(&state)? };
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    let text = serde_saphyr::to_string_with_options(&document, options).map_err(|error| anyhow!("{error}"))?;

    let has_secrets = |queue: &&Queue| own_settings(queue).push.as_ref().is_some_and(secrets::are_omitted);
    let queues_with_secrets = state.queues.values().filter(has_secrets).map(|queue| queue.name.clone()).collect();
    let has_imports = |calendar: &&v1::Calendar| calendar.imported.as_ref().is_some_and(|it| !it.dates.is_empty());
    let calendars_with_imports = state.calendars.values().filter(has_imports).map(|it| it.name.clone()).collect();
    check_round_trip(&text, state, now)?;
    Ok(Export { text, json: json!(document), queues_with_secrets, calendars_with_imports })
}

fn document_of(state: &NamespaceState) -> Result<Document> {
    let mut document = Document::default();
    for (name, calendar) in &state.calendars {
        document.calendars.insert(name.clone(), tidy(CalendarDefinition::from(declaration(calendar))));
    }
    for policy in &state.policies.policies {
        let section = if policy.operator { &mut document.operator_policies } else { &mut document.policies };
        section.insert(policy.name.clone(), tidy(Policy::of(policy)));
    }
    for (name, exchange) in &state.exchanges {
        document.exchanges.insert(name.clone(), tidy(Exchange::of(exchange)));
    }
    for queue in state.queues.values().filter(|queue| can_be_declared(queue)) {
        document.queues.insert(queue.name.clone(), queue_form(queue));
    }

    for binding in state.bindings() {
        if !matches!(&binding.destination, Destination::Queue(queue) if !document.queues.contains_key(queue)) {
            document.bindings.push(tidy(Binding::of(binding.clone())));
        }
    }
    for (name, schedule) in &state.schedules {
        ensure!(!schedule.content_hidden, "writing the message of schedule {name} requires browse permission on it");
        let mut form = json!(ScheduleDefinition::from(schedule.definition.clone().unwrap_or_default()));
        form["paused"] = json!(schedule.paused);
        document.schedules.insert(name.clone(), tidy(form));
    }
    Ok(document)
}

/// Returns `false` for a queue that belongs to an exchange or to a connection.
fn can_be_declared(queue: &Queue) -> bool {
    let is_exclusive = queue.exclusive_owner() != ExclusiveOwner::Unspecified;
    !queue.is_holding_queue && !is_exclusive && !queue.name.starts_with(REPLY_QUEUE_PREFIX)
}

/// Returns a queue's own settings, without those that have their default value.
fn queue_form(queue: &Queue) -> Value {
    let mut settings = own_settings(queue);
    for field in FIELDS {
        let mut shorter = settings.clone();
        copy(field, &v1::QueueSettings::default(), &mut shorter);
        if shorter != settings && precheck::queue_differences(&settings, &shorter).is_ok_and(|found| found.is_empty()) {
            settings = shorter;
        }
    }

    let amqp = settings.amqp.map(|amqp| Amqp::of(amqp, &queue.declared_with));
    let mut form = json!(QueueSettings::from(settings));
    form["amqp"] = json!(amqp);
    tidy(form)
}

/// Fails unless applying `text` would leave every object as it is.
fn check_round_trip(text: &str, state: NamespaceState, now: SystemTime) -> Result<()> {
    let file = File::parse(text, &|_: &Secret| bail!("an export names no secret")).context("cannot write the file")?;
    let plan = Plan::new(&file, state, None, false, now)?;
    match plan.iter().flat_map(|plan| &plan.steps).find(|step| !step.is_unchanged()) {
        Some(step) => bail!("{} has a definition that a file cannot express", step.id),
        None => Ok(()),
    }
}
