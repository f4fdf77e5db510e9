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

/// Formats a value with three decimals, or "-" if there is no value.
pub(crate) fn figure(value: Option<f64>) -> String {
    value.map_or("-".to_owned(), |value| format!("{value:.3}"))
}

/// Formats a count with its noun, which is plural unless the count is 1.
pub(crate) fn counted(count: f64, what: &str) -> String {
    format!("{} {what}{}", thousands(count), if count == 1.0 { "" } else { "s" })
}
