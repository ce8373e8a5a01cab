//! Addresses in RabbitMQ's format, and the plain queue names that JMS and Spring send.

use dwell_amqp::common::is_valid_name;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::error::Error;

/// The address of RabbitMQ's management node.
pub const MANAGEMENT: &str = "/management";

/// All but the characters that RFC 3986 leaves unreserved.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const ROUTING_KEY_BYTES_MAX: usize = 255;

/// An exchange and a routing key. A queue is the default exchange, with the queue's name as the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    pub exchange: String,
    pub routing_key: String,
}

impl Address {
    /// Parses `/queues/QUEUE`, `/exchanges/EXCHANGE`, `/exchanges/EXCHANGE/KEY` or a queue's name.
    pub fn parse(address: &str) -> Result<Address, Error> {
        if address == "$cbs" || address.rsplit('/').next() == Some("$management") {
            return Err(Error::unsupported("Azure Service Bus's extensions", "use a general AMQP 1.0 client"));
        }

        let segments: Vec<&str> = address.splitn(5, '/').collect();
        let (exchange, routing_key) = match segments[..] {
            ["", "queues", queue] => (String::new(), decode(queue)?),
            ["", "exchanges", exchange] => (decode(exchange)?, String::new()),
            ["", "exchanges", exchange, key] => (decode(exchange)?, decode(key)?),
            ["", ..] => return Err(invalid(address)),
            _ => (String::new(), address.to_owned()),
        };

        let name = if exchange.is_empty() { &routing_key } else { &exchange };
        if !is_valid_name(name) || routing_key.len() > ROUTING_KEY_BYTES_MAX {
            return Err(invalid(address));
        }
        Ok(Address { exchange, routing_key })
    }

    /// Returns the queue, unless the address names an exchange.
    pub fn queue(&self) -> Option<&str> {
        self.exchange.is_empty().then_some(&self.routing_key)
    }
}

/// Returns the address of a queue.
pub fn of_queue(queue: &str) -> String {
    format!("/queues/{}", encode(queue))
}

/// Percent-encodes a name.
pub fn encode(name: &str) -> String {
    utf8_percent_encode(name, ESCAPED).to_string()
}

/// Decodes a percent-encoded name. A plus sign stands for itself.
pub fn decode(encoded: &str) -> Result<String, Error> {
    percent_decode_str(encoded).decode_utf8().map(Into::into).map_err(|_| invalid(encoded))
}

fn invalid(address: &str) -> Error {
    Error::invalid(format!(
        "invalid address '{address:.100}': use /queues/QUEUE, /exchanges/EXCHANGE or /exchanges/EXCHANGE/KEY, with \
         percent-encoded names of at most 255 bytes"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_names_an_exchange_and_a_key() {
        for (address, exchange, key) in [
            ("/queues/a%2Fb+c%2B", "", "a/b+c+"),
            ("orders/100%25", "", "orders/100%25"),
            ("/exchanges/x", "x", ""),
            ("/exchanges/x/a.b", "x", "a.b"),
            ("/exchanges//q", "", "q"),
            (&of_queue("é /%"), "", "é /%"),
        ] {
            assert_eq!(Address::parse(address), Ok(Address { exchange: exchange.into(), routing_key: key.into() }));
        }
    }

    #[test]
    fn other_forms_are_refused() {
        for address in ["", "/queues/", "/queues/a/b", "/exchanges/", "/amq/queue/q", "/queues/%FF", "/queues/%0A"] {
            assert_eq!(Address::parse(address).unwrap_err().condition, "amqp:invalid-field", "{address}");
        }
        for address in ["$cbs", "orders/$management"] {
            assert_eq!(Address::parse(address).unwrap_err().condition, "amqp:not-implemented", "{address}");
        }
    }
}
