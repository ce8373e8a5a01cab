//! Parsing and formatting of counts and sizes.

/// Formats a count compactly, for example `1m` or `250k`.
pub fn short(messages: u64) -> String {
    match messages {
        0 => "0".to_owned(),
        _ if messages.is_multiple_of(1_000_000) => format!("{}m", messages / 1_000_000),
        _ if messages.is_multiple_of(1000) => format!("{}k", messages / 1000),
        _ => messages.to_string(),
    }
}

/// Parses a count with an optional `k` or `m` suffix.
pub fn parse_count(text: &str) -> Result<u64, String> {
    let (digits, factor) = match text.to_lowercase().chars().last() {
        Some('m') => (&text[..text.len() - 1], 1_000_000),
        Some('k') => (&text[..text.len() - 1], 1000),
        _ => (text, 1),
    };
    let number: u64 =
        digits.parse().map_err(|_| format!("must be a count such as 5000, 250k or 10m (got `{text}`)"))?;
    number.checked_mul(factor).ok_or_else(|| format!("{text} is too large"))
}

/// Formats a size, for example `100 B` or `1 KiB`.
pub(super) fn bytes(count: usize) -> String {
    if count >= 1024 && count.is_multiple_of(1024) { format!("{} KiB", count / 1024) } else { format!("{count} B") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_round_trip() {
        for count in [0, 7, 1000, 250_000, 1_000_000, 50_000_000] {
            assert_eq!(parse_count(&short(count)), Ok(count));
        }
        assert_eq!(parse_count("10M"), Ok(10_000_000));
        assert!(parse_count("m").is_err() && parse_count("").is_err() && parse_count("1.5m").is_err());
    }

    #[test]
    fn whole_kibibytes_use_the_unit() {
        assert_eq!([100, 1024, 16 * 1024, 1500].map(bytes), ["100 B", "1 KiB", "16 KiB", "1500 B"]);
    }
}
