//! IEEE 754-2008 decimals in the Binary Integer Decimal encoding.

/// Converts a `decimal32`, `decimal64` or `decimal128` to the nearest float. Infinities and NaNs become NaN.
pub fn to_float(encoded: &[u8]) -> f64 {
    let (exponent_bits, bias) = match encoded.len() {
        4 => (8, 101),
        8 => (10, 398),
        _ => (14, 6176),
    };
    let bits = encoded.iter().fold(0_u128, |bits, byte| bits << 8 | u128::from(*byte));
    let field = |position: usize, width: usize| bits >> position & ((1 << width) - 1);
    let sign_at = encoded.len() * 8 - 1;

    let (exponent_at, implied) = match field(sign_at - 4, 4) {
        0b1111 => return f64::NAN,
        0b1100.. => (sign_at - 2 - exponent_bits, 0b100),
        _ => (sign_at - exponent_bits, 0),
    };
    let coefficient = implied << exponent_at | field(0, exponent_at);
    let exponent = field(exponent_at, exponent_bits) as i32 - bias;
    let sign = if field(sign_at, 1) == 1 { "-" } else { "" };
    format!("{sign}{coefficient}e{exponent}").parse().unwrap_or(f64::NAN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_width_and_both_forms_are_read() {
        assert_eq!(to_float(&0x3280_1388_u32.to_be_bytes()), 5000.0);
        assert_eq!(to_float(&0x6cb8_967f_u32.to_be_bytes()), 9_999_999.0);
        assert_eq!(to_float(&0xb1a0_0000_0000_000f_u64.to_be_bytes()), -1.5);
        assert_eq!(to_float(&(0x3046_u128 << 112 | 5).to_be_bytes()), 5000.0);
        assert!(to_float(&0x7800_0000_u32.to_be_bytes()).is_nan());
    }
}
