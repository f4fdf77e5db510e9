//! `weir ui`: its JSON routes and guards, and its page in a real browser.

mod api;
mod browser;
mod fixture;
mod page;
mod quotas;
