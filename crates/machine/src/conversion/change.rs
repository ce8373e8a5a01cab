//! The changes of meaning that an operator must know of after a conversion.

/// Something in a converted namespace that behaves differently than it did in 0.3.0. The text gives the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages document the variants")]
pub enum Change {
    #[error(
        "user `{user}` could recall wherever they could write; the recall permission now has its own copy of that \
         pattern, and no longer follows the write permission"
    )]
    RecallPermission { user: String },
    #[error(
        "user `{user}` uses single sign-on, so their push queues are suspended, and their schedules stop unless they \
         log in within `oidc_schedule_lifetime_ms`; declare that work again as a local user"
    )]
    SingleSignOn { user: String },
    #[error(
        "a recall or reschedule in a destination queue now changes a message that exchange `{exchange}` holds only if it \
         has no other destination, and needs the recall permission on `{exchange}@delayed`; grant that to the users who \
         cancel such messages"
    )]
    HeldRecall { exchange: String },
    #[error(
        "`{queue}` is a name for a delayed exchange's holding queue, so the queue accepts no more messages; those that it \
         has can be consumed, or moved with `dwell move`"
    )]
    ReservedName { queue: String },
    #[error(
        "the binding of exchange `{exchange}` to `{queue}` was removed, because that name is reserved; bind another queue"
    )]
    BindingRemoved { exchange: String, queue: String },
    #[error(
        "queue `{queue}` still pushes without a signature, which is no longer the default; add `unsigned`{} to its \
         declarations",
        if *.is_raw { " and the format `raw`" } else { "" }
    )]
    UnsignedPush { queue: String, is_raw: bool },
    #[error(
        "messages in queue `{queue}` set HTTP headers, and will fail unless the queue lists them; before you resume, run \
         `dwell queue update {queue} --push-message-headers {}`",
        .headers.join(",")
    )]
    UnlistedPushHeaders { queue: String, headers: Vec<String> },
    #[error(
        "held messages in `{holding_queue}` that were recalled or rescheduled in one destination: {messages}; they are no \
         longer held, and have become scheduled messages in their other destinations: {copies}. Those have new handles, \
         and ignore later changes of the bindings"
    )]
    HeldCopied { holding_queue: String, messages: u64, copies: u64 },
    #[error(
        "held messages in `{holding_queue}` that were recalled or rescheduled in one destination and now have no route: \
         {messages}; they stay held, and a new binding delivers them even to that destination. Find them with \
         `dwell list {holding_queue}`"
    )]
    HeldWithoutRoute { holding_queue: String, messages: u64 },
    #[error(
        "messages that left their delayed exchange early for queue `{queue}` and have a conflict action: {messages}; they no \
         longer replace or yield to an older message with their ID when they fall due, so both may run"
    )]
    ConflictsNotResolved { queue: String, messages: u64 },
}
