//! Validation of time zone database uploads.

use dwell_machine::{
    RenewTimeZones, TimeZoneDatabase, TimeZoneRules, TimeZoneSource, TimeZonesError, build_tzdb_version,
};
use dwell_proto::v1;

use super::Checked;
use crate::broker::error::Invalid;

/// Validates an uploaded time zone database and converts it to a command. The state machine also validates the
/// database, but checking it here keeps an invalid database out of the log.
pub fn load_time_zones(request: v1::LoadTimeZonesRequest) -> Checked<RenewTimeZones> {
    let v1::LoadTimeZonesRequest { tzdb_version, zones } = request;
    let zones: Vec<TimeZoneRules> =
        zones.into_iter().map(|v1::TimeZoneRules { names, tzif }| TimeZoneRules { names, tzif }).collect();
    if let Err(error) = TimeZoneDatabase::check(&tzdb_version, &zones) {
        let field = if matches!(error, TimeZonesError::TzdbVersion { .. }) { "tzdb_version" } else { "zones" };
        return Err(Invalid { field: field.to_owned(), problem: format!("is invalid: {error}") });
    }
    Ok(RenewTimeZones {
        tzdb_version,
        source: TimeZoneSource::Loaded.into(),
        zones,
        build_tzdb_version: build_tzdb_version().to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use dwell_machine::bundled_tzdb_update;

    use super::*;

    #[test]
    fn an_invalid_tzdb_is_rejected_and_the_error_names_the_zone() {
        type Change = fn(&mut Vec<v1::TimeZoneRules>);
        let given = |tzdb_version: &str, change: Change| {
            let zones = bundled_tzdb_update().zones.into_iter();
            let mut zones = zones.map(|TimeZoneRules { names, tzif }| v1::TimeZoneRules { names, tzif }).collect();
            change(&mut zones);
            load_time_zones(v1::LoadTimeZonesRequest { tzdb_version: tzdb_version.into(), zones })
                .map_err(|error| error.to_string())
        };
        let taken = given("2026f", |_| {}).unwrap();
        assert_eq!((taken.source(), taken.tzdb_version.as_str()), (TimeZoneSource::Loaded, "2026f"));
        let wrong: [(&str, Change, &str); 3] = [
            ("2026 f", |_| {}, "`tzdb_version` is invalid: "),
            ("2026f", Vec::clear, "`zones` is invalid: time zone `UTC` is missing"),
            (
                "2026f",
                |zones| zones[0].tzif.truncate(60),
                "`zones` is invalid: cannot load zone `Africa/Abidjan`: the file is truncated",
            ),
        ];
        for (tzdb_version, change, message) in wrong {
            let refused = given(tzdb_version, change).unwrap_err();
            assert!(refused.starts_with(message), "{refused}");
        }
    }
}
