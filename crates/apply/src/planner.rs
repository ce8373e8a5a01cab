//! Decides what each object needs, without changing the cluster.
//!
//! The user's permissions and the namespace's quotas are left to the server, which enforces them in a real run.

mod calendar;
mod queue;
mod schedule;

use std::num::NonZeroU32;

use anyhow::{Result, bail, ensure};
use dwell_client::{Binding, Exchange, ExchangeKind, ExchangeSettings, Policy, Queue};
use dwell_server::precheck::{self, POLICIES_MAX};

use crate::forms;
use crate::json::{differences, tidy};
use crate::object::{Action, Object};
use crate::state::{NamespaceState, holding_queue};

/// Plans objects one by one. Each new object is added to the state, so that later decisions account for it.
#[derive(Debug, Default)]
pub struct Planner {
    /// The namespace, with the objects that are planned so far.
    pub state: NamespaceState,
    /// One warning for each difference that is left as it is.
    pub warnings: Vec<String>,
    /// The version with which objects are updated, or `None` to leave existing objects unchanged.
    version: Option<u32>,
    now_ms: u64,
}

impl Planner {
    /// Returns a planner of policies, exchanges, queues and bindings that only creates what is missing.
    pub fn without_updates(state: NamespaceState) -> Planner {
        Planner { state, ..Planner::default() }
    }

    /// Returns a planner that also updates objects whose version is lower than `version`.
    pub(crate) fn with_updates(state: NamespaceState, version: u32, now_ms: u64) -> Planner {
        Planner { state, warnings: Vec::new(), version: Some(version), now_ms }
    }

    /// Returns what an object needs.
    ///
    /// # Errors
    /// Fails if the object is invalid, or differs from the existing one and cannot replace it.
    pub fn decide(&mut self, object: &Object) -> Result<Action> {
        match object {
            Object::Calendar(name, definition) => self.calendar(name, definition),
            Object::Policy(policy) => self.policy(policy),
            Object::Exchange(name, settings) => self.exchange(name, settings),
            Object::Queue(name, settings) => self.queue(name, settings.values()),
            Object::Binding(binding) => self.binding(binding),
            Object::Schedule { name, definition, paused } => self.schedule(name, definition, *paused),
        }
    }

    /// Plans the update of an object that has the version `current`.
    fn update(&self, current: u32, changes: Vec<String>) -> Result<Action> {
        ensure!(
            self.version.is_some_and(|version| version > current),
            "it has version {current} and differs ({}); raise the file's `version` above {current}",
            changes.join("; ")
        );
        Ok(Action::Update(changes))
    }

    /// Plans an object whose only possible differences are in values that the server does not report.
    fn update_hidden(&self, current: u32, values: &str) -> Result<Action> {
        if self.version == Some(current) {
            return Ok(Action::Verify);
        }
        self.update(current, vec![format!("{values}: cannot be compared")])
    }

    /// Checks the calendar of a queue or a schedule. An empty name means none.
    fn check_calendar(&self, name: &str) -> Result<()> {
        let exists = name.is_empty() || self.state.calendars.contains_key(name);
        ensure!(exists, "calendar {name} is not in the namespace, and the file does not create it");
        Ok(())
    }

    fn policy(&mut self, policy: &Policy) -> Result<Action> {
        let Some(existing) = self.state.policy(&policy.name, policy.operator) else {
            precheck::policy(policy)?;
            let policies = &mut self.state.policies.policies;
            ensure!(policies.len() < POLICIES_MAX, "the namespace has reached the limit of {POLICIES_MAX} policies");
            policies.push(policy.clone());
            return Ok(Action::Create);
        };

        let changes = differences(&tidy(forms::Policy::of(existing)), &tidy(forms::Policy::of(policy)));
        if changes.is_empty() {
            return Ok(Action::Keep);
        }
        if self.version.is_none() {
            let name = &policy.name;
            self.warnings.push(format!("policy {name}: already exists with a different definition, which is kept"));
            return Ok(Action::Keep);
        }
        precheck::policy(policy)?;
        Ok(Action::Update(changes))
    }

    fn exchange(&mut self, name: &str, settings: &ExchangeSettings) -> Result<Action> {
        let request = settings.clone().into_request(name);
        precheck::exchange(&request)?;
        let mut exchange = Exchange {
            name: request.exchange,
            kind: request.kind,
            alternate: request.alternate,
            auto_delete: request.auto_delete,
            internal: request.internal,
            routes_when_due: request.routes_when_due,
            hash_header: request.hash_header,
            hash_property: request.hash_property,
            ..Exchange::default()
        };

        if let Some(existing) = self.state.exchanges.get(name) {
            if self.version.is_none() {
                // For an import, only what affects routing has to match.
                exchange.auto_delete = existing.auto_delete;
                exchange.internal = existing.internal;
            }
            let changes = differences(&tidy(forms::Exchange::of(existing)), &tidy(forms::Exchange::of(&exchange)));
            ensure!(
                changes.is_empty(),
                "it already exists and cannot change ({}); use another name, or delete the exchange",
                changes.join("; ")
            );
            return Ok(Action::Keep);
        }

        if exchange.routes_when_due {
            let holding = holding_queue(name);
            let new = Queue { name: holding.clone(), is_holding_queue: true, ..Queue::default() };
            let queue = self.state.queues.entry(holding).or_insert(new);
            ensure!(queue.is_holding_queue, "the name of its holding queue, {}, is in use", queue.name);
        }
        self.state.exchanges.insert(name.to_owned(), exchange);
        Ok(Action::Create)
    }

    fn binding(&mut self, binding: &Binding) -> Result<Action> {
        if self.state.has_binding(binding) {
            return Ok(Action::Keep);
        }

        precheck::binding(binding.clone().into())?;
        if let Some(end) = self.state.missing_end(binding) {
            bail!("{end} is not in the namespace, and the file does not create it");
        }
        let source = self.state.exchanges.get(&binding.exchange);
        if source.is_some_and(|source| source.kind() == ExchangeKind::ConsistentHash) {
            let key = &binding.routing_key;
            ensure!(key.parse::<NonZeroU32>().is_ok(), "its key must be a weight from 1 to {} (got `{key}`)", u32::MAX);
        }

        self.state.add_binding(binding.clone());
        Ok(Action::Create)
    }
}
