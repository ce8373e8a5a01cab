//! What a client is told of the server. Some choose by it what they ask for.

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
/// With the other properties it is to fit the smallest frame.
const BYTES_MAX: usize = 255;

/// A product and its version, with a blank between them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity(String);

/// A text is no [`Identity`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be a product, a blank and a version, such as `{}`, in at most {BYTES_MAX} bytes", Identity::DEFAULT)]
pub struct NoIdentity;

impl Identity {
    /// Celery holds tasks that are due later beside others only with a server that lets it raise the limit of a whole channel, which it
    /// believes of RabbitMQ before version 4.
    pub const DEFAULT: &str = "RabbitMQ 3.13.0";

    /// What `connection.start` says.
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
        properties.text("information", "Dwell, which speaks AMQP 0-9-1 as RabbitMQ does");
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
    type Err = NoIdentity;

    fn from_str(text: &str) -> Result<Identity, NoIdentity> {
        let text = text.trim();
        if text.contains(' ') && text.len() <= BYTES_MAX { Ok(Identity(text.to_owned())) } else { Err(NoIdentity) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_word_is_the_version() {
        let properties = "Our Broker 1.2".parse::<Identity>().unwrap().server_properties();
        let told = ["product", "version"].map(|name| properties.get(name).unwrap().as_text().unwrap());
        assert_eq!(told, ["Our Broker", "1.2"]);
        assert_eq!("Dwell ".parse::<Identity>(), Err(NoIdentity));
    }
}
