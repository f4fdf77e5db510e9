//! One broker's part of a sample: its groups, and the offsets of its leaders.

use super::groups;
use crate::link::Link;
use crate::ui::snapshot::{Group, Partition, Snapshot};
use model::ErrorCode;
use std::collections::BTreeMap;
use wire::ApiKey;
use wire::list_offsets::{EARLIEST, LATEST};
use wire::messages::{
    ListGroupsRequest, ListGroupsResponse, ListOffsetsPartition, ListOffsetsRequest,
    ListOffsetsResponse, ListOffsetsTopic,
};

/// The responses of one broker. After a failure the broker gets no more requests in this sample.
pub(super) struct Probe {
    id: i32,
    link: Link,
    error: Option<String>,
    warning: Option<String>,
    groups: BTreeMap<String, Group>,
    ends: ListOffsetsResponse,
    starts: ListOffsetsResponse,
}

impl Probe {
    pub(super) fn new(id: i32, link: Link) -> Self {
        Self {
            id,
            link,
            error: None,
            warning: None,
            groups: BTreeMap::new(),
            ends: ListOffsetsResponse::default(),
            starts: ListOffsetsResponse::default(),
        }
    }

    pub(super) async fn read_groups(&mut self) {
        let Err(why) = self.try_read_groups().await else { return };
        // Without a quorum, a broker that still accepts connections can delay ListGroups.
        match self.link.version(ApiKey::ListGroups).await {
            Ok(_) => {
                self.warning = Some(format!("Broker {} did not list its groups: {why}.", self.id));
            }
            Err(_) => self.error = Some(why),
        }
    }

    async fn try_read_groups(&mut self) -> Result<(), String> {
        let listed: ListGroupsResponse = self.link.request(&ListGroupsRequest::default()).await?;
        if listed.error_code != 0 {
            let error = ErrorCode::from_code(listed.error_code).name();
            self.warning = Some(format!("Broker {} did not list its groups: {error}.", self.id));
        }
        self.groups = groups::describe(&mut self.link, self.id, listed.groups).await?;
        Ok(())
    }

    pub(super) async fn read_logs(&mut self, snapshot: &Snapshot) {
        if self.error.is_none() {
            self.error = self.try_read_logs(snapshot).await.err();
        }
    }

    async fn try_read_logs(&mut self, snapshot: &Snapshot) -> Result<(), String> {
        self.ends = self.link.request(&offsets_request(snapshot, self.id, LATEST)).await?;
        self.starts = self.link.request(&offsets_request(snapshot, self.id, EARLIEST)).await?;
        Ok(())
    }

    /// Adds the responses to the snapshot, and returns the connection.
    pub(super) fn merge_into(self, snapshot: &mut Snapshot) -> Link {
        snapshot.groups.extend(self.groups);
        snapshot.warnings.extend(self.warning);
        merge_offsets(snapshot, self.ends, |partition| &mut partition.end);
        merge_offsets(snapshot, self.starts, |partition| &mut partition.start);
        if let Some(why) = &self.error {
            snapshot
                .warnings
                .push(format!("Broker {} did not report its offsets: {why}.", self.id));
        }
        snapshot.brokers.entry(self.id).or_default().error = self.error;
        self.link
    }
}

fn offsets_request(snapshot: &Snapshot, leader: i32, timestamp: i64) -> ListOffsetsRequest {
    let topics = snapshot.topics.iter().map(|(name, topic)| {
        let led = topic.partitions.iter().filter(|(_, one)| one.leader == Some(leader));
        let partitions = led.map(|(&partition_index, _)| ListOffsetsPartition {
            partition_index,
            timestamp,
            ..Default::default()
        });
        ListOffsetsTopic { name: name.clone(), partitions: partitions.collect() }
    });
    let topics = topics.filter(|topic| !topic.partitions.is_empty()).collect();
    ListOffsetsRequest { topics, ..Default::default() }
}

fn merge_offsets(
    snapshot: &mut Snapshot,
    response: ListOffsetsResponse,
    field: fn(&mut Partition) -> &mut Option<i64>,
) {
    for listed in response.topics {
        let Some(topic) = snapshot.topics.get_mut(&listed.name) else { continue };
        for result in listed.partitions.iter().filter(|one| one.error_code == 0 && one.offset >= 0)
        {
            if let Some(partition) = topic.partitions.get_mut(&result.partition_index) {
                *field(partition) = Some(result.offset);
            }
        }
    }
}
