//! The reference model's implementation of exchanges, bindings and routing.

use std::collections::BTreeSet;

use dwell_machine::{
    Binding, Content, DeclareExchange, DeclareQueue, DeleteExchange, DestinationKind, ExchangeKind, HeaderType,
    PublishMessage, QueueKind, QueueSettings, Refusal, Reply, RoutingOverride,
    limits::{HOLDING_QUEUE_IDLE_MS, TARGETS_MAX},
};

use crate::model::queues::differ;
use crate::model::reference::Reference;

/// Returns a message's routing key followed by its additional keys.
pub fn keys<'a>(first: &'a str, additional: &'a [String]) -> Vec<&'a str> {
    std::iter::once(first).chain(additional.iter().map(String::as_str)).collect()
}

impl Reference {
    pub fn declare_exchange(&mut self, declare: &DeclareExchange) -> Result<Reply, Refusal> {
        let exchange = declare.exchange.clone();
        if let Some(there) = self.exchanges.get(&exchange) {
            if there.kind != declare.kind {
                return Err(Refusal::ExchangeDiffers { exchange, field: "kind" });
            }
            if there.alternate != declare.alternate {
                return Err(Refusal::ExchangeDiffers { exchange, field: "alternate" });
            }
            if differ(&there.declared_with, &declare.declared_with) {
                return Err(Refusal::ExchangeDiffers { exchange, field: "declared_with" });
            }
            if there.routes_when_due && declare.routes_when_due {
                self.hold_for(&exchange, 0);
            }
            return Ok(Reply::ExchangeDeclared { created: false });
        }
        if declare.routes_when_due {
            self.hold_for(&exchange, 0);
        }
        self.exchanges.insert(exchange, declare.clone());
        Ok(Reply::ExchangeDeclared { created: true })
    }

    /// Ensures that an exchange has an internal queue for its delayed messages, and sets that queue's idle TTL. Test
    /// workloads never modify the queue directly.
    fn hold_for(&mut self, exchange: &str, idle_ttl_ms: u64) {
        let queue = format!("{exchange}@delayed");
        let settings =
            QueueSettings { lease_timeout_ms: 30_000, dedupe_window_ms: 300_000, ..QueueSettings::default() };
        if self.find(&queue).is_err() {
            self.create(&DeclareQueue { queue: queue.clone(), settings, ..Default::default() }, QueueKind::Holding);
        }
        let now_ms = self.now_ms;
        let queue = self.queue_mut(self.find(&queue).expect("the holding queue was just declared"));
        queue.settings.idle_ttl_ms = idle_ttl_ms;
        queue.last_used_ms = now_ms;
    }

    /// Returns the internal queue that holds a delayed message until it is due, or `None` if the message is routed
    /// immediately.
    pub fn holding_queue(&self, message: &PublishMessage) -> Option<u64> {
        let is_for_later = if message.due_at_ms > 0 { message.due_at_ms > self.now_ms } else { message.delay_ms > 0 };
        let holds = self.exchange_of(message)?.routes_when_due && is_for_later;
        holds.then(|| self.find(&format!("{}@delayed", message.exchange)).expect("the holding queue should exist"))
    }

    /// Returns the exchange that routes a message, or `None` if the message targets a queue directly.
    fn exchange_of(&self, message: &PublishMessage) -> Option<&DeclareExchange> {
        self.exchanges.get(&message.exchange).filter(|_| {
            message.routing_override.as_ref().is_none_or(|routing_override| routing_override.queue.is_empty())
        })
    }

    pub fn delete_exchange(&mut self, delete: &DeleteExchange) -> Result<Reply, Refusal> {
        let exchange = delete.exchange.clone();
        self.find_exchange(&exchange)?;
        let bindings = self.bindings.values().filter(|binding| binding.exchange == exchange).count() as u64;
        if delete.if_unused && bindings > 0 {
            return Err(Refusal::ExchangeInUse { exchange, bindings });
        }
        self.remove_exchange(&exchange);
        Ok(Reply::Done)
    }

    fn remove_exchange(&mut self, exchange: &str) {
        if self.exchanges.remove(exchange).is_some_and(|gone| gone.routes_when_due) {
            self.hold_for(exchange, HOLDING_QUEUE_IDLE_MS);
        }
        self.unbind_where(|binding| {
            let leads_to = binding.destination_kind == DestinationKind::Exchange as i32;
            binding.exchange == exchange || leads_to && binding.destination == exchange
        });
    }

    /// Removes the matching bindings. Also deletes any auto-delete exchange that loses its last binding as a result.
    pub fn unbind_where(&mut self, is_going: impl Fn(&Binding) -> bool) {
        let sources: BTreeSet<String> = self.bindings.values().map(|binding| binding.exchange.clone()).collect();
        self.bindings.retain(|_, binding| !is_going(binding));
        for exchange in sources {
            let is_bound = self.bindings.values().any(|binding| binding.exchange == exchange);
            if !is_bound && self.exchanges.get(&exchange).is_some_and(|there| there.auto_delete) {
                self.remove_exchange(&exchange);
            }
        }
    }

    fn find_exchange(&self, name: &str) -> Result<&DeclareExchange, Refusal> {
        self.exchanges.get(name).ok_or_else(|| Refusal::ExchangeNotFound { exchange: name.into() })
    }

    fn find_ends(&self, binding: &Binding) -> Result<(), Refusal> {
        self.find_exchange(&binding.exchange)?;
        if binding.destination_kind == DestinationKind::Exchange as i32 {
            self.find_exchange(&binding.destination).map(|_| ())
        } else {
            self.find_target(&binding.destination).map(|_| ())
        }
    }

