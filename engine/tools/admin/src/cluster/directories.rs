//! Commands that list the brokers' log directories and move partitions between the log directories
//! of one broker.

use super::known::{print_note, registered};
use super::progress::Progress;
use super::reassignments::through_outage;
use crate::failures::{ask_every_broker, format_error, join_failures};
use crate::view::{Format, View, print_line};
use clap::Args;
use client::Cluster;
use runtime::clock;
use serde_json::json;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use wire::messages::{
    AlterReplicaLogDir, AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
    DescribableLogDirTopic, DescribeLogDirsPartition, DescribeLogDirsRequest,
    DescribeLogDirsResponse, DescribeLogDirsResult,
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Args)]
pub(crate) struct Move {
    /// The broker's node.id
    broker: i32,
    /// Destination in the broker's log.dirs; a partition's current directory cancels its move
    to: PathBuf,
    /// Move the partitions in this log directory
    #[arg(long, value_name = "DIR", required_unless_present = "topic")]
    from: Option<PathBuf>,
    /// Move the partitions of this topic
    #[arg(long)]
    topic: Option<String>,
    /// Move only these partitions of the topic
    #[arg(long, value_delimiter = ',', requires = "topic")]
    partitions: Vec<i32>,
    /// Wait for the moves to finish, and fail if any does not
    #[arg(long)]
    wait: bool,
}

pub(super) async fn describe_log_dirs(
    cluster: &mut Cluster,
    address: &str,
) -> Result<Vec<DescribeLogDirsResult>, String> {
    let request = DescribeLogDirsRequest::default();
    let reported: DescribeLogDirsResponse = cluster.request_at(address, &request).await?;
    if reported.error_code == 0 {
        Ok(reported.results)
    } else {
        Err(format_error(address, reported.error_code, None))
    }
}

/// Returns the current replicas in a log directory, or its future replicas if `future` is set.
pub(super) fn replicas_in(
    dir: &DescribeLogDirsResult,
    future: bool,
) -> impl Iterator<Item = (&str, &DescribeLogDirsPartition)> {
    let all =
        dir.topics.iter().flat_map(|topic| topic.partitions.iter().map(|one| (&*topic.name, one)));
    all.filter(move |(_, one)| one.is_future_key == future)
}

pub(super) async fn list(cluster: &mut Cluster, format: Format) -> Result<(), String> {
    let columns = [
        "BROKER",
        "DIRECTORY",
        "STATE",
        "PARTITIONS",
        "BYTES",
        "FUTURE-REPLICAS",
        "FREE-BYTES",
        "CORDONED",
    ];
    let mut view = View::new(&columns);
    let (responses, mut failures) =
        ask_every_broker::<_, DescribeLogDirsResponse>(cluster, &DescribeLogDirsRequest::default())
            .await;
    for (id, response) in responses {
        if response.error_code != 0 {
            failures.push(format_error(&format!("broker {id}"), response.error_code, None));
        }
        for dir in response.results {
            view.row(vec![
                json!(id),
                json!(dir.log_dir),
                json!(if dir.error_code == 0 { "online" } else { "offline" }),
                json!(replicas_in(&dir, false).count()),
                json!(replicas_in(&dir, false).map(|(_, one)| one.partition_size).sum::<i64>()),
                json!(replicas_in(&dir, true).count()),
                json!((dir.usable_bytes >= 0).then_some(dir.usable_bytes)),
                json!(dir.is_cordoned),
            ]);
        }
    }
    view.show(format);
    match registered(cluster).await {
        Ok((_, brokers)) => {
            failures.extend(brokers.iter().filter(|one| one.is_fenced).map(|one| {
                format!("broker {} is fenced, so its directories are not listed", one.broker_id)
            }))
        }
        Err(why) => failures.push(format!("the list may lack fenced brokers: {why}")),
    }
    join_failures(failures)
}

