//! Kubernetes resource quantities. `k8s-openapi` represents them only as strings.

use std::str::FromStr;

/// An amount of memory or storage.
#[derive(Debug, Clone)]
pub struct Quantity {
    /// The amount, rounded to whole bytes.
    pub bytes: u64,
}

/// The error returned for text that is not a quantity of at least one byte.
#[derive(Debug, thiserror::Error)]
#[error("expected a Kubernetes quantity of at least one byte, such as 512Mi or 20Gi (got `{0}`)")]
pub struct InvalidQuantity(String);

impl FromStr for Quantity {
    type Err = InvalidQuantity;

    fn from_str(text: &str) -> Result<Quantity, InvalidQuantity> {
        let number = text.trim_end_matches(char::is_alphabetic);
        match (number.parse::<f64>(), factor(&text[number.len()..])) {
            (Ok(number), Some(factor)) if number * factor >= 1.0 => {
                Ok(Quantity { bytes: (number * factor).round() as u64 })
            }
            _ => Err(InvalidQuantity(text.to_owned())),
        }
    }
}

fn factor(suffix: &str) -> Option<f64> {
    let power = |base: u64, suffixes: [&str; 7]| {
        suffixes.iter().position(|known| *known == suffix).map(|exponent| base.pow(exponent as u32) as f64)
    };
    power(1000, ["", "k", "M", "G", "T", "P", "E"])
        .or(power(1024, ["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"]))
        // The API server stores a fractional number of bytes, such as 1.1Gi, in thousandths.
        .or((suffix == "m").then_some(0.001))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_kubernetes_notations_are_parsed() {
        let bytes = |text: &str| text.parse::<Quantity>().unwrap().bytes;
        for (left, right) in [("1Ki", "1024"), ("1.5Gi", "1536Mi"), ("2G", "2e+09"), ("1.1Gi", "1181116006400m")] {
            assert_eq!(bytes(left), bytes(right), "{left}");
        }
        for text in ["", "Gi", "1GB", "-1Gi", "512m", "inf"] {
            assert!(text.parse::<Quantity>().is_err(), "{text}");
        }
    }
}
