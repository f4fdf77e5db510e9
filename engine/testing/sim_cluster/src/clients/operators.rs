//! Operators who make, delete and look for the same topics at the same time, each at the controller that it takes for active.

use crate::clients::leaders::address_of;
use crate::clients::peer::Peer;
use crate::models::controller_node::PORT;
use crate::models::linearizable::{Call, Told, is_linearizable};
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
/// Then they go on to another name: each call without an answer excuses one fault.
const CALLS_OF_A_NAME: usize = 16;

/// Makes a topic, or only asks whether it could. `None`: nothing was done, and nothing is told.
pub(crate) async fn create(peer: &mut Peer, name: &str, validate_only: bool) -> Option<Told> {
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: Some(1),
        replication_factor: Some(3),
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], validate_only, ..Default::default() };
    let told: Option<CreateTopicsResponse> = peer.ask(&request, 7).await;
    match told.map(|told| ErrorCode::from_code(told.topics[0].error_code)) {
        Some(ErrorCode::None) if validate_only => Some(Told::Found(false)),
        Some(ErrorCode::None) => Some(Told::Changed(true)),
        Some(ErrorCode::TopicAlreadyExists) => Some(Told::Found(true)),
        Some(ErrorCode::InvalidReplicationFactor) => None,
        Some(ErrorCode::NotController) | None => (!validate_only).then_some(Told::Unknown(true)),
        Some(error) => panic!("{name} is not made: {error:?}"),
    }
}

async fn delete(peer: &mut Peer, name: &str) -> Told {
    let request = DeleteTopicsRequest { topic_names: vec![name.to_owned()], ..Default::default() };
    let told: Option<DeleteTopicsResponse> = peer.ask(&request, 5).await;
    match told.map(|told| ErrorCode::from_code(told.responses[0].error_code)) {
        Some(ErrorCode::None) => Told::Changed(false),
        Some(ErrorCode::UnknownTopicOrPartition) => Told::Found(false),
        Some(ErrorCode::NotController) | None => Told::Unknown(false),
        Some(error) => panic!("{name} is not deleted: {error:?}"),
    }
}

struct Operator {
    shared: Rc<Shared>,
    /// Of all operators, for each name.
    calls: Rc<RefCell<Vec<Vec<Call>>>>,
    /// Who has answered last.
    active: Option<Peer>,
}

impl Operator {
    /// One call about the name of this number; it is to make or delete the topic, or only looks. Whether it was answered.
    async fn call(&mut self, number: usize, change: Option<bool>) -> bool {
        // Who is not sure of the controller only looks.
        let change = change.filter(|_| self.active.is_some());
        let mut peer = self.active.take().unwrap_or_else(|| {
            let any = 1 + self.shared.below(self.shared.brokers.get() as u64) as i32;
            Peer::at(&self.shared, (address_of(any), PORT).into())
        });
        let (name, start) = (format!("brief-{number}"), tick());
        let told = match change {
            Some(false) => Some(delete(&mut peer, &name).await),
            Some(true) | None => create(&mut peer, &name, change.is_none()).await,
        };
        let Some(told) = told else { return false };
        self.calls.borrow_mut()[number].push(Call { start, end: tick(), told });
        self.shared.count(|outcome| {
            outcome.topics_made += u64::from(told == Told::Changed(true));
            outcome.topics_deleted += u64::from(told == Told::Changed(false));
        });
        self.active = (!matches!(told, Told::Unknown(_))).then_some(peer);
        self.active.is_some()
    }

    async fn work(&mut self) {
        while self.shared.is_troubled() {
            let number = {
                let mut calls = self.calls.borrow_mut();
                if calls.last().is_none_or(|last| last.len() >= CALLS_OF_A_NAME) {
                    calls.push(Vec::new());
                }
                calls.len() - 1
            };
            let change = self.shared.one_in(2).then(|| self.shared.one_in(2));
            let is_answered = self.call(number, change).await;
            self.shared.rest(if is_answered { 250 } else { 40 }).await;
        }
    }

    /// Looks at each name once more, and at all that was told of it.
    async fn check(&mut self) {
        let names = self.calls.borrow().len();
        for number in 0..names {
            while !self.call(number, None).await {
                self.shared.rest(20).await;
            }
            let calls = &self.calls.borrow()[number];
            assert!(is_linearizable(calls), "brief-{number}: no order fits {calls:#?}");
        }
    }
}

/// Starts them. They count as one of the senders, and the last one checks what all were told.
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
