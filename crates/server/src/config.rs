//! The node's configuration: defaults, overridden by a TOML file, then by `DWELL_*` variables, then by flags.
//!
//! This module contains only data. Other modules derive their own options from [`Config`].

mod local_path;
mod member;
mod group_grant;
mod certificate_user;
mod settings;
mod render;
mod check;
mod load;

pub use self::certificate_user::CertificateUser;
pub use self::check::{
    OIDC_CALLBACK_PATH, Problem, check_user_name, is_secure_url, is_user_name_byte, parse_otlp_endpoint,
};
pub use self::group_grant::GroupGrant;
pub use self::load::{ConfigError, ConfigOverrides, EffectiveSetting};
pub use self::local_path::{NotLocal, check_local_path};
pub use self::member::{Member, MemberError};
pub use self::render::example;
pub use self::settings::Config;

#[cfg(test)]
mod chart_schema;
#[cfg(test)]
mod tests;
