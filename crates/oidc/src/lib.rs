//! The OpenID Connect client for single sign-on: the authorization code flow with PKCE.
//!
//! The `openidconnect` crate implements the protocol and verifies ID tokens. This crate decides who has logged in, and
//! the server decides what they may do.

mod error;
mod http_client;
mod attempt;
mod claims;
mod provider;
#[cfg(test)]
mod tests;

pub use self::provider::Provider;
