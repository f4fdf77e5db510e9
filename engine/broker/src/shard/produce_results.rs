//! Collects the produce results for other shards, so that each gets one message per loop turn
//! instead of one per partition.

use crate::fetch::pending_requests::Token;
use runtime::mailbox::Spares;
use runtime::notify::Notify;
use std::cell::RefCell;
use wire::produce::ProduceResult;

/// Produce results of single partitions, each with the token of its request and the index of the
/// partition in that request.
pub(crate) type Results = Vec<(Token, u32, ProduceResult)>;

/// The produce results that have not yet been sent to the shards that received the requests,
/// grouped by those shards.
#[derive(Default)]
pub(crate) struct ProduceResults {
    unsent: RefCell<Vec<(usize, Results)>>,
    added: Notify,
}

impl ProduceResults {
    pub(crate) fn push(&self, spares: &Spares<Results>, result: (Token, u32, ProduceResult)) {
        let (mut unsent, to) = (self.unsent.borrow_mut(), usize::from(result.0.shard));
        let at = unsent.iter().rposition(|(shard, _)| *shard == to).unwrap_or_else(|| {
            unsent.push((to, spares.take()));
            unsent.len() - 1
        });
        unsent[at].1.push(result);
        self.added.notify();
    }

    /// Waits for unsent produce results, and returns those for one shard together with that shard's
    /// index. The caller resumes only after the tasks that were ready at the first result have
    /// added theirs.
    pub(crate) async fn next(&self) -> (usize, Results) {
        self.added.until(|| self.unsent.borrow_mut().pop()).await
    }
}
