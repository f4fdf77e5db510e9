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
    let mut results = Vec::new();
    for (name, partitions) in wanted {
        let (topic, mut errors) = (image.topic(name), Vec::new());
        for (index, dir) in partitions {
            let begun = async {
                let dir = may.and(dir.ok_or(ErrorCode::LogDirNotFound))?;
                let id = topic.and_then(|topic| topic.partition(index));
                // Admin tools retry on this error, because the replica may be about to move to this
                // broker.
                held.move_to_log_dir(id.ok_or(ErrorCode::ReplicaNotAvailable)?, dir).await?;
                let (partition, dir) = (format!("{name}-{index}"), dirs[dir].display());
                admin_change(
                    request,
                    event!(
                        "Assigned a replica to a log directory.",
                        partition = partition,
                        dir = dir
                    ),
                );
                Ok(())
            };
            errors.push((index, begun.await.err().unwrap_or(ErrorCode::None)));
            size.add(8).await?;
        }
        results.push(TopicErrors::new(name, errors.into_iter()));
    }
    Ok(AlterReplicaLogDirsResponse { results, ..Default::default() })
}
