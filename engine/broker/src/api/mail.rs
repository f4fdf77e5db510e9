//! Handles messages from other shards: this shard's parts of their requests, and the results of its
//! own requests.

use crate::api::data::{fetch, produce};
use crate::observe::stages::Stage;
use crate::partitions::hosted_partition::Host;
use crate::shard::shard::{Message, Shard};
use std::rc::Rc;

/// A list of produce results that is kept for reuse is shrunk to a capacity of at most this many
/// results.
const RESULTS_KEPT: usize = 4096;

/// Sends the results of the partitions that this shard appends for other shards.
pub(crate) async fn send_produce_results(shard: Rc<Shard>) {
    loop {
        let (to, results) = shard.produce_results.next().await;
        shard.mailbox.send(to, Message::Produced(results));
    }
}

/// Processes this shard's mailbox until the thread ends.
pub(crate) async fn serve(shard: Rc<Shard>) {
    for received in 1u64.. {
        if received % 256 == 0 {
            // A shard that sends continuously must not starve this shard's other tasks.
            runtime::yield_now().await;
        }
        let message = shard.mailbox.receive().await;
        if !matches!(message, Message::Inspect(_)) {
            shard.request_counts().on_hop();
        }
        match message {
            Message::Produce { frame, image, token, verifications, sent } => {
                shard.stages().ended(Stage::ShardQueue, sent);
                produce::append_owned(&shard, frame, image, token, verifications);
            }
            Message::Produced(mut results) => {
                for (token, index, result) in results.drain(..) {
                    shard.requests.on_produced(token, index, result);
                }
                results.shrink_to(RESULTS_KEPT);
                shard.node.spare_results.give_back(results);
            }
            Message::Fetch { frame, image, token, part, sent } => {
                shard.stages().ended(Stage::ShardQueue, sent);
                fetch::read_owned(&shard, frame, image, token, part);
            }
            Message::Fetched { token, part } => {
                shard.buffers.recycle_parts(shard.requests.on_part(token, part));
            }
            Message::Refreshed { token, part, at } => {
                shard.buffers.recycle_parts(shard.requests.on_refreshed(token, part, at));
            }
            Message::Moved { token, at } => shard.requests.on_moved(token, at, true),
            Message::SessionUpdate { to, id } => shard.notify_session(to, id),
            Message::Call(call) | Message::Inspect(call) => call(&shard),
            Message::Inspected(..) => unreachable!("only the metrics thread receives it"),
        }
    }
}
