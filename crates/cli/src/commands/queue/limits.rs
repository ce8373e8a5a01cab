//! Command-line options for a queue's rate limits.

use anyhow::bail;
use clap::Args;
use dwell_client::rate::{self, RateError};
use dwell_client::{DeclaredQueueSettings, DeclaredRateLimit, QueueSettings, RateLimit};

use crate::arguments::SetIfSome as _;

#[derive(Debug, Default, Args)]
pub struct LimitArguments {
    /// Maximum deliveries per interval across all consumers, such as 100/s or 10/5m [default: none]
    #[arg(long, value_name = "RATE|none", value_parser = parse_rate)]
    rate_limit: Option<RateArgument>,
    /// Deliveries that --rate-limit allows at once after an idle period [default: 1]
    #[arg(long, value_name = "COUNT")]
    rate_burst: Option<u32>,
    /// Maximum deliveries per interval for each message group [default: none]
    #[arg(long, value_name = "RATE|none", value_parser = parse_rate)]
    group_rate_limit: Option<RateArgument>,
    /// Deliveries that --group-rate-limit allows at once after an idle period [default: 1]
    #[arg(long, value_name = "COUNT")]
    group_rate_burst: Option<u32>,
}

/// A rate, or `None` to remove the limit.
#[derive(Debug, Clone, Copy)]
struct RateArgument(Option<DeclaredRateLimit>);

fn parse_rate(text: &str) -> Result<RateArgument, RateError> {
    Ok(RateArgument(if text == "none" { None } else { Some(rate::parse(text)?) }))
}

impl LimitArguments {
    /// Returns `true` if a rate was specified without its burst, or a burst without its rate.
    pub fn is_partial(&self) -> bool {
        let limits = [(self.rate_limit, self.rate_burst), (self.group_rate_limit, self.group_rate_burst)];
        limits.iter().any(|limit| matches!(limit, (Some(RateArgument(Some(_))), None) | (None, Some(_))))
    }

    /// Adds the specified limits to `settings`. The omitted part of a rate limit is taken from `current`.
    pub fn apply(&self, mut settings: QueueSettings, current: &DeclaredQueueSettings) -> anyhow::Result<QueueSettings> {
        if self.rate_limit.is_some() || self.rate_burst.is_some() {
            settings = match merge("--rate", self.rate_limit, self.rate_burst, current.rate_limit)? {
                Some(limit) => settings.rate_limit(limit),
                None => settings.without_rate_limit(),
            };
        }
        let rate = self.group_rate_limit;
        let burst = self.group_rate_burst;
        if rate.is_some() || burst.is_some() {
            settings = match merge("--group-rate", rate, burst, current.group_rate_limit)? {
                Some(limit) => settings.group_rate_limit(limit),
                None => settings.without_group_rate_limit(),
            };
        }
        Ok(settings)
    }
}

/// Combines the flags `{prefix}-limit` and `{prefix}-burst` with the current limit.
fn merge(
    prefix: &str,
    rate: Option<RateArgument>,
    burst: Option<u32>,
    current: Option<DeclaredRateLimit>,
) -> anyhow::Result<Option<RateLimit>> {
    let limit = rate.map_or(current, |rate| rate.0);
    if limit.is_none() && burst.is_some() {
        bail!("{prefix}-burst requires a rate limit, such as {prefix}-limit 100/s");
    }
    let burst = burst.or(current.map(|current| current.burst));
    Ok(limit.map(|limit| RateLimit::from(limit).set_if_some(burst, RateLimit::burst)))
}
