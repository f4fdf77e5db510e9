//! The syntax that Kafka's broker and client configurations share.
//!
//! In: the bytes of a file, and the environment. Out: names and values.
//! Never: the meaning of a setting, or a value in an error message.
#![forbid(unsafe_code)]

mod kafka_opts;
mod parser;
mod pipes;
mod providers;
mod secrets;
pub mod text_file;

pub use kafka_opts::{JAAS_FILE, JvmOptions, system_property};
pub use parser::{Entry, parse, trim};
pub use pipes::read_file_or_pipe;
pub use providers::{Unresolved, resolve_placeholders};
pub use secrets::{check_has_no_secret, hide, is_setting_name};
