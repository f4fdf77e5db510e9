//! The settings of the log and of metric names.

use crate::logging::{self, Format, Level, info};
use crate::values::Values;
use metadata::log_level::{self, LOG_LEVEL};

/// The setting that selects text or JSON lines.
pub const LOG_FORMAT: &str = "weir.log.format";
const METRIC_NAMES: &str = "weir.metrics.names";

/// Parses a value of `weir.log.level`.
pub fn parse_log_level(text: &str) -> Result<Level, String> {
    Ok(match log_level::canonical(text)? {
        "error" => Level::Error,
        "warn" => Level::Warn,
        "info" => Level::Info,
        _ => Level::Debug,
    })
}

/// Changes the log level of the running node, and logs the change. `cause` is the setting or the
/// client that the log line names as having changed it.
pub fn change_log_level(to: Level, cause: &str) {
    let from = logging::level();
    if from != to {
        // Log the change at the more verbose level, so it appears if either level includes INFO.
        logging::set_level(from.max(to));
        info!("Changed the log level.", from = from.name(), to = to.name(), by = cause);
        logging::set_level(to);
    }
}

/// Parses a value of `weir.log.format`.
///
/// # Errors
/// The text names no format.
pub fn parse_log_format(text: &str) -> Result<Format, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "text" => Ok(Format::Text),
        "json" => Ok(Format::Json),
        _ => Err(format!("{LOG_FORMAT}={text:?}: expected text or json")),
    }
}

impl Values {
    pub(super) fn log_level(&self) -> Result<Level, String> {
        let text = self.text(LOG_LEVEL);
        parse_log_level(text).map_err(|why| format!("{LOG_LEVEL}={text:?}: {why}"))
    }

    pub(super) fn log_format(&self) -> Result<Format, String> {
        parse_log_format(self.text(LOG_FORMAT))
    }

    pub(super) fn kafka_metric_names(&self) -> Result<bool, String> {
        let text = self.text(METRIC_NAMES);
        match text.to_ascii_lowercase().as_str() {
            "weir" => Ok(false),
            "kafka" => Ok(true),
            _ => Err(format!("{METRIC_NAMES}={text:?}: expected weir or kafka")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    fn config(name: &str, value: &str) -> Result<Config, String> {
        Config::from_pairs([(name.to_owned(), value.to_owned())])
    }

    #[test]
    fn kafka_log_level_names_such_as_fatal_and_trace_select_the_nearest_log_level() {
        let level = |text| config(LOG_LEVEL, text).unwrap().log_level;
        assert!(matches!(level("FATAL"), Level::Error));
        assert!(matches!(level("WARN"), Level::Warn));
        assert!(matches!(level("Info"), Level::Info));
        assert!(matches!(level("TRACE"), Level::Debug));
        assert!(matches!(config(LOG_FORMAT, "JSON").unwrap().log_format, Format::Json));
        assert!(config(METRIC_NAMES, "kafka").unwrap().kafka_metric_names);
    }

    #[test]
    fn unknown_log_level_log_format_or_metric_naming_fails_with_an_error_listing_valid_values() {
        for (name, valid) in [(LOG_LEVEL, "debug"), (LOG_FORMAT, "json"), (METRIC_NAMES, "kafka")] {
            let error = config(name, "other").unwrap_err();
            assert!(error.contains(name) && error.contains(valid), "{error}");
        }
    }
}
