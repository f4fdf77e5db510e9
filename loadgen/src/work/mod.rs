//! What a thread does: sends, consumes, verifies; here, and on other machines.

pub(crate) mod agent;
pub(crate) mod channel;
pub(crate) mod consumer;
mod consumer_protocol;
mod contents;
pub(crate) mod crew;
pub(crate) mod envelope;
pub(crate) mod histogram;
pub(crate) mod layout;
mod making;
pub(crate) mod member;
mod outbox;
pub(crate) mod producer;
mod producing;
pub(crate) mod progress;
pub(crate) mod reader;
pub(crate) mod reread;
mod share_consumer;
pub(crate) mod stalls;
mod transaction;
mod unanswered;
pub(crate) mod verifier;
