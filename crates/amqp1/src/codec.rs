//! The AMQP 1.0 wire format (OASIS Standard, parts 1, 2 and 5).
//!
//! Decoding borrows from its input and descends only into the values that the caller visits. It therefore allocates
//! nothing and does not recurse, whatever sizes, counts and nesting a client claims.

pub mod descriptor;
mod decimal;
pub mod value;
pub mod encoder;
pub mod frame;
pub mod terminus;
pub mod performative;
#[cfg(test)]
mod tests;
