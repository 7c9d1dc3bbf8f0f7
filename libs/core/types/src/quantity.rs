//! Storage sizes in the notation of Kubernetes, such as `10Gi`.

const MEBIBYTE: u64 = 1 << 20;
const PREFIXES: [char; 6] = ['K', 'M', 'G', 'T', 'P', 'E'];

/// The number of bytes, rounded up. `None` if the text is not a size.
pub fn parse_bytes(text: &str) -> Option<u64> {
    let number = text.trim_end_matches(|character: char| character.is_ascii_alphabetic());
    let factor = match text.get(number.len()..)? {
        "" => 1.0,
        // The API server stores 1.1Gi as a number of thousandths.
        "m" => 1e-3,
        suffix => {
            let (prefix, base) = suffix
                .strip_suffix('i')
                .map_or((suffix, 1000.0), |prefix| (prefix, 1024.0));
            let letter = prefix.replace('k', "K").parse::<char>().ok()?;
            let (power, _) = (1..).zip(PREFIXES).find(|(_, known)| *known == letter)?;
            f64::powi(base, power)
        }
    };
    let bytes = (number.parse::<f64>().ok()? * factor).ceil();
    (0.0..1e19).contains(&bytes).then_some(bytes as u64)
}

/// The size in the largest binary unit that expresses it exactly.
pub fn format_bytes(bytes: u64) -> String {
    let mut units = [("Ti", MEBIBYTE << 20), ("Gi", MEBIBYTE << 10), ("Mi", MEBIBYTE)].into_iter();
    match units.find(|(_, unit)| bytes.is_multiple_of(*unit)) {
        Some((name, unit)) => format!("{}{name}", bytes / unit),
        None => bytes.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every notation that the API server returns is read, and a formatted size reads back as itself.
    #[test]
    fn sizes_are_read_in_every_notation() {
        for (text, bytes) in [
            ("10Gi", 10 << 30),
            ("1.5Gi", 1536 << 20),
            ("20G", 20_000_000_000),
            ("500k", 500_000),
            ("1e9", 1_000_000_000),
            ("1181116006400m", 1_181_116_007),
        ] {
            assert_eq!(parse_bytes(text), Some(bytes), "{text}");
            assert_eq!(parse_bytes(&format_bytes(bytes)), Some(bytes), "{text}");
        }
        for text in ["", "Gi", "10GB", "10gi", "-1Gi", "ten"] {
            assert_eq!(parse_bytes(text), None, "{text}");
        }
    }
}
