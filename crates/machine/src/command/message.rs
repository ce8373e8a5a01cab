//! Commands that store messages.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Ack;

/// Stores messages, all or none.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Publish {
    /// All are stored, or none.
    #[prost(message, repeated, tag = "1")]
    pub messages: Vec<PublishMessage>,
    /// Makes the command safe to repeat.
    #[prost(message, optional, tag = "2")]
    pub producer: Option<ProducerSequence>,
}

impl Publish {
    /// Whether nodes before format 5 would overlook something of it.
    pub(crate) fn is_of_the_first_format(&self) -> bool {
        self.producer.as_ref().is_none_or(|producer| producer.digest == 0)
            && !self.messages.iter().any(|message| message.unique)
    }
}

/// One message on its way in.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PublishMessage {
    /// What the exchange routes by; with the default exchange, the queue's name.
    #[prost(string, tag = "1")]
    pub routing_key: String,
    /// What the application put in.
    #[prost(message, required, tag = "2")]
    pub content: Content,
    /// 0 to 255; higher first.
    #[prost(uint32, tag = "3")]
    pub priority: u32,
    /// Ready this long after machine time. Ignored if `deliver_at_ms` is set.
    #[prost(uint64, tag = "4")]
    pub delay_ms: u64,
    /// Ready at this time; 0: not set.
    #[prost(uint64, tag = "5")]
    pub deliver_at_ms: u64,
    /// Expires this long after becoming ready; 0: not set.
    #[prost(uint64, tag = "6")]
    pub ttl_ms: u64,
    /// Expires at this time; 0: not set.
    #[prost(uint64, tag = "7")]
    pub expire_at_ms: u64,
    /// The exchange's name; empty: the default one, which routes to the queue named by the key.
    #[prost(string, tag = "8")]
    pub exchange: String,
    /// If this message reaches no queue, the whole command is refused.
    #[prost(bool, tag = "9")]
    pub mandatory: bool,
    /// Within a queue's window, a message with the same id is not stored again; see also `unique`. Empty: none.
    #[prost(string, tag = "10")]
    pub dedupe_id: String,
    /// Messages of one group are delivered one after the other. Empty: none.
    #[prost(string, tag = "11")]
    pub group: String,
    /// Ready at once also where the queue has a default delay.
    #[prost(bool, tag = "12")]
    pub immediate: bool,
    /// The `dedupe_id` holds for as long as this message is not gone, instead of for the queue's window.
    #[prost(bool, tag = "20")]
    pub unique: bool,
    /// An exchange or a queue that does not exist is as one that leads nowhere: the message is not stored, and the others of
    /// the command are; and a queue that rejects it keeps it from no other one. `mandatory` says nothing then.
    #[prost(bool, tag = "21")]
    pub independent: bool,
    /// Where it goes besides, or instead.
    #[prost(message, optional, boxed, tag = "22")]
    pub aim: Option<Box<Aim>>,
}

/// Where a message goes that does not go by its exchange and its key alone.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Aim {
    /// Its exchange routes it by these keys, too. A queue to which several of them lead gets one copy.
    #[prost(string, repeated, tag = "1")]
    pub further_keys: Vec<String>,
    /// Not empty: it goes to this queue and nowhere else. Exchange and key stay with it: for who reads it, and for its dead letter.
    #[prost(string, tag = "2")]
    pub queue: String,
}

impl PublishMessage {
    /// What it is routed by beside its own key.
    pub(crate) fn further_keys(&self) -> &[String] {
        self.aim.as_ref().map_or(&[], |aim| &aim.further_keys)
    }

    /// Whether nodes before [`super::FORMAT_OF_DOORS`] would overlook something of it.
    pub(crate) fn is_of_a_door(&self) -> bool {
        self.independent || !self.content.properties.is_empty()
    }
}

/// What the application put into a message; the machine stores it and does not look inside.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Content {
    /// The payload.
    #[prost(bytes = "bytes", tag = "1")]
    pub body: Bytes,
    /// Application headers.
    #[prost(btree_map = "string, string", tag = "2")]
    pub headers: BTreeMap<String, String>,
    /// MIME type of the body.
    #[prost(string, tag = "3")]
    pub content_type: String,
    /// Ties a reply to its request.
    #[prost(string, tag = "4")]
    pub correlation_id: String,
    /// Where a reply should go.
    #[prost(string, tag = "5")]
    pub reply_to: String,
    /// The application's own id.
    #[prost(string, tag = "6")]
    pub message_id: String,
    /// What another protocol carries beside the body, as it came. Not a slice of the log entry, which it would hold.
    #[prost(bytes = "vec", tag = "7")]
    pub properties: Vec<u8>,
    /// Of those of `headers` that are no texts: what they are.
    #[prost(btree_map = "string, enumeration(HeaderType)", tag = "8")]
    pub header_types: BTreeMap<String, i32>,
}

/// What the text of a header stands for. The machine compares types, and does not look whether a text is of one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
#[allow(missing_docs, reason = "the API tells what their texts are")]
pub enum HeaderType {
    /// In a binding: any type.
    Unspecified = 0,
    Text = 1,
    Integer = 2,
    Float = 3,
    Decimal = 4,
    Boolean = 5,
    Timestamp = 6,
    Bytes = 7,
    List = 8,
    Table = 9,
    /// It has no value. In a binding: any value, of any type.
    Void = 10,
}

impl Content {
    /// Of the headers' names and values together, of their types, and of the properties, in bytes.
    pub fn headers_bytes(&self) -> usize {
        let headers = self.headers.iter().map(|(name, value)| name.len() + value.len());
        let types = self.header_types.keys().map(|name| name.len() + 1);
        headers.chain(types).sum::<usize>() + self.properties.len()
    }

    /// Of all texts beside the headers together, and of the properties, in bytes.
    pub(crate) fn texts_bytes(&self) -> usize {
        let Content {
            body: _,
            headers: _,
            header_types: _,
            content_type,
            correlation_id,
            reply_to,
            message_id,
            properties,
        } = self;
        content_type.len() + correlation_id.len() + reply_to.len() + message_id.len() + properties.len()
    }

    /// What the message brings along, in bytes: its body and headers.
    pub fn size(&self) -> usize {
        self.body.len() + self.headers_bytes()
    }

    /// What a copy takes in memory that shares the body, in bytes, about.
    pub(crate) fn copy_bytes(&self) -> usize {
        self.headers_bytes() + (self.headers.len() + self.header_types.len()) * crate::limits::HEADER_BYTES
    }
}

/// Numbers a producer's commands from 1, so that a repeated one is done once.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ProducerSequence {
    /// Unique to the producer.
    #[prost(string, tag = "1")]
    pub producer_id: String,
    /// A number in the namespace or of the producer, from 1.
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
    /// What tells this request from another one under the same number: see [`super::Command::with_digest`]. 0: it is not
    /// known, and nothing is compared.
    #[prost(fixed64, tag = "3")]
    pub digest: u64,
    /// By which rule the digest was made: only those of one rule are compared.
    #[prost(uint32, tag = "4")]
    pub digest_rule: u32,
    /// If the command is refused, the producer takes no later number. Heeded since [`super::FORMAT_OF_RETRIES`].
    #[prost(bool, tag = "5")]
    pub ends_if_refused: bool,
}

/// Acknowledges leases and publishes messages, all or nothing: if a lease is not held any more, or a message
/// cannot be stored, nothing happens.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Transact {
    /// What to acknowledge.
    #[prost(message, repeated, tag = "1")]
    pub acks: Vec<Ack>,
    /// What to store.
    #[prost(message, required, tag = "2")]
    pub publish: Publish,
}