impl Move {
    /// Finds the broker's log directory with this path. An offline one is an error, because the
    /// broker lists none of its partitions.
    fn find<'d>(
        &self,
        dirs: &'d [DescribeLogDirsResult],
        path: &Path,
    ) -> Result<&'d DescribeLogDirsResult, String> {
        let found = dirs.iter().find(|dir| Path::new(&dir.log_dir) == path).ok_or_else(|| {
            let known: Vec<&str> = dirs.iter().map(|dir| &*dir.log_dir).collect();
            format!(
                "broker {} has no log directory {}; its directories are {}",
                self.broker,
                path.display(),
                known.join(", ")
            )
        })?;
        if found.error_code != 0 {
            let what = format!(
                "the log directory {} of broker {} is offline",
                path.display(),
                self.broker
            );
            return Err(format_error(
                &what,
                found.error_code,
                Some("no partition can move from or to it"),
            ));
        }
        Ok(found)
    }

    /// Fails unless the directory `from` provably holds no partition.
    async fn check_emptied(
        &self,
        cluster: &mut Cluster,
        address: &str,
        from: &Path,
    ) -> Result<(), String> {
        let request =
            DescribeLogDirsRequest { topics: None, with_health: true, ..Default::default() };
        let response: DescribeLogDirsResponse = cluster.request_at(address, &request).await?;
        let dir = self.find(&response.results, from)?;
        let (is_empty, from) = (replicas_in(dir, false).next().is_none(), from.display());
        if let Some((topic, one)) = replicas_in(dir, true).next() {
            return Err(format!(
                "{topic}-{} is moving into {from}; move it to its current directory to cancel that",
                one.partition_index
            ));
        }
        match response.offline.first() {
            _ if !is_empty => Err(format!(
                "{from} received new partitions during the move; run the command again"
            )),
            Some(one) => Err(format!(
                "the online partitions have moved, but offline ones of {} may remain in {from}; see \
                 `weir cluster health`",
                one.topic
            )),
            None => Ok(()),
        }
    }

    pub(super) async fn run(self, cluster: &mut Cluster) -> Result<(), String> {
        let address = cluster.address_of(self.broker);
        let address =
            address.ok_or(format!("broker {} does not exist or is fenced", self.broker))?;
        let dirs = describe_log_dirs(cluster, &address).await;
        let dirs = dirs.map_err(|why| format!("broker {}: {why}", self.broker))?;
        let DescribeLogDirsResult { log_dir: path, is_cordoned, .. } =
            self.find(&dirs, &self.to)?.clone();
        let from = match &self.from {
            Some(from) => std::slice::from_ref(self.find(&dirs, from)?),
            None => &dirs,
        };
        let all = from.iter().flat_map(|dir| replicas_in(dir, false));
        let mut chosen: Vec<_> = all.map(|(topic, one)| (topic, one.partition_index)).collect();
        if let Some(topic) = &self.topic {
            let meant = BTreeSet::from_iter(self.partitions.iter().copied());
            let is_meant = |index| meant.is_empty() || meant.contains(&index);
            chosen.retain(|(name, index)| name == topic && is_meant(*index));
            let present = BTreeSet::from_iter(chosen.iter().map(|(_, index)| *index));
            if chosen.is_empty() || !meant.is_subset(&present) {
                return Err(format!("broker {} has no matching partition of {topic}", self.broker));
            }
        }
        chosen.sort_unstable();
        let topics = chosen.chunk_by(|a, b| a.0 == b.0).map(|of_topic| DescribableLogDirTopic {
            topic: of_topic[0].0.to_owned(),
            partitions: of_topic.iter().map(|(_, index)| *index).collect(),
        });
        let dirs = vec![AlterReplicaLogDir { path: path.clone(), topics: topics.collect() }];
        let response: AlterReplicaLogDirsResponse =
            cluster.request_at(&address, &AlterReplicaLogDirsRequest { dirs }).await?;
        let failures = response.results.iter().flat_map(|topic| {
            let failed = topic.partitions.iter().filter(|one| one.error_code != 0);
            failed.map(|one| {
                format_error(
                    &format!("{}-{}", topic.name, one.partition_index),
                    one.error_code,
                    is_cordoned.then_some("the directory is cordoned"),
                )
            })
        });
        let mut failures: Vec<String> = failures.collect();
        if (1..chosen.len()).contains(&failures.len()) {
            let accepted = chosen.len() - failures.len();
            failures.push(format!("the other {accepted} partitions are moving to {path}"));
        }
        join_failures(failures)?;
        if self.wait {
            self.wait_for_moves(cluster, &address, &chosen).await?;
            if let (Some(from), None) =
                (self.from.as_ref().filter(|from| **from != self.to), &self.topic)
            {
                self.check_emptied(cluster, &address, from).await?;
            }
        }
        let are = if self.wait { "are in" } else { "are moving to" };
        print_line(&format!("{} partitions {are} {path}", chosen.len()));
        Ok(())
    }

    async fn wait_for_moves(
        &self,
        cluster: &mut Cluster,
        address: &str,
        chosen: &[(&str, i32)],
    ) -> Result<(), String> {
        let mut progress = Progress::default();
        let poll = async |cluster: &mut Cluster| describe_log_dirs(cluster, address).await;
        loop {
            let dirs = through_outage(cluster, poll).await?;
            let to = self.find(&dirs, &self.to)?;
            let ours = |future| {
                replicas_in(to, future).filter(|(topic, one)| {
                    chosen.binary_search(&(topic, one.partition_index)).is_ok()
                })
            };
            let (there, all) = (ours(false).count(), chosen.len());
            if ours(true).count() == 0 {
                let failed =
                    || format!("only {there} of {all} partitions were moved: see the broker's log");
                return if there == all { Ok(()) } else { Err(failed()) };
            }
            if progress.is_due(clock::now()) {
                let sources = dirs.iter().filter(|dir| dir.log_dir != to.log_dir);
                let sources =
                    sources.flat_map(|dir| replicas_in(dir, false)).filter(|(topic, one)| {
                        chosen.binary_search(&(topic, one.partition_index)).is_ok()
                    });
                let full: i64 = sources.map(|(_, one)| one.partition_size).sum();
                let copied: i64 = ours(true).map(|(_, one)| one.partition_size).sum();
                let details = progress.describe(clock::now(), Some((full - copied).max(0)));
                print_note(&format!("{there} of {all} partitions have moved{details}"));
            }
            runtime::timer::sleep(POLL_INTERVAL).await;
        }
    }
}
