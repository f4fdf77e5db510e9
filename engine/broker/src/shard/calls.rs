//! Runs a closure on another shard and returns its result, for work outside the data path.

use crate::quotas::client::{running_client, spawn_for};
use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::Message;
use crate::shard::shard::Shard;
use model::TopicPartition;
use std::any::Any;
use std::pin::Pin;
use std::rc::Rc;

/// The result of a call. Its type is erased, so that the code of a call is compiled only once.
pub(crate) type Erased = Box<dyn Any + Send>;
pub(crate) type BoxedFuture<T> = Pin<Box<dyn Future<Output = T>>>;
type Body = Box<dyn FnOnce(Rc<Shard>) -> BoxedFuture<Erased> + Send>;

impl Shard {
    /// Runs `body` on shard `to` and returns its result. It is meant for work outside the hot path.
    /// Once started, `body` completes even if the caller is dropped, so a client that disconnects
    /// leaves nothing half done.
    pub(crate) async fn call<T: Send + 'static, F: Future<Output = T> + 'static>(
        self: &Rc<Self>,
        to: usize,
        body: impl FnOnce(Rc<Self>) -> F + Send + 'static,
    ) -> T {
        let body: Body = Box::new(|shard| {
            let output = body(shard);
            Box::pin(async { Box::new(output.await) as Erased })
        });
        *self.call_erased(to, body).await.downcast().expect("the output has the call's return type")
    }

    async fn call_erased(self: &Rc<Self>, to: usize, body: Body) -> Box<dyn Any> {
        if to == self.id() {
            let body = body(Rc::clone(self));
            return self.complete_erased(Box::pin(async { body.await as Box<dyn Any> })).await;
        }
        let (place, from, client) = (self.calls.open(), self.id(), running_client());
        let id = place.id();
        self.mailbox.until_room().await;
        self.mailbox.send(
            to,
            Message::Call(Box::new(move |there| {
                let there = Rc::clone(there);
                let task = async move {
                    let output = body(Rc::clone(&there)).await;
                    let response = Message::Call(Box::new(move |back: &Rc<Self>| {
                        back.calls.deliver(id, output);
                    }));
                    there.mailbox.send(from, response);
                };
                spawn_for(client, Box::pin(task));
            })),
        );
        place.await
    }

    /// Runs `work` on this shard and returns its result. `work` completes even if the caller is
    /// dropped.
    pub(crate) async fn complete<T: 'static>(
        self: &Rc<Self>,
        work: impl Future<Output = T> + 'static,
    ) -> T {
        let work = Box::pin(async { Box::new(work.await) as Box<dyn Any> });
        *self.complete_erased(work).await.downcast().expect("the output has the work's type")
    }

    async fn complete_erased(self: &Rc<Self>, work: BoxedFuture<Box<dyn Any>>) -> Box<dyn Any> {
        let (place, back) = (self.calls.open(), Rc::clone(self));
        let id = place.id();
        let task = async move {
            let output = work.await;
            back.calls.deliver(id, output);
        };
        spawn_for(running_client(), Box::pin(task));
        place.await
    }

    /// As `call`, on the shard that owns a partition. The owner does not change meanwhile.
    pub(crate) async fn call_owner<T: Send + 'static, F: Future<Output = T> + 'static>(
        self: &Rc<Self>,
        id: TopicPartition,
        body: impl FnOnce(Rc<Self>) -> F + Send + 'static,
    ) -> T {
        let _route = self.routes.enter(Traffic::Call, Scope::Partition(id)).await;
        self.call(self.owner_of(id), body).await
    }
}
