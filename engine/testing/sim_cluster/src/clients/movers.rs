//! An operator that moves partitions, including internal ones, between a broker's log directories.
//! The moves must not affect other clients.

use crate::clients::peer::Peer;
use crate::shared::Shared;
use model::ErrorCode;
use std::net::SocketAddr;
use std::rc::Rc;
use wire::messages::{
    AlterReplicaLogDir, AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
    DescribableLogDirTopic, DescribeLogDirsRequest, DescribeLogDirsResponse,
};

/// Whether brokers have two log directories in the run with this seed.
pub(crate) fn enabled_for(seed: u64) -> bool {
    seed % 4 == 3
}

pub(crate) fn log_dirs(has_moves: bool) -> &'static str {
    if has_moves { "/data,/more" } else { "/data" }
}

/// Keeps moving random partitions between a broker's log directories, until the simulation stops
/// injecting faults.
pub(crate) async fn move_partitions(shared: Rc<Shared>, broker: SocketAddr) {
    let mut peer = Peer::at(&shared, broker);
    while shared.in_fault_phase() {
        let is_moved = move_one(&shared, &mut peer).await;
        shared.count(|outcome| outcome.moved += u64::from(is_moved == Some(true)));
        shared.sleep_up_to(20).await;
    }
}

/// Moves a random partition. Returns whether it was in its new directory shortly afterwards.
async fn move_one(shared: &Shared, peer: &mut Peer) -> Option<bool> {
    let any = |count: usize| shared.below(count.max(1) as u64) as usize;
    let response: DescribeLogDirsResponse =
        peer.request(&DescribeLogDirsRequest::default(), 4).await?;
    let to = any(2);
    let topics = &response.results[1 - to].topics;
    let topic = topics.get(any(topics.len()))?;
    let partitions = vec![topic.partitions[any(topic.partitions.len())].partition_index];
    let topics = vec![DescribableLogDirTopic { topic: topic.name.clone(), partitions }];
    let dirs = vec![AlterReplicaLogDir {
        path: response.results[to].log_dir.clone(),
        topics: topics.clone(),
    }];
    let begun: AlterReplicaLogDirsResponse =
        peer.request(&AlterReplicaLogDirsRequest { dirs }, 2).await?;
    let error = ErrorCode::from_code(begun.results[0].partitions[0].error_code);
    assert!(matches!(error, ErrorCode::None | ErrorCode::ReplicaNotAvailable), "{error:?}");
    shared.sleep_up_to(60).await;
    let response: DescribeLogDirsResponse = peer
        .request(&DescribeLogDirsRequest { topics: Some(topics), ..Default::default() }, 4)
        .await?;
    Some(!response.results[to].topics.first()?.partitions[0].is_future_key)
}
