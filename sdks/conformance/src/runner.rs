//! Operation dispatch and shared state.

use std::collections::HashMap;
use std::sync::Arc;

use anyhow::Context as _;
use dwell_client::{Client, Delivery, Handle};
use parking_lot::Mutex;
use serde_json::Value;

use crate::arguments::Arguments;
use crate::variable::Variable;
use crate::{calendar, client, message, queue, search};

/// The state shared by the operations of one scenario.
#[derive(Default)]
pub struct Runner {
    clients: Mutex<HashMap<String, Client>>,
    kept: Mutex<HashMap<String, Variable>>,
}

impl Runner {
    /// Runs an operation and returns its result as JSON.
    ///
    /// # Errors
    /// Fails if the operation is invalid or the client returns an error.
    pub async fn run(&self, mut arguments: Arguments) -> anyhow::Result<Value> {
        let name = arguments.text("as")?;
        let ack = arguments.flag("ack")?;
        let answer = self.dispatch(name.clone(), arguments).await?;
        if ack {
            self.message(&name)?.ack().await?;
        }
        Ok(answer)
    }

    async fn dispatch(&self, name: String, mut arguments: Arguments) -> anyhow::Result<Value> {
        let operation: String = arguments.take("do")?;
        let of = arguments.find("client")?.unwrap_or_else(|| "client".to_owned());
        match operation.split_once('.').unwrap_or((&operation, "")) {
            ("reset", _) => self.reset().await,
            ("connect", _) => {
                self.clients.lock().insert(of, client::connect(arguments)?);
                Ok(Value::Null)
            }
            ("close", _) => self.close(&of).await,
            ("consumer", method) => {
                let consumer = arguments.take::<String>("consumer")?;
                let Variable::Consumer { consumer, .. } = self.variable(&consumer)? else {
                    anyhow::bail!("`{consumer}` is not a consumer");
                };
                let (answer, kept) = message::consumer(method, &consumer, arguments).await?;
                self.set_variable(name, kept);
                Ok(answer)
            }
            ("message", method) => {
                let delivery = self.message(&arguments.take::<String>("message")?)?;
                message::settle(method, &delivery, arguments).await
            }
            ("queue", method) => {
                let located = arguments.find::<String>("message")?.map(|message| self.handle(&message)).transpose()?;
                let (answer, kept) = queue::queue(&self.client(&of)?, &of, method, located, arguments).await?;
                self.set_variable(name, kept);
                Ok(answer)
            }
            ("transaction", _) => {
                let acks: Vec<String> = arguments.take("acks")?;
                let acks: anyhow::Result<Vec<_>> = acks.iter().map(|ack| self.message(ack)).collect();
                client::transact(&self.client(&of)?, acks?, arguments).await
            }
            ("client", "search") => search::search(&self.client(&of)?, None, arguments).await,
            ("client", objects) => client::list(&self.client(&of)?, objects, arguments).await,
            ("calendar", method) => calendar::calendar(&self.client(&of)?, method, arguments).await,
            (kind, method) => client::other(&self.client(&of)?, kind, method, arguments).await,
        }
    }

    fn client(&self, name: &str) -> anyhow::Result<Client> {
        self.clients.lock().get(name).cloned().with_context(|| format!("unknown client `{name}`"))
    }

    fn variable(&self, name: &str) -> anyhow::Result<Variable> {
        self.kept.lock().get(name).cloned().with_context(|| format!("unknown variable `{name}`"))
    }

    fn set_variable(&self, name: String, kept: Option<Variable>) {
        if let Some(kept) = kept.filter(|_| !name.is_empty()) {
            self.kept.lock().insert(name, kept);
        }
    }

    fn message(&self, name: &str) -> anyhow::Result<Arc<Delivery>> {
        match self.variable(name)? {
            Variable::Message(delivery) => Ok(delivery),
            _ => anyhow::bail!("`{name}` is not a received message"),
        }
    }

    fn handle(&self, name: &str) -> anyhow::Result<Handle> {
        match self.variable(name)? {
            Variable::Message(delivery) => Ok(delivery.handle.clone()),
            Variable::Published(handle) => Ok(handle),
            Variable::Consumer { .. } => anyhow::bail!("`{name}` is not a message"),
        }
    }

    /// Drops a client and closes its consumers, so that their messages are requeued. The client shuts down when its
    /// last clone is dropped.
    async fn close(&self, of: &str) -> anyhow::Result<Value> {
        self.clients.lock().remove(of);
        let kept: Vec<Variable> = self.kept.lock().values().cloned().collect();
        for kept in kept {
            if let Variable::Consumer { client, consumer } = kept
                && client == of
                && let Some(consumer) = consumer.lock().await.take()
            {
                consumer.close().await?;
            }
        }
        Ok(Value::Null)
    }

    /// Closes all clients and clears all variables at the end of a scenario.
    async fn reset(&self) -> anyhow::Result<Value> {
        let clients: Vec<String> = self.clients.lock().keys().cloned().collect();
        for client in clients {
            // Ignore errors, because closing a consumer that has already failed only repeats the earlier error.
            let _ended = self.close(&client).await;
        }
        self.kept.lock().clear();
        Ok(Value::Null)
    }
}
