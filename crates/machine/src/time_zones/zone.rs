//! Converts between instants and local times in a time zone.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

/// The minimum interval between two changes to a time zone's UTC offset. Enforcing this minimum guarantees that no
/// local time occurs more than twice.
const CHANGES_APART_S: i64 = 36 * 3600;

/// The maximum change in the UTC offset at a single transition. The limit allows for `Pacific/Apia`, which once skipped
/// a whole day.
const CHANGE_S_MAX: i64 = 25 * 3600;

/// The time range over which time zone transitions are validated. The range starts a few days before the Unix epoch, to
/// cover the earliest possible due time in every zone. It ends in 2101, because all later transitions follow recurring
/// rules.
const CHECKED_FROM_S: i64 = -5 * 24 * 3600;
const CHECKED_UNTIL_S: i64 = 4_133_980_800;

/// The period in which to look for upcoming transitions.
const LOOKAHEAD_S: i64 = 2 * 366 * 24 * 3600;

/// The size of each of the two headers in a TZif file.
const HEADER_BYTES: usize = 44;
/// The offset of the count fields in a TZif header.
const COUNTS_AT: usize = 20;

/// The rules of a time zone. Instants are seconds since the Unix epoch. Local (wall-clock) times are seconds since
/// 1970-01-01 00:00:00 local time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Zone {
    rules: TimeZone,
}

/// The result of mapping a local time to an instant. The mapping may be ambiguous when the UTC offset changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occurrence {
    /// The local time occurs once, at this instant.
    Once(i64),
    /// The local time occurs twice because the clock was set back.
    Twice {
        /// The earlier instant.
        first: i64,
        /// The later instant.
        again: i64,
    },
    /// The local time does not occur because the clock was set forward.
    Skipped {
        /// The first instant after the skipped period.
        end: i64,
    },
}

impl Zone {
    /// Parses TZif data.
    pub fn read(tzif: &[u8]) -> Result<Zone, String> {
        // Use a placeholder name so that time zones with identical rules compare equal. The real names are stored in
        // `TimeZoneDatabase`.
        let rules = TimeZone::tzif("zone", tzif).map_err(|error| error.to_string())?;
        Ok(Zone { rules })
    }

    /// Parses untrusted TZif data and checks that it is suitable for computing due times.
    pub fn check(tzif: &[u8]) -> Result<Zone, String> {
        check_file(tzif)?;
        let zone = Zone::read(tzif)?;
        zone.check_changes()?;
        Ok(zone)
    }

    fn check_changes(&self) -> Result<(), String> {
        let mut before = (i64::MIN, self.offset_at(CHECKED_FROM_S));
        let mut last_at = i64::MIN;
        for change in self.rules.following(Timestamp::from_second(CHECKED_FROM_S).unwrap_or(Timestamp::MIN)) {
            let at = change.timestamp().as_second();
            let offset = i64::from(change.offset().seconds());
            // Guard against an infinite loop. If the file has no rule for times after its last transition, jiff-core
            // 1.0.1 yields that transition forever.
            if at > CHECKED_UNTIL_S || at <= last_at {
                break;
            }
            last_at = at;
            // Skip transitions that keep the same offset, such as those that change only the zone's abbreviation.
            if offset == before.1 {
                continue;
            }
            if at.saturating_sub(before.0) < CHANGES_APART_S {
                return Err(format!("the UTC offset changes twice within 36 hours, at {}", change.timestamp()));
            }
            if (offset - before.1).abs() > CHANGE_S_MAX {
                return Err(format!("the UTC offset changes by more than 25 hours at {}", change.timestamp()));
            }
            before = (at, offset);
        }
        Ok(())
    }

    /// Returns the UTC offset at an instant, in seconds.
    pub fn offset_at(&self, instant: i64) -> i64 {
        let end = if instant < 0 { Timestamp::MIN } else { Timestamp::MAX };
        self.rules.to_offset(Timestamp::from_second(instant).unwrap_or(end)).seconds().into()
    }

    /// Converts an instant to local time.
    pub fn wall_at(&self, instant: i64) -> i64 {
        instant.saturating_add(self.offset_at(instant))
    }

