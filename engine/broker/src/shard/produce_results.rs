//! Collects the produce results for other shards, so that each gets one message per loop turn
//! instead of one per partition.

use crate::fetch::pending_requests::Token;
use runtime::mailbox::Spares;
use runtime::notify::Notify;
use std::cell::RefCell;
use wire::produce::ProduceResult;

/// Results, each with its request and the index of its partition in that request.
pub(crate) type Results = Vec<(Token, u32, ProduceResult)>;

/// The results that are not sent yet, by receiving shard.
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

    /// The caller resumes after the tasks that were ready at the first result have added theirs.
    pub(crate) async fn next(&self) -> (usize, Results) {
        self.added.until(|| self.unsent.borrow_mut().pop()).await
    }
}
