//! Random due times that follow the activity of a shop's customers. Times are in seconds.

use std::time::{Duration, SystemTime};

pub(super) const MINUTE: u64 = 60;
pub(super) const HOUR: u64 = 60 * MINUTE;
pub(super) const DAY: u64 = 24 * HOUR;

/// The activity in each hour of the day (UTC), as a percentage of the peak.
const HOURLY_ACTIVITY: [u32; 24] =
    [22, 15, 12, 12, 15, 22, 35, 52, 68, 80, 86, 92, 96, 88, 80, 78, 82, 92, 100, 98, 84, 64, 45, 30];
/// The activity on each day of the week, as a percentage. Starts on Thursday, as the Unix epoch does.
const DAILY_ACTIVITY: [u32; 7] = [95, 85, 55, 62, 100, 100, 96];

/// Returns a delay of at most `horizon`. Short delays, and delays that end in busy hours, are more likely.
pub(super) fn within(horizon: u64) -> Duration {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    loop {
        let delay = uniform(horizon).min(uniform(horizon));
        let due = now + delay.as_secs();
        let activity = HOURLY_ACTIVITY[(due % DAY / HOUR) as usize] * DAILY_ACTIVITY[(due / DAY % 7) as usize];
        if rand::random_ratio(activity, 100 * 100) {
            return delay;
        }
    }
}

/// Returns a delay from `start` to `start + width`, most likely near the middle.
pub(super) fn peak(start: u64, width: u64) -> Duration {
    Duration::from_secs(start) + (uniform(width) + uniform(width)) / 2
}

fn uniform(limit: u64) -> Duration {
    Duration::from_millis(rand::random_range(0..=limit * 1000))
}
