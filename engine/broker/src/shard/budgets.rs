//! The limits that keep one client from taking a shard's memory or time from the others.

use crate::network::memory::{RequestMemory, ResponseMemory};
use crate::shard::node::Node;
use model::limits::DECOMPRESSED_BYTES_MAX;
use runtime::budget::Budget;
use std::rc::Rc;
use std::sync::Arc;

/// The number of a shard's requests that decompress in time slices concurrently. It also bounds
/// their slices per iteration of the event loop.
const CONCURRENT_DECOMPRESSIONS: usize = 2;

/// The number of large responses that a shard builds concurrently. It must be at least 2, because a
/// `Budget` waits for at most half of its capacity.
const CONCURRENT_LARGE_RESPONSES: usize = 2;

/// The memory budgets and the concurrency limits of one shard.
pub(crate) struct Budgets {
    pub(crate) requests: RequestMemory,
    /// The memory budget for responses other than those of fetches. Fetch responses use
    /// `Node::fetch_memory` instead, so that consumers cannot delay metadata responses.
    pub(crate) responses: Rc<ResponseMemory>,
    /// The limited permits for building large responses, and for starting large requests other than
    /// produces and fetches.
    pub(crate) large_responses: Rc<Budget>,
    /// The memory budget for decompression in time slices, which also limits its concurrency.
    pub(crate) decompression: Rc<Budget>,
}

impl Budgets {
    pub(super) fn new(node: &Node, shard: usize) -> Self {
        Self {
            requests: RequestMemory::new(&node.request_budgets, shard),
            responses: ResponseMemory::new(Arc::clone(&node.response_budget)),
            large_responses: Budget::new(CONCURRENT_LARGE_RESPONSES),
            decompression: Budget::new(CONCURRENT_DECOMPRESSIONS * DECOMPRESSED_BYTES_MAX),
        }
    }

    /// Whether the shard's decompression budget or its permits for large responses are in use, or
    /// response memory is short. Each connection then runs only one request at a time of the APIs
    /// other than produce and fetch, so that it cannot take everything that is released.
    pub(crate) fn is_contended(&self) -> bool {
        self.decompression.is_used() || self.large_responses.is_used() || self.responses.is_short()
    }
}