    /// Returns the first transition after an instant, if there is one. A transition may keep the UTC offset.
    pub fn next_transition(&self, instant: i64) -> Option<i64> {
        let next = self.rules.following(Timestamp::from_second(instant).ok()?).next()?;
        // Without a rule for later times, jiff-core 1.0.1 yields a zone's last transition even after it has passed.
        Some(next.timestamp().as_second()).filter(|at| *at > instant)
    }

    /// Returns the instants at which a local time occurs, or `None` if the time is after the year 9999.
    pub fn when(&self, wall: i64) -> Option<Occurrence> {
        let at = |offset: Offset| wall - i64::from(offset.seconds());
        Some(match self.rules.to_ambiguous_timestamp(civil(wall)?).offset() {
            AmbiguousOffset::Unambiguous { offset } => Occurrence::Once(at(offset)),
            AmbiguousOffset::Fold { before, after } => Occurrence::Twice { first: at(before), again: at(after) },
            AmbiguousOffset::Gap { before, after } => {
                Occurrence::Skipped { end: self.change_between(at(after), at(before)) }
            }
        })
    }

    /// Returns the local hours that are partly skipped or repeated in the two years after `from`, as a bit set.
    pub fn transition_hours(&self, from: i64) -> u64 {
        let mut hours = 0;
        for start in (from..from + LOOKAHEAD_S).step_by(CHANGES_APART_S as usize) {
            let before = self.offset_at(start);
            let after = self.offset_at(start + CHANGES_APART_S);
            if before != after {
                let at = self.change_between(start, start + CHANGES_APART_S);
                let first = at + before.min(after);
                let last = at + before.max(after) - 1;
                hours = (first / 3600..=last / 3600).fold(hours, |hours, hour| hours | 1 << hour.rem_euclid(24));
            }
        }
        hours
    }

    /// Returns the instant between `before` and `after` at which the UTC offset changes. The offsets at these two times
    /// must differ.
    pub fn change_between(&self, mut before: i64, mut after: i64) -> i64 {
        let offset = self.offset_at(before);
        while after - before > 1 {
            let middle = before + (after - before) / 2;
            if self.offset_at(middle) == offset {
                before = middle;
            } else {
                after = middle;
            }
        }
        after
    }
}

/// Converts a local timestamp in seconds to a calendar date and time. Returns `None` if the year would exceed 9999.
pub(crate) fn civil(wall: i64) -> Option<DateTime> {
    Some(Offset::UTC.to_datetime(Timestamp::from_second(wall).ok()?))
}

/// Rejects TZif files that would produce wrong due times even though jiff accepts them. These are version 1 files,
/// which have no data after 2038; files with leap seconds, which shift all times by about half a minute; and files with
/// unsorted transitions.
fn check_file(tzif: &[u8]) -> Result<(), String> {
    let header = tzif.get(..HEADER_BYTES).filter(|header| header.starts_with(b"TZif"));
    let header = header.ok_or("not a compiled time zone (TZif) file")?;
    if header[4] < b'2' {
        return Err("TZif version 1 has no data beyond 2038; recompile the file with `zic -b fat`".into());
    }
    let [utc, standard, leaps, times, types, letters] = counts(header);
    let skipped = times * 5 + types * 6 + letters + leaps * 8 + standard + utc;
    let short = "the file is truncated";
    let second = tzif.get(HEADER_BYTES.saturating_add(skipped)..).ok_or(short)?;
    let (header, rest) = second.split_at_checked(HEADER_BYTES).ok_or(short)?;
    let [_, _, leaps, times, ..] = counts(header);
    if leaps > 0 {
        return Err("files with leap seconds are not supported; use the time zones outside `right/`".into());
    }
    let times = rest.get(..times.saturating_mul(8)).ok_or(short)?;
    let times: Vec<i64> = times.as_chunks().0.iter().copied().map(i64::from_be_bytes).collect();
    if !times.is_sorted_by(|one, next| one < next) {
        return Err("the transitions are not in chronological order".into());
    }
    Ok(())
}

/// Returns the counts in a TZif header: UT indicators, standard time indicators, leap seconds, transitions, local time
/// types and abbreviation bytes.
fn counts(header: &[u8]) -> [usize; 6] {
    let mut counts = [0; 6];
    for (count, bytes) in counts.iter_mut().zip(header[COUNTS_AT..].as_chunks::<4>().0) {
        *count = bytes.iter().fold(0, |number, byte| number << 8 | usize::from(*byte));
    }
    counts
}