    /// Returns the ID of the queue that a routing key or a binding names.
    pub fn find_target(&self, name: &str) -> Result<u64, Refusal> {
        let id = self.find(name)?;
        if self.is_holding(id) { Err(Refusal::HoldingQueueTarget { queue: name.into() }) } else { Ok(id) }
    }

    pub fn bind(&mut self, binding: &Binding) -> Result<Reply, Refusal> {
        self.find_ends(binding)?;
        if self.bindings.values().any(|there| there == binding) {
            return Ok(Reply::Bound { created: false });
        }
        self.last_binding += 1;
        self.bindings.insert(self.last_binding, binding.clone());
        Ok(Reply::Bound { created: true })
    }

    pub fn unbind(&mut self, binding: &Binding) -> Result<Reply, Refusal> {
        self.find_ends(binding)?;
        let before = self.bindings.len();
        self.unbind_where(|there| there == binding);
        Ok(Reply::Unbound { existed: self.bindings.len() < before })
    }

    /// Returns the target queues of each message, or an error that fails the whole request.
    pub fn routes(&self, messages: &[PublishMessage]) -> Result<Vec<BTreeSet<u64>>, Refusal> {
        let route = |message: &PublishMessage| {
            if self.exchange_of(message).is_some_and(|exchange| exchange.internal) {
                return Err(Refusal::ExchangeIsInternal { exchange: message.exchange.clone() });
            }
            if let Some(queue) = self.holding_queue(message) {
                return Ok([queue].into());
            }
            let (additional_keys, queue) = match message.routing_override.as_deref() {
                Some(RoutingOverride { additional_keys, queue }) => (&additional_keys[..], &**queue),
                None => (&[][..], ""),
            };
            let (exchange, keys) = match queue {
                "" => (&*message.exchange, keys(&message.routing_key, additional_keys)),
                queue => ("", vec![queue]),
            };
            let content = &message.content;
            let targets = match self.route(exchange, &keys, content) {
                // With the `independent` flag, missing queues are ignored and the message goes to the remaining target
                // queues.
                Err(_) if message.independent => {
                    keys.iter().filter_map(|key| self.route(exchange, &[key], content).ok()).flatten().collect()
                }
                targets => targets?,
            };
            if targets.len() > TARGETS_MAX {
                return Err(Refusal::TooManyTargets { limit: TARGETS_MAX });
            }
            if targets.is_empty() && message.mandatory && !message.independent {
                let exchange = message.exchange.clone();
                let routing_key = message.routing_key.clone();
                return Err(Refusal::Unroutable { exchange, routing_key });
            }
            Ok(targets)
        };
        messages.iter().map(route).collect()
    }

    /// Returns the IDs of the queues that a message is routed to.
    pub fn route(&self, exchange: &str, keys: &[&str], content: &Content) -> Result<BTreeSet<u64>, Refusal> {
        if exchange.is_empty() {
            return keys.iter().map(|key| self.find_target(key)).collect();
        }
        self.find_exchange(exchange)?;
        let mut queues = BTreeSet::new();
        let mut gone_through = BTreeSet::new();
        let mut ahead = vec![exchange.to_owned()];
        while let Some(name) = ahead.pop() {
            let Some(exchange) = self.exchanges.get(&name) else { continue };
            if !gone_through.insert(name.clone()) {
                continue;
            }
            let leads = |binding: &&Binding| {
                binding.exchange == name && keys.iter().any(|key| matches(exchange, binding, key, content))
            };
            let found: Vec<&Binding> = self.bindings.values().filter(leads).collect();
            if found.is_empty() {
                ahead.push(exchange.alternate.clone());
            }
            for binding in found {
                if binding.destination_kind == DestinationKind::Exchange as i32 {
                    ahead.push(binding.destination.clone());
                } else {
                    queues.insert(self.find(&binding.destination)?);
                }
            }
        }
        Ok(queues)
    }
}

fn matches(exchange: &DeclareExchange, binding: &Binding, key: &str, content: &Content) -> bool {
    let has = |(name, value): (&String, &String)| {
        let own_type = content.header_types.get(name).copied().unwrap_or(HeaderType::Text.into());
        match binding.header_types.get(name) {
            Some(asked) if *asked == HeaderType::Void as i32 => content.headers.contains_key(name),
            asked => content.headers.get(name) == Some(value) && asked.is_none_or(|asked| *asked == own_type),
        }
    };
    match exchange.kind() {
        ExchangeKind::Direct => binding.routing_key == key,
        ExchangeKind::Fanout => true,
        ExchangeKind::ConsistentHash => unreachable!("the workload declares no consistent-hash exchanges"),
        ExchangeKind::Headers if binding.match_any => binding.headers.iter().any(has),
        ExchangeKind::Headers => binding.headers.iter().all(has),
        ExchangeKind::Topic => {
            let split = |text: &str| text.split('.').map(str::to_owned).collect::<Vec<String>>();
            words_match(&split(&binding.routing_key), &split(key))
        }
    }
}

fn words_match(pattern: &[String], words: &[String]) -> bool {
    match pattern.split_first() {
        None => words.is_empty(),
        Some((first, rest)) if first == "#" => (0..=words.len()).any(|skipped| words_match(rest, &words[skipped..])),
        Some((first, rest)) => {
            words.split_first().is_some_and(|(word, words)| (first == "*" || first == word) && words_match(rest, words))
        }
    }
}
