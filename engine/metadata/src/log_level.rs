//! The names of log levels, as values of `weir.log.level` and of Kafka's root logger.

/// The broker setting that holds the level.
pub const LOG_LEVEL: &str = "weir.log.level";

/// Returns `error`, `warn`, `info` or `debug`. Case is ignored, and Kafka's outermost levels map
/// to the nearest one.
///
/// # Errors
/// The text names no level.
pub fn canonical(text: &str) -> Result<&'static str, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "fatal" | "error" => Ok("error"),
        "warn" | "warning" => Ok("warn"),
        "info" => Ok("info"),
        "debug" | "trace" => Ok("debug"),
        _ => Err("error, warn, info or debug is expected".to_owned()),
    }
}
