//! The assignment of replicas to log directories, and the handling of failed directories (KIP-858).

use crate::controller::Controller;
use crate::partition_change::Change;
use model::{DirectoryId, ErrorCode, TopicId};
use wire::messages::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, AssignedDirectory,
    AssignedDirectoryResult, AssignedPartitionResult, AssignedTopic, AssignedTopicResult,
};
use wire::metadata_records::{BrokerRegistrationChangeRecord, MetadataRecord, PartitionRecord};

impl Controller {
    /// Handles AssignReplicasToDirs, in which a broker reports the log directory of its replicas.
    pub fn assign_replicas(
        &mut self,
        request: &AssignReplicasToDirsRequest,
    ) -> AssignReplicasToDirsResponse {
        let id = request.broker_id;
        if let Err(error) = self.check_epoch(id, request.broker_epoch) {
            return AssignReplicasToDirsResponse { error_code: error.code(), ..Default::default() };
        }
        let mut directories = Vec::new();
        for AssignedDirectory { id: directory, topics } in &request.directories {
            let mut results = Vec::new();
            for AssignedTopic { topic_id, partitions } in topics {
                let assign = |one: &wire::messages::AssignedPartition| {
                    let partition_index = one.partition_index;
                    let assigned = self.assign(id, *directory, *topic_id, partition_index);
                    let error_code = assigned.err().unwrap_or(ErrorCode::None).code();
                    AssignedPartitionResult { partition_index, error_code }
                };
                let partitions = partitions.iter().map(assign).collect();
                results.push(AssignedTopicResult { topic_id: *topic_id, partitions });
            }
            directories.push(AssignedDirectoryResult { id: *directory, topics: results });
        }
        AssignReplicasToDirsResponse { directories, ..Default::default() }
    }

    fn assign(
        &mut self,
        broker: i32,
        directory: DirectoryId,
        topic_id: TopicId,
        index: i32,
    ) -> Result<(), ErrorCode> {
        let topic = self.state.topics.get(&topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let partition = topic.partitions.get(&index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let place = partition.replicas.iter().position(|id| *id == broker);
        let place = place.ok_or(ErrorCode::NotLeaderOrFollower)?;
        let mut directories = self.directories_of(partition, &partition.replicas);
        directories[place] = directory;
        let change = Change { directories: Some(directories), ..Change::default() };
        let changed = self.change_record(partition, change);
        self.write(changed);
        if !self.state.brokers[&broker].log_dirs.contains(&directory) {
            // The directory has already failed, so remove the replica from the ISR.
            let partition = self.state.topics[&topic_id].partitions[&index].clone();
            let changed = self.change_record(&partition, Change::without(&partition, broker));
            self.write(changed);
        }
        Ok(())
    }

    /// Records a broker's failed log directories, and removes the replicas in them from their ISRs
    /// and from leadership.
    pub(crate) fn on_directories_failed(&mut self, id: i32, offline: &[DirectoryId]) {
        let known = &self.state.brokers[&id];
        let log_dirs: Vec<DirectoryId> =
            known.log_dirs.iter().copied().filter(|dir| !offline.contains(dir)).collect();
        if log_dirs.len() == known.log_dirs.len() || log_dirs.is_empty() {
            // Nothing changed, or all directories failed, in which case the broker stops by itself.
            return;
        }
        let broker_epoch = known.broker_epoch;
        let record = BrokerRegistrationChangeRecord {
            broker_id: id,
            broker_epoch,
            log_dirs,
            ..Default::default()
        };
        self.write([MetadataRecord::BrokerRegistrationChangeRecord(record)]);
        let was_there = |partition: &PartitionRecord| {
            let place = partition.replicas.iter().position(|replica| *replica == id);
            let directory = place.and_then(|place| partition.directories.get(place));
            directory.is_some_and(|directory| offline.contains(directory))
        };
        self.change_partitions(|_, partition| {
            was_there(partition).then(|| Change::without(partition, id))
        });
    }
}
