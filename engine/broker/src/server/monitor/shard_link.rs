//! Calls from the metrics thread to the shards, through an extra endpoint of the message queues
//! between the shards.

use crate::shard::shard::{Message, Shard};
use runtime::answers::Answers;
use runtime::mailbox::{Mailbox, MeshSeat};
use runtime::spawn;
use std::any::Any;
use std::rc::Rc;

/// The metrics thread's endpoint of the message queues between the shards, with its outstanding
/// calls.
pub(super) struct ShardLink {
    mailbox: Rc<Mailbox<Message>>,
    calls: Answers<Box<dyn Any + Send>>,
}

impl ShardLink {
    pub(super) fn open(seat: MeshSeat<Message>) -> Rc<Self> {
        let link = Rc::new(Self { mailbox: seat.attach(), calls: Answers::default() });
        let receiver = Rc::clone(&link);
        spawn(async move {
            while let Message::Inspected(id, output) = receiver.mailbox.receive().await {
                receiver.calls.deliver(id, output);
            }
        });
        link
    }

    pub(super) fn shards(&self) -> usize {
        self.mailbox.shards()
    }

    /// Runs `body` on a shard. A stalled shard never responds, so the caller limits its wait, and
    /// starts no second call while the first is outstanding.
    pub(super) async fn call<T: Send + 'static, F: Future<Output = T> + 'static>(
        &self,
        to: usize,
        body: impl FnOnce(Rc<Shard>) -> F + Send + 'static,
    ) -> T {
        let (call, guest) = (self.calls.open(), self.mailbox.shard());
        let id = call.id();
        let inspect = move |shard: &Rc<Shard>| {
            let shard = Rc::clone(shard);
            spawn(async move {
                let output = body(Rc::clone(&shard)).await;
                shard.mailbox.send(guest, Message::Inspected(id, Box::new(output)));
            });
        };
        self.mailbox.send(to, Message::Inspect(Box::new(inspect)));
        *call.await.downcast().expect("a call returns its own type")
    }
}
