//! The descriptors of the composite types.

macro_rules! descriptors {
    ($($constant:ident = $code:literal $name:literal;)*) => {
        $(
            #[doc = concat!("The code of `amqp:", $name, "`.")]
            pub const $constant: u64 = $code;
        )*

        /// Returns the code for a symbolic descriptor.
        pub(super) fn of_symbol(symbol: &str) -> u64 {
            match symbol.strip_prefix("amqp:") {
                $(Some($name) => $constant,)*
                _ => UNKNOWN,
            }
        }
    };
}

/// The code of every symbolic descriptor that is not listed here.
pub const UNKNOWN: u64 = u64::MAX;

descriptors! {
    OPEN = 0x10 "open:list";
    BEGIN = 0x11 "begin:list";
    ATTACH = 0x12 "attach:list";
    FLOW = 0x13 "flow:list";
    TRANSFER = 0x14 "transfer:list";
    DISPOSITION = 0x15 "disposition:list";
    DETACH = 0x16 "detach:list";
    END = 0x17 "end:list";
    CLOSE = 0x18 "close:list";
    ERROR = 0x1d "error:list";
    RECEIVED = 0x23 "received:list";
    ACCEPTED = 0x24 "accepted:list";
    REJECTED = 0x25 "rejected:list";
    RELEASED = 0x26 "released:list";
    MODIFIED = 0x27 "modified:list";
    SOURCE = 0x28 "source:list";
    TARGET = 0x29 "target:list";
    COORDINATOR = 0x30 "coordinator:list";
    TRANSACTIONAL_STATE = 0x34 "transactional-state:list";
    SASL_MECHANISMS = 0x40 "sasl-mechanisms:list";
    SASL_INIT = 0x41 "sasl-init:list";
    SASL_OUTCOME = 0x44 "sasl-outcome:list";
    HEADER = 0x70 "header:list";
    DELIVERY_ANNOTATIONS = 0x71 "delivery-annotations:map";
    MESSAGE_ANNOTATIONS = 0x72 "message-annotations:map";
    PROPERTIES = 0x73 "properties:list";
    APPLICATION_PROPERTIES = 0x74 "application-properties:map";
    DATA = 0x75 "data:binary";
    AMQP_SEQUENCE = 0x76 "amqp-sequence:list";
    AMQP_VALUE = 0x77 "amqp-value:*";
    FOOTER = 0x78 "footer:map";
}
