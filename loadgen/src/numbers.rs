//! Number formatting for reports and messages.

/// Formats a number without decimals and with thousands separators.
pub(crate) fn thousands(value: f64) -> String {
    let whole = format!("{:.0}", value.abs());
    let mut out = String::new();
    for (at, digit) in whole.chars().enumerate() {
        if at > 0 && (whole.len() - at) % 3 == 0 {
            out.push(',');
        }
        out.push(digit);
    }
    if value < 0.0 { format!("-{out}") } else { out }
}

/// Formats a value for a sentence or a chart, with fewer decimals the larger it is.
pub(crate) fn rounded(value: f64) -> String {
    match value {
        _ if value >= 100.0 || value.fract() == 0.0 => thousands(value),
        _ if value >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// Formats a value with three decimals, or "-" if there is no value.
pub(crate) fn figure(value: Option<f64>) -> String {
    or_dash(value, |value| format!("{value:.3}"))
}

/// Formats a value with `format`, or as "-" if there is no value.
pub(crate) fn or_dash<T>(value: Option<T>, format: impl FnOnce(T) -> String) -> String {
    value.map_or_else(|| "-".to_owned(), format)
}

/// Formats a number of records with thousands separators, or "-" if there is no value.
pub(crate) fn records(count: Option<i64>) -> String {
    or_dash(count, |count| thousands(count as f64))
}

/// Formats a count with its noun, which is plural unless the count is 1.
pub(crate) fn counted(count: f64, what: &str) -> String {
    format!("{} {what}{}", thousands(count), if count == 1.0 { "" } else { "s" })
}
