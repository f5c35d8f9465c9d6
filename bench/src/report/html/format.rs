//! Formats values and text for the page.

/// The unit of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueUnit {
    Count,
    Micros,
    Bytes,
    Seconds,
    Percent,
}

impl ValueUnit {
    /// The value with three significant digits and a suitable prefix.
    pub(super) fn show(self, value: f64) -> String {
        const BINARY: [(f64, &str); 3] = [
            (1_073_741_824.0, " GiB"),
            (1_048_576.0, " MiB"),
            (1024.0, " KiB"),
        ];
        const DECIMAL: [(f64, &str); 3] = [(1e9, " G"), (1e6, " M"), (1e3, " k")];
        const TIME: [(f64, &str); 2] = [(1e6, " s"), (1e3, " ms")];
        let (steps, plain): (&[(f64, &str)], &str) = match self {
            Self::Count => (&DECIMAL, ""),
            Self::Micros => (&TIME, " µs"),
            Self::Bytes => (&BINARY, " B"),
            Self::Seconds => (&[], " s"),
            Self::Percent => (&[], " %"),
        };
        let fits = |(size, _): &&(f64, &str)| value.abs() >= *size;
        let (size, unit) = steps.iter().find(fits).copied().unwrap_or((1.0, plain));
        format!("{}{unit}", short(value / size))
    }
}

fn short(value: f64) -> String {
    let digits = match value.abs() {
        small if small < 10.0 => 2,
        middle if middle < 100.0 => 1,
        _ => 0,
    };
    let text = format!("{value:.digits$}");
    if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    } else {
        text
    }
}

/// Escapes text for HTML.
pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_has_three_digits_and_a_suitable_unit() {
        assert_eq!(ValueUnit::Count.show(4_507_379.0), "4.51 M");
        assert_eq!(ValueUnit::Count.show(0.0), "0");
        assert_eq!(ValueUnit::Micros.show(730.0), "730 µs");
        assert_eq!(ValueUnit::Micros.show(15_900.0), "15.9 ms");
        assert_eq!(ValueUnit::Bytes.show(60.0 * 1024.0), "60 KiB");
        assert_eq!(ValueUnit::Seconds.show(30.0), "30 s");
    }
}
