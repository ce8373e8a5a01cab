//! Operations on clients, exchanges, schedules and users.

use std::sync::Arc;

use dwell_client::{
    Binding, Client, ClientOptions, Delivery, ExchangeSettings, Permission, ScheduleDefinition, Transaction,
};
use serde_json::Value;

use crate::arguments::Arguments;
use crate::queue::outgoing;
use crate::responses;

/// Creates a client for the addresses in the `servers` argument.
pub fn connect(mut arguments: Arguments) -> anyhow::Result<Client> {
    let servers: Vec<String> = arguments.take("servers")?;
    let mut options = ClientOptions::default().follow_leader(arguments.find("follow_leader")?.unwrap_or(true));
    if let Some(timeout) = arguments.duration("timeout")? {
        options = options.retry_deadline(timeout);
    }
    if let Some(namespace) = arguments.find::<String>("namespace")? {
        options = options.namespace(namespace);
    }
    if let Some(user) = arguments.find::<String>("user")? {
        options = options.login(user, arguments.take::<String>("password")?);
    }
    if let Some(file) = arguments.find::<String>("token_file")? {
        options = options.token_file(file);
    }
    arguments.end()?;
    Ok(Client::connect_with(servers, options)?)
}

/// Acknowledges and publishes messages in one transaction. Returns the number of messages stored.
pub async fn transact(client: &Client, acks: Vec<Arc<Delivery>>, mut arguments: Arguments) -> anyhow::Result<Value> {
    let mut transaction = acks.iter().fold(Transaction::new(), |transaction, ack| transaction.ack(ack));
    for mut message in arguments.take::<Vec<Arguments>>("messages")? {
        let queue: String = message.take("queue")?;
        transaction = transaction.publish(outgoing(&queue, &mut message)?);
        message.end()?;
    }
    arguments.end()?;
    Ok(responses::stored(&client.transact(transaction).await?))
}

/// Lists the queues, schedules or calendars whose names start with the `prefix` argument.
pub async fn list(client: &Client, objects: &str, mut arguments: Arguments) -> anyhow::Result<Value> {
    let prefix = arguments.text("prefix")?;
    arguments.end()?;
    let answer: Value = match objects {
        "queues" => client.list_queues(prefix).await?.iter().map(responses::queue).collect(),
        "schedules" => client.list_schedules(prefix).await?.iter().map(responses::schedule).collect(),
        "calendars" => client.list_calendars(prefix).await?.iter().map(responses::calendar).collect(),
        _ => anyhow::bail!("unsupported operation: client.{objects}"),
    };
    Ok(answer)
}

/// Runs an operation on an exchange, schedule or user.
pub async fn other(client: &Client, kind: &str, method: &str, mut arguments: Arguments) -> anyhow::Result<Value> {
    let name: String = arguments.take(kind)?;
    let answer = match (kind, method) {
        ("exchange", "declare") => {
            let settings = match &*arguments.take::<String>("kind")? {
                "direct" => ExchangeSettings::direct(),
                "topic" => ExchangeSettings::topic(),
                "fanout" => ExchangeSettings::fanout(),
                _ => ExchangeSettings::headers(),
            };
            arguments.end()?;
            client.declare_exchange(name, settings).await?;
            Value::Null
        }
        ("exchange", "bind") => {
            let binding = Binding::to_queue(name, arguments.take::<String>("queue")?);
            let binding = binding.routing_key(arguments.text("routing_key")?);
            arguments.end()?;
            client.bind(binding).await?;
            Value::Null
        }
        ("exchange", "publish") => {
            let key = arguments.text("routing_key")?;
            let message = outgoing(&key, &mut arguments)?.exchange(name);
            arguments.end()?;
            responses::published(&client.publish_one(message).await?)
        }
        ("schedule", "declare") => {
            let definition = match arguments.duration("every")? {
                Some(interval) => ScheduleDefinition::every(interval),
                None => {
                    let cron = ScheduleDefinition::cron(arguments.take::<String>("cron")?);
                    cron.time_zone(arguments.take::<String>("time_zone")?)
                }
            };
            let to: String = arguments.take("to")?;
            let version: u32 = arguments.find("version")?.unwrap_or(0);
            let definition = definition.calendar(arguments.text("calendar")?);
            let definition = definition.message(outgoing(&to, &mut arguments)?);
            arguments.end()?;
            client.declare_schedule(name, definition.version(version)).await?;
            Value::Null
        }
        ("schedule", "trigger") => {
            arguments.end()?;
            responses::firing(&client.trigger_schedule(name).await?)
        }
        ("schedule", "describe") => {
            arguments.end()?;
            let report = client.describe_schedule(name, 1).await?;
            let mut answer = responses::schedule(&report.schedule.unwrap_or_default());
            answer["history"] = report.history.iter().map(responses::firing).collect();
            answer
        }
        ("schedule", "delete") => {
            arguments.end()?;
            client.delete_schedule(name).await?;
            Value::Null
        }
        ("user", "add" | "set_permission") => {
            let password = arguments.find("password")?;
            let [read, write] = [arguments.text("read")?, arguments.text("write")?];
            arguments.end()?;
            let permission = Permission { read, write, ..Permission::default() };
            match method {
                "add" => client.add_user(name, password, false, permission, None).await?,
                _ => drop(client.set_permission(name, permission).await?),
            }
            Value::Null
        }
        ("user", "remove") => {
            arguments.end()?;
            client.remove_user(name).await?;
            Value::Null
        }
        _ => anyhow::bail!("unsupported operation: {kind}.{method}"),
    };
    Ok(answer)
}
