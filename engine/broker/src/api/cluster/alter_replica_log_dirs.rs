//! AlterReplicaLogDirs 1-2 (KIP-113): v2 flexible. The broker responds once the moves are queued;
//! DescribeLogDirs reports their progress.

use super::describe_log_dirs::absolute;
use crate::api::context::Partitions;
use crate::api::request_log::admin_change;
use crate::network::request::Request;
use crate::shard::response::{ResponseSize, read};
use auth::acl::Operation;
use config::logging::event;
use model::ErrorCode;
use runtime::Slice;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use wire::WireError;
use wire::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, TopicErrors};

pub(crate) async fn handle(
    held: Partitions<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<AlterReplicaLogDirsResponse, WireError> {
    let body = read::<AlterReplicaLogDirsRequest>(request)?;
    let (may, image) = (held.authorizer(request).cluster(Operation::Alter), held.image());
    let dirs: Vec<PathBuf> =
        held.node().dirs.iter().map(|dir| absolute(&dir.path).into()).collect();
    // If a partition is listed twice, the last directory applies.
    let mut wanted: BTreeMap<&str, BTreeMap<i32, Option<usize>>> = BTreeMap::new();
    for dir in &body.dirs {
        let number = dirs.iter().position(|known| known == Path::new(&dir.path));
        for topic in &dir.topics {
            size.add(topic.topic.len() + 40).await?;
            let of_topic = wanted.entry(&topic.topic).or_default();
            for index in &topic.partitions {
                size.add(40).await?;
                of_topic.insert(*index, number);
            }
        }
    }
    let mut moves = Vec::new();
    for (name, partitions) in &wanted {
        let topic = image.topic(name);
        moves.extend(partitions.iter().map(|(index, dir)| {
            let dir = may.and(dir.ok_or(ErrorCode::LogDirNotFound))?;
            let id = topic.and_then(|topic| topic.partition(*index));
            // Admin tools retry on this error, because the replica may be about to move to this
            // broker.
            Ok((id.ok_or(ErrorCode::ReplicaNotAvailable)?, dir))
        }));
        size.add(8 * partitions.len()).await?;
    }
    let (mut queued, mut slice) = (held.move_to_log_dirs(moves).await.into_iter(), Slice::begin());
    let mut results = Vec::new();
    for (name, partitions) in wanted {
        let mut errors = Vec::new();
        for ((index, dir), result) in partitions.into_iter().zip(&mut queued) {
            if let (Ok(()), Some(dir)) = (result, dir) {
                let (partition, dir) = (format!("{name}-{index}"), dirs[dir].display());
                let text = event!(
                    "Assigned a replica to a log directory.",
                    partition = partition,
                    dir = dir
                );
                admin_change(request, text);
            }
            errors.push((index, result.err().unwrap_or(ErrorCode::None)));
            slice.yield_if_over().await;
        }
        results.push(TopicErrors::new(name, errors.into_iter()));
    }
    Ok(AlterReplicaLogDirsResponse { results, ..Default::default() })
}
