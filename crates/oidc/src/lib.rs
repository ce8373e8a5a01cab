//! The OpenID Connect client for single sign-on.
