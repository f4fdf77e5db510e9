//! An operator who moves partitions between the directories of a broker, those of coordinators too. Other clients are
//! not to notice.

use crate::clients::peer::Peer;
use crate::shared::Shared;
use model::ErrorCode;
use std::net::SocketAddr;
use std::rc::Rc;
use wire::messages::{
    AlterReplicaLogDir, AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
    DescribableLogDirTopic, DescribeLogDirsRequest, DescribeLogDirsResponse,
};

/// Whether brokers have two directories in the run of this seed.
pub(crate) fn are_in(seed: u64) -> bool {
    seed % 4 == 3
}

pub(crate) fn log_dirs(has_moves: bool) -> &'static str {
    if has_moves { "/data,/more" } else { "/data" }
}

/// Begins moves as long as things go wrong.
pub(crate) async fn move_on(shared: Rc<Shared>, broker: SocketAddr) {
    let mut peer = Peer::at(&shared, broker);
    while shared.is_troubled() {
        let is_moved = move_one(&shared, &mut peer).await;
        shared.count(|outcome| outcome.moved += u64::from(is_moved == Some(true)));
        shared.rest(20).await;
    }
}

/// Whether it was seen in its new place a little later.
async fn move_one(shared: &Shared, peer: &mut Peer) -> Option<bool> {
    let any = |count: usize| shared.below(count.max(1) as u64) as usize;
    let told: DescribeLogDirsResponse = peer.ask(&DescribeLogDirsRequest::default(), 4).await?;
    let to = any(2);
    let topics = &told.results[1 - to].topics;
    let topic = topics.get(any(topics.len()))?;
    let partitions = vec![topic.partitions[any(topic.partitions.len())].partition_index];
    let topics = vec![DescribableLogDirTopic { topic: topic.name.clone(), partitions }];
    let dirs =
        vec![AlterReplicaLogDir { path: told.results[to].log_dir.clone(), topics: topics.clone() }];
    let begun: AlterReplicaLogDirsResponse =
        peer.ask(&AlterReplicaLogDirsRequest { dirs }, 2).await?;
    let error = ErrorCode::from_code(begun.results[0].partitions[0].error_code);
    assert!(matches!(error, ErrorCode::None | ErrorCode::ReplicaNotAvailable), "{error:?}");
    shared.rest(60).await;
    let told: DescribeLogDirsResponse =
        peer.ask(&DescribeLogDirsRequest { topics: Some(topics), ..Default::default() }, 4).await?;
    Some(!told.results[to].topics.first()?.partitions[0].is_future_key)
}
