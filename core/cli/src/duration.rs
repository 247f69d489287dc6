//! Parses the durations in flags, and formats durations for text and JSON output.

use std::time::Duration;

use crate::input::unquote;

/// Parses a duration such as `10s`, `1m30s`, `250ms` or `0`. The error omits the input, which could be a secret.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    let invalid = || "must be a duration with a unit, such as 250ms, 10s or 5m".to_owned();
    humantime::parse_duration(unquote(text)).map_err(|_| invalid())
}

/// Formats a duration compactly, rounding down: `950ms`, `8.2s`, `12m05s`, `3h07m`.
pub(crate) fn format_short(duration: Duration) -> String {
    let (secs, ms) = (duration.as_secs(), duration.as_millis());
    match secs {
        0 => format!("{ms}ms"),
        1..60 => format!("{}.{}s", secs, duration.subsec_millis() / 100),
        60..3600 => format!("{}m{:02}s", secs / 60, secs % 60),
        _ => format!("{}h{:02}m", secs / 3600, secs / 60 % 60),
    }
}

/// Returns a duration in whole milliseconds, the unit of the JSON output.
pub(crate) fn as_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_units_and_a_bare_zero() {
        assert_eq!(parse("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(parse("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse("0"), Ok(Duration::ZERO));
        for invalid in ["", "10", "-1s", "ten", "1x", "s", "99999999999999999999s"] {
            let message = parse(invalid).expect_err(invalid);
            assert!(message.contains("unit"), "{message}");
        }
    }

    #[test]
    fn shows_few_digits() {
        let cases = [
            (950, "950ms"),
            (8_250, "8.2s"),
            (725_000, "12m05s"),
            (11_220_000, "3h07m"),
        ];
        for (ms, expected) in cases {
            assert_eq!(format_short(Duration::from_millis(ms)), expected);
        }
    }
}
