//! AlterReplicaLogDirs 1-2 (KIP-113): v2 flexible. It answers once moves are begun; DescribeLogDirs tells how far they are.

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
    let asked = read::<AlterReplicaLogDirsRequest>(request)?;
    let (may, image) = (held.authorizer(request).cluster(Operation::Alter), held.image());
    let dirs: Vec<PathBuf> =
        held.node().dirs.iter().map(|dir| absolute(&dir.path).into()).collect();
    // Of what is named twice the last place counts.
    let mut wanted: BTreeMap<&str, BTreeMap<i32, Option<usize>>> = BTreeMap::new();
    for dir in &asked.dirs {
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
                // Tools ask again: the replica may be about to come to this broker.
                held.want_in(id.ok_or(ErrorCode::ReplicaNotAvailable)?, dir).await?;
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
