//! The `amq.*` names that have their own access rules: standard exchanges and direct reply-to queues.

use sha2::{Digest as _, Sha256};

use crate::v1::{DeclareExchangeRequest, ExchangeKind};

/// The prefix of the queues that hold direct replies.
pub const REPLY_QUEUE_PREFIX: &str = "amq.rabbitmq.reply-to.";

/// Returns the declaration of a standard AMQP exchange, or `None` for any other name.
pub fn standard_exchange(name: &str) -> Option<DeclareExchangeRequest> {
    let (kind, internal) = match name {
        "amq.direct" => (ExchangeKind::Direct, false),
        "amq.fanout" => (ExchangeKind::Fanout, false),
        "amq.topic" => (ExchangeKind::Topic, false),
        "amq.headers" | "amq.match" => (ExchangeKind::Headers, false),
        "amq.rabbitmq.trace" => (ExchangeKind::Topic, true),
        _ => return None,
    };
    Some(DeclareExchangeRequest { exchange: name.to_owned(), kind: kind.into(), internal, ..Default::default() })
}

/// Returns whether `request` declares a standard exchange with exactly its standard settings.
pub fn is_standard_declaration(request: &DeclareExchangeRequest) -> bool {
    standard_exchange(&request.exchange).is_some_and(|standard| *request == standard)
}

/// Returns the name of a reply queue that belongs to `user`. `nonce` must be random and contain no dot.
///
/// The name identifies its user, so that authorization needs no lookup and no other user can recreate a deleted queue
/// to receive late replies. It contains a hash because a user name may be too long to embed.
pub fn reply_queue(user: &str, nonce: &str) -> String {
    let hash = Sha256::new().chain_update(nonce).chain_update(".").chain_update(user).finalize();
    let tag = hash.iter().take(16).fold(0_u128, |tag, byte| (tag << 8) | u128::from(*byte));
    format!("{REPLY_QUEUE_PREFIX}{nonce}.{tag:032x}")
}

/// Returns whether the reply queue `name` belongs to `user`, or `None` if the name does not have the form that
/// [`reply_queue`] returns.
pub fn is_reply_queue_of(user: &str, name: &str) -> Option<bool> {
    let (nonce, _) = name.strip_prefix(REPLY_QUEUE_PREFIX)?.split_once('.')?;
    Some(name == reply_queue(user, nonce))
}
