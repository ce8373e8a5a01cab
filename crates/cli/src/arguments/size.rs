//! Parsing of byte sizes.

use bytesize::ByteSize;

/// Parses a number of bytes with an optional decimal or binary unit, such as `4096`, `10MB` or `16MiB`.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    let size = text.parse::<ByteSize>().map_err(|_| "expected a size such as 4096, 10MB or 16MiB")?;
    Ok(size.as_u64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_decimal_or_binary_units() {
        let sizes = ["0", "4096", "10MB", "16MiB", "1.5 KiB"].map(|text| parse_bytes(text).unwrap());
        assert_eq!(sizes, [0, 4096, 10_000_000, 16 << 20, 1536]);
        for text in ["", "-1", "MB", "10 messages"] {
            assert!(parse_bytes(text).is_err(), "{text}");
        }
    }
}
