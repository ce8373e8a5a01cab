//! The server properties sent in `connection.start`. Clients use them to detect supported features.

use std::str::FromStr;

use crate::codec::{Table, TableWriter};

const CAPABILITIES: [&str; 9] = [
    "publisher_confirms",
    "exchange_exchange_bindings",
    "basic.nack",
    "consumer_cancel_notify",
    "connection.blocked",
    "consumer_priorities",
    "authentication_failure_close",
    "per_consumer_qos",
    "direct_reply_to",
];
/// The maximum combined length of the product name and version. This limit ensures that `connection.start` fits in one
/// frame, even with the minimum frame size.
const BYTES_MAX: usize = 255;

/// The product name and version reported to AMQP clients, separated by a space.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity(String);

/// The error returned when a string is not a valid [`Identity`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "must be a product name and a version separated by a space, such as `{}` (at most {BYTES_MAX} bytes)",
    Identity::DEFAULT
)]
pub struct ParseIdentityError;

impl Identity {
    /// The default product name and version, chosen for Celery compatibility.
    ///
    /// Celery raises the channel-wide prefetch limit so that delayed (ETA) tasks do not block other tasks. It assumes
    /// that only RabbitMQ versions before 4.0 support this.
    pub const DEFAULT: &str = "RabbitMQ 3.13.0";

    /// Returns the server properties for `connection.start`.
    pub(crate) fn server_properties(&self) -> Table {
        let (product, version) = self.0.rsplit_once(' ').unwrap_or_default();
        let mut capabilities = TableWriter::default();
        CAPABILITIES.into_iter().for_each(|capability| capabilities.flag(capability, true));
        let mut properties = TableWriter::default();
        properties.table("capabilities", capabilities);
        properties.text("product", product);
        properties.text("version", version);
        properties.text("platform", "Dwell");
        properties.text("dwell_version", env!("CARGO_PKG_VERSION"));
        properties.text("copyright", "");
        properties.text("information", "Dwell, a RabbitMQ-compatible AMQP 0-9-1 broker");
        properties.text("cluster_name", "dwell");
        properties.finish()
    }
}

impl Default for Identity {
    fn default() -> Identity {
        Identity(Identity::DEFAULT.to_owned())
    }
}

impl FromStr for Identity {
    type Err = ParseIdentityError;

    fn from_str(text: &str) -> Result<Identity, ParseIdentityError> {
        let text = text.trim();
        if text.contains(' ') && text.len() <= BYTES_MAX {
            Ok(Identity(text.to_owned()))
        } else {
            Err(ParseIdentityError)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_word_is_the_version() {
        let properties = "Our Broker 1.2".parse::<Identity>().unwrap().server_properties();
        let reported = ["product", "version"].map(|name| properties.get(name).unwrap().as_text().unwrap());
        assert_eq!(reported, ["Our Broker", "1.2"]);
        assert_eq!("Dwell ".parse::<Identity>(), Err(ParseIdentityError));
    }
}
