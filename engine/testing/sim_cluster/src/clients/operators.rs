//! Simulated admin clients that concurrently create, delete and look up the same topics, each at
//! the controller that it believes is active. Their recorded calls and results must be
//! linearizable.

use crate::clients::leaders::address_of;
use crate::clients::peer::Peer;
use crate::models::controller_node::PORT;
use crate::models::linearizable::{Call, CallResult, is_linearizable};
use crate::shared::{Shared, tick};
use model::ErrorCode;
use runtime::spawn;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use wire::messages::{
    CreatableTopic, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
    DeleteTopicsResponse,
};

const OPERATORS: usize = 3;
/// The operators switch to a new topic name after this many calls, because each call without a
/// response can hide one violation.
const CALLS_PER_NAME: usize = 16;

/// Creates a topic, or only validates the request. Returns `None` if the call had no effect and
/// revealed nothing.
pub(crate) async fn create(peer: &mut Peer, name: &str, validate_only: bool) -> Option<CallResult> {
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: Some(1),
        replication_factor: Some(3),
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], validate_only, ..Default::default() };
    let response: Option<CreateTopicsResponse> = peer.request(&request, 7).await;
    match response.map(|told| ErrorCode::from_code(told.topics[0].error_code)) {
        Some(ErrorCode::None) if validate_only => Some(CallResult::Found(false)),
        Some(ErrorCode::None) => Some(CallResult::Changed(true)),
        Some(ErrorCode::TopicAlreadyExists) => Some(CallResult::Found(true)),
        Some(ErrorCode::InvalidReplicationFactor) => None,
        Some(ErrorCode::NotController) | None => {
            (!validate_only).then_some(CallResult::Unknown(true))
        }
        Some(error) => panic!("{name} was not created: {error:?}"),
    }
}

async fn delete(peer: &mut Peer, name: &str) -> CallResult {
    let request = DeleteTopicsRequest { topic_names: vec![name.to_owned()], ..Default::default() };
    let response: Option<DeleteTopicsResponse> = peer.request(&request, 5).await;
    match response.map(|told| ErrorCode::from_code(told.responses[0].error_code)) {
        Some(ErrorCode::None) => CallResult::Changed(false),
        Some(ErrorCode::UnknownTopicOrPartition) => CallResult::Found(false),
        Some(ErrorCode::NotController) | None => CallResult::Unknown(false),
        Some(error) => panic!("{name} is not deleted: {error:?}"),
    }
}

struct Operator {
    shared: Rc<Shared>,
    /// The calls of all operators, for each topic name.
    calls: Rc<RefCell<Vec<Vec<Call>>>>,
    /// The controller that responded to the last call.
    active: Option<Peer>,
}

impl Operator {
    /// Makes one call for topic `number`: a create (`Some(true)`), a delete (`Some(false)`) or a
    /// lookup. Returns whether the call got a definite result.
    async fn call(&mut self, number: usize, change: Option<bool>) -> bool {
        // An operator that does not know the active controller only looks the topic up.
        let change = change.filter(|_| self.active.is_some());
        let mut peer = self.active.take().unwrap_or_else(|| {
            let any = 1 + self.shared.below(self.shared.brokers.get() as u64) as i32;
            Peer::at(&self.shared, (address_of(any), PORT).into())
        });
        let (name, start) = (format!("brief-{number}"), tick());
        let reported = match change {
            Some(false) => Some(delete(&mut peer, &name).await),
            Some(true) | None => create(&mut peer, &name, change.is_none()).await,
        };
        let Some(reported) = reported else { return false };
        self.calls.borrow_mut()[number].push(Call { start, end: tick(), result: reported });
        self.shared.count(|outcome| {
            outcome.topics_made += u64::from(reported == CallResult::Changed(true));
            outcome.topics_deleted += u64::from(reported == CallResult::Changed(false));
        });
        self.active = (!matches!(reported, CallResult::Unknown(_))).then_some(peer);
        self.active.is_some()
    }

    async fn work(&mut self) {
        while self.shared.in_fault_phase() {
            let number = {
                let mut calls = self.calls.borrow_mut();
                if calls.last().is_none_or(|last| last.len() >= CALLS_PER_NAME) {
                    calls.push(Vec::new());
                }
                calls.len() - 1
            };
            let change = self.shared.one_in(2).then(|| self.shared.one_in(2));
            let is_answered = self.call(number, change).await;
            self.shared.sleep_up_to(if is_answered { 250 } else { 40 }).await;
        }
    }

    /// Looks up each topic once more, and checks that the recorded creates, deletes and lookups of
    /// that topic are linearizable.
    async fn check(&mut self) {
        let names = self.calls.borrow().len();
        for number in 0..names {
            while !self.call(number, None).await {
                self.shared.sleep_up_to(20).await;
            }
            let calls = &self.calls.borrow()[number];
            assert!(is_linearizable(calls), "brief-{number}: not linearizable: {calls:#?}");
        }
    }
}

/// Starts the simulated admin clients. Together they count as one unfinished client in
/// `Shared::senders`, and the last to finish checks that their calls are linearizable.
pub(crate) fn start(shared: &Rc<Shared>) {
    shared.senders.set(shared.senders.get() + 1);
    let (calls, at_work) = (Rc::default(), Rc::new(Cell::new(OPERATORS)));
    for _ in 0..OPERATORS {
        let (shared, at_work) = (Rc::clone(shared), Rc::clone(&at_work));
        let mut operator = Operator { shared, calls: Rc::clone(&calls), active: None };
        spawn(async move {
            operator.work().await;
            at_work.set(at_work.get() - 1);
            if at_work.get() == 0 {
                operator.check().await;
                operator.shared.senders.set(operator.shared.senders.get() - 1);
            }
        });
    }
}
