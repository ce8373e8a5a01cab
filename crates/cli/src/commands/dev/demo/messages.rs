//! The demo's messages and their destinations.

use dwell_client::{FailureReport, PublishMessage};
use serde_json::{Value, json};

pub(super) const EVENTS_EXCHANGE: &str = "shop.events";

pub(super) const ORDER_TIMEOUTS: &str = "order-timeouts";
pub(super) const REMINDERS: &str = "reminder-emails";
pub(super) const CAMPAIGNS: &str = "campaign-emails";
pub(super) const TRIALS: &str = "trial-expiries";
pub(super) const RENEWALS: &str = "subscription-renewals";
pub(super) const WEBHOOKS: &str = "webhooks";
pub(super) const DEAD_WEBHOOKS: &str = "webhooks.dead";
pub(super) const INVOICES: &str = "invoice-exports";
pub(super) const JOBS: &str = "maintenance-jobs";

/// The number of attempts after which a webhook becomes a dead letter.
pub(super) const WEBHOOK_ATTEMPTS_MAX: u32 = 3;

/// The stack trace of a failed webhook call, without its last line.
const WEBHOOK_FRAMES: &str = r#"Traceback (most recent call last):
  File "/app/shop/workers.py", line 48, in send_webhook
    partner.notify(event["url"], event)
  File "/app/shop/partners.py", line 112, in notify
    return self.session.post(url, json=event, headers=self.sign(event))
  File "/app/shop/http.py", line 73, in post
    raise translate(outcome)"#;

/// A function that creates a message from the number in its ID.
pub(super) type Template = fn(u64) -> PublishMessage;

pub(super) fn order_timeout(number: u64) -> PublishMessage {
    let body = json!({ "action": "cancel_if_unpaid", "order": number, "email": email(), "total_cents": price() });
    customer_message(ORDER_TIMEOUTS, format!("order-{number}"), &body)
        .header("payment-method", pick(&["card", "card", "bank-transfer", "wallet"]))
}

pub(super) fn reminder(number: u64) -> PublishMessage {
    let template = pick(&["abandoned-cart", "abandoned-cart", "review-request", "delivery-window"]);
    let product = pick(&["Espresso beans, 1 kg", "Burr grinder", "Pour-over kettle", "Paper filters"]);
    let body = json!({ "to": email(), "template": template, "product": product });
    customer_message(REMINDERS, format!("reminder-{number}"), &body).header("template", template)
}

pub(super) fn campaign_email(number: u64, campaign: &str) -> PublishMessage {
    let body = json!({ "to": email(), "link": format!("https://shop.example.com/offers/{campaign}") });
    customer_message(CAMPAIGNS, format!("{campaign}-{number}"), &body).header("campaign", campaign)
}

pub(super) fn trial_expiry(number: u64) -> PublishMessage {
    let body = json!({ "action": "end_trial", "account": number, "email": email() });
    customer_message(TRIALS, format!("trial-{number}"), &body).header("plan", plan())
}

pub(super) fn renewal(number: u64) -> PublishMessage {
    let body = json!({ "action": "renew", "subscription": number, "email": email(), "amount_cents": price() });
    customer_message(RENEWALS, format!("subscription-{number}"), &body).header("plan", plan())
}

pub(super) fn webhook(number: u64) -> PublishMessage {
    let event = pick(&["order.created", "order.paid", "order.refunded", "shipment.dispatched"]);
    let partner = pick(&["warehouse", "crm", "analytics"]);
    let body = json!({ "event": event, "url": format!("https://{partner}.example.com/hooks"), "order": number });
    customer_message(event, format!("event-{number}"), &body).exchange(EVENTS_EXCHANGE).header("partner", partner)
}

pub(super) fn invoice(number: u64) -> PublishMessage {
    let body = json!({ "invoice": number, "email": email(), "total_cents": price(), "currency": "EUR" });
    customer_message("invoice.issued", format!("invoice-{number}"), &body).exchange(EVENTS_EXCHANGE)
}

pub(super) fn job(name: &str) -> PublishMessage {
    json_message(JOBS, &json!({ "job": name }))
}

/// Returns the report of a webhook call that failed for a random reason.
pub(super) fn webhook_failure() -> FailureReport {
    let (exception, error) = match rand::random_range(0..100) {
        0..45 => ("StatusError", "HTTP 503 Service Unavailable"),
        45..70 => ("TimeoutError", "request timed out after 10s"),
        70..85 => ("StatusError", "HTTP 401 Unauthorized: invalid signature"),
        85..95 => ("TlsError", "TLS handshake failed: certificate has expired"),
        _ => ("StatusError", "HTTP 410 Gone"),
    };

    let stack_trace = format!("{WEBHOOK_FRAMES}\nshop.http.{exception}: {error}");
    let worker = pick(&["webhooks-1:4127", "webhooks-2:3981"]);
    FailureReport::from(error).stack_trace(stack_trace).worker(worker)
}

fn customer_message(routing_key: &str, id: String, body: &Value) -> PublishMessage {
    json_message(routing_key, body).message_id(id).header("region", pick(&["eu", "eu", "us", "us", "apac"]))
}

fn json_message(routing_key: &str, body: &Value) -> PublishMessage {
    PublishMessage::new(routing_key, body.to_string()).content_type("application/json")
}

fn email() -> String {
    let name = pick(&["amara", "ben", "chen", "dana", "elif", "farid", "greta", "hugo", "ines", "jun"]);
    format!("{name}{}@example.com", rand::random_range(1..1000))
}

fn plan() -> &'static str {
    pick(&["basic", "basic", "plus", "business"])
}

fn price() -> u32 {
    rand::random_range(9..200) * 100 - 1
}

fn pick(choices: &[&'static str]) -> &'static str {
    choices[rand::random_range(0..choices.len())]
}
