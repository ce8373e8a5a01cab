//! Formats sizes and durations in human-readable units for error messages.

/// Formats a size with at most one decimal place, such as "255 bytes" or "16 MiB".
pub fn format_bytes(bytes: u64) -> String {
    const UNITS: [(u64, &str); 4] = [(1 << 40, "TiB"), (1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    match UNITS.into_iter().find(|(size, _)| bytes >= *size) {
        Some((size, unit)) => format!("{} {unit}", rounded(bytes, size)),
        None if bytes == 1 => "1 byte".to_owned(),
        None => format!("{bytes} bytes"),
    }
}

/// Formats `ms` as a human-readable duration with at most one decimal place, such as "100 ms" or "10 years".
pub fn format_duration(ms: u64) -> String {
    const DAY_MS: u64 = 24 * 3_600_000;
    const UNITS: [(u64, &str); 5] =
        [(365 * DAY_MS, "year"), (DAY_MS, "day"), (3_600_000, "hour"), (60_000, "minute"), (1000, "second")];
    match UNITS.into_iter().find(|(size, _)| ms >= *size) {
        Some((size, unit)) => {
            let amount = rounded(ms, size);
            let plural = if amount == "1" { "" } else { "s" };
            format!("{amount} {unit}{plural}")
        }
        None if ms == 0 => "0".to_owned(),
        None => format!("{ms} ms"),
    }
}

fn rounded(value: u64, unit: u64) -> String {
    format!("{:.1}", value as f64 / unit as f64).trim_end_matches(".0").to_owned()
}
