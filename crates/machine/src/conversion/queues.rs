//! Converts queues, their push settings and their bindings.

use std::collections::{BTreeMap, BTreeSet};

use super::change::Change;
use super::rows::Rows;
use crate::apply::message::gate;
use crate::apply::step::Step;
use crate::command::{
    Binding, COMMAND_FORMAT, DestinationKind, EndpointCredentials, HOLDING_QUEUE_SUFFIX, PushFormat, PushSettings,
    hide_query,
};
use crate::limits::HOLDING_QUEUE_IDLE_MS;
use crate::record::{ExchangeRecord, QueueKind, QueueRecord};
use crate::state::State;
use crate::store::{ReadExt, Store, StoreError, Table, WriteExt, decode};

pub(super) fn convert<S: Store, E: From<StoreError>>(rows: &mut Rows<'_, S, E>) -> Result<Vec<Change>, E> {
    let mut delayed_exchanges = BTreeSet::new();
    rows.store.for_each_by_id(Table::Exchanges, |_, row: ExchangeRecord| {
        delayed_exchanges.extend(row.declaration.routes_when_due.then_some(row.declaration.exchange));
        Ok(())
    })?;

    let mut changes = Vec::new();
    rows.visit(Table::Queues, |store, row_key, value| {
        let mut queue: QueueRecord = decode(Table::Queues, value)?;
        queue.has_had_consumer = queue.last_served != 0;

        let change = [convert_kind(&mut queue, &delayed_exchanges), convert_push(&mut queue)];
        changes.extend(change.into_iter().flatten().filter(|_| !queue.deleted));
        store.put_record(Table::Queues, row_key, &queue);
        Ok(())
    })?;

    rows.visit(Table::Bindings, |store, row_key, value| {
        let binding: Binding = decode(Table::Bindings, value)?;
        if binding.destination_kind() == DestinationKind::Queue && binding.destination.ends_with(HOLDING_QUEUE_SUFFIX) {
            store.delete(Table::Bindings, row_key);
            changes.push(Change::BindingRemoved { exchange: binding.exchange, queue: binding.destination });
        }
        Ok(())
    })?;
    Ok(changes)
}

/// Marks a holding queue as such. 0.3.0 went by the name alone, which also decided the layout of the queue's rows.
fn convert_kind(queue: &mut QueueRecord, delayed_exchanges: &BTreeSet<String>) -> Option<Change> {
    let exchange = queue.name.strip_suffix(HOLDING_QUEUE_SUFFIX)?.to_owned();
    queue.set_kind(QueueKind::Holding);

    if delayed_exchanges.contains(&exchange) {
        return Some(Change::HeldRecall { exchange });
    }
    let has_outlived_exchange = queue.settings.idle_ttl_ms == HOLDING_QUEUE_IDLE_MS;
    (!has_outlived_exchange).then(|| Change::ReservedName { queue: queue.name.clone() })
}

/// Keeps a queue's requests as they were, although the defaults have changed, and moves the URL's query out of sight.
fn convert_push(queue: &mut QueueRecord) -> Option<Change> {
    let is_unsigned = queue.push.as_ref().is_none_or(|record| record.secrets.is_empty());
    if let Some((record, push)) = queue.push.as_mut().zip(queue.settings.push.as_ref()) {
        let query = push.url.split_once('?').map_or("", |(_, query)| query).to_owned();
        record.credentials = EndpointCredentials { query, ..EndpointCredentials::default() }.if_any();
    }

    let own_settings = queue.policies.as_mut().map(|policies| &mut policies.own_settings);
    let copies = [Some(&mut queue.settings), queue.declared.as_deref_mut(), own_settings];
    for push in copies.into_iter().flatten().filter_map(|settings| settings.push.as_deref_mut()) {
        convert_push_settings(push, is_unsigned);
    }

    let is_raw = queue.settings.push.as_ref()?.format() == PushFormat::Raw;
    is_unsigned.then(|| Change::UnsignedPush { queue: queue.name.clone(), is_raw })
}

fn convert_push_settings(push: &mut PushSettings, is_unsigned: bool) {
    // A hidden query must not be empty.
    push.url = match push.url.split_once('?') {
        Some((start, "")) => start.to_owned(),
        _ => hide_query(&push.url),
    };

    push.unsigned = is_unsigned;
    // A declaration now always has a format, and must find the same one here.
    if push.format() == PushFormat::Unspecified {
        push.set_format(if is_unsigned { PushFormat::Raw } else { PushFormat::Envelope });
    }
}

/// Gives each paused queue its closed gate, whose opening resumes the deliveries.
pub(super) fn close_paused<S: Store, E: From<StoreError>>(rows: &mut Rows<'_, S, E>) -> Result<(), E> {
    let mut state = State::load(rows.store, COMMAND_FORMAT)?;
    let queue_ids: Vec<u64> = state.queues.names().values().copied().collect();

    let (mut step, _) = Step::new(&mut state, rows.store);
    for queue_id in queue_ids {
        gate::update(&mut step, queue_id);
    }
    state.flush(rows.store)?;
    rows.commit()
}

/// Names the push queues among those for which messages set `headers`. Only the operator can decide to allow them.
pub(super) fn unlisted_push_headers<S: Store, E: From<StoreError>>(
    rows: &Rows<'_, S, E>,
    mut headers: BTreeMap<String, BTreeSet<String>>,
) -> Result<Vec<Change>, E> {
    let mut changes = Vec::new();
    rows.store.for_each_by_id(Table::Queues, |_, queue: QueueRecord| {
        if !queue.deleted
            && queue.push.is_some()
            && let Some(headers) = headers.remove(&queue.name)
        {
            changes.push(Change::UnlistedPushHeaders { queue: queue.name, headers: Vec::from_iter(headers) });
        }
        Ok(())
    })?;
    Ok(changes)
}
