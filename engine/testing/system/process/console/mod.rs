//! Tests of the web console (`weir ui`): its JSON endpoints, the requests that it rejects, and its
//! page in a real browser.

mod access;
mod api;
mod browser;
mod decoding;
mod decoding_limits;
mod evidence;
pub(crate) mod fixture;
mod journeys;
mod page;
mod quotas;
mod records;
mod registry_stub;
