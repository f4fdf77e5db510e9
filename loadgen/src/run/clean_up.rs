//! Deletes what a run named itself, and lists what remains.
//!
//! A topic that the user named is never deleted, even if the run created it, because other clients
//! may write to it by then.

use crate::numbers::counted;
use crate::options::args::Args;
use crate::run::target::Target;
use crate::run::topic_changes::TopicChanges;
use crate::session::Session;
use crate::terminal::{erase_progress_line, status};
use crate::workers::consumer::group_id;
use client::{ClientError, Cluster, ErrorKind, open_any};
use model::ErrorCode;
use runtime::random;
use runtime::timer::{sleep, within};
use std::collections::BTreeMap;
use std::time::Duration;
use wire::messages::{DeleteGroupsRequest, DeleteGroupsResponse};

/// The timeout for each step. The first step that exceeds it ends the clean-up.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of attempts to delete a group whose members are still leaving, and their interval.
const GROUP_ATTEMPTS: usize = 5;
const GROUP_RETRY: Duration = Duration::from_millis(200);
/// A note names this many topics or groups, and counts the others.
const NAMES_MAX: usize = 5;

/// What remains in the cluster, by kind and cause.
type Remains = BTreeMap<(&'static str, String), Vec<String>>;

/// What one run has created in the cluster.
pub(super) struct Created {
    /// The random number in the names that the run chooses.
    pub(super) run: u64,
    /// The topics with such a name that the run has, or may have, created.
    pub(super) topics: Vec<String>,
    /// The schema registry's subjects for these topics.
    pub(super) subjects: Vec<String>,
    groups: Vec<String>,
    /// Whether the run ended because no broker responded, so that nothing can be deleted.
    pub(super) is_cluster_gone: bool,
}

impl Created {
    pub(super) fn nothing() -> Self {
        Self {
            run: random::seed() >> 16,
            topics: Vec::new(),
            subjects: Vec::new(),
            groups: Vec::new(),
            is_cluster_gone: false,
        }
    }

    /// Records the groups of consumers that are about to start.
    pub(super) fn add_groups(&mut self, args: &Args) {
        let parts = if args.consumer_count() > 0 { args.consumer_split().parts } else { 0 };
        let id = |index| group_id(args, self.run, index / parts, index % parts);
        self.groups = (0..args.groups as usize * parts).map(id).collect();
    }

    /// Deletes everything unless it is to be kept. Prints and returns a note on what remains.
    pub(super) async fn clean_up(
        self,
        args: &Args,
        target: &Target,
        session: &Session,
    ) -> Vec<String> {
        if args.keep_topic {
            return Vec::new();
        }
        let mut remains = Remains::new();
        if !target.is_temporary() {
            let gone = ErrorKind::Unavailable.with("the cluster is unreachable");
            let mut hung = self.is_cluster_gone.then_some(gone);
            let topics = self.delete_topics(args, target, session, &mut hung).await;
            let groups = self.delete_groups(args, target, &mut hung).await;
            for (kind, all) in [("topic", topics), ("group", groups)] {
                for (name, cause) in all {
                    remains.entry((kind, cause.to_string())).or_default().push(name);
                }
            }
        }
        if !self.subjects.is_empty() {
            let cause = "loadgen deletes nothing in a schema registry".to_owned();
            remains.insert(("subject", cause), self.subjects);
        }
        let notes: Vec<String> = remains.iter().map(note).collect();
        for note in &notes {
            erase_progress_line();
            status!("loadgen: warning: {}", crate::redaction::message(note));
        }
        notes
    }

    /// Returns the topics that remain. Sets `hung` if the cluster stops responding.
    async fn delete_topics(
        &self,
        args: &Args,
        target: &Target,
        session: &Session,
        hung: &mut Option<ClientError>,
    ) -> BTreeMap<String, ClientError> {
        if hung.is_none() && !self.topics.is_empty() {
            let settings = &args.client();
            match step(open_any(target.servers(), settings)).await {
                Ok((mut connection, _)) => {
                    let mut changes =
                        TopicChanges { connection: &mut connection, settings, session };
                    let remaining = changes.delete(&self.topics).await;
                    *hung =
                        remaining.values().find(|why| why.kind() == ErrorKind::TimedOut).cloned();
                    return remaining;
                }
                Err(why) => *hung = Some(why),
            }
        }
        self.topics.iter().filter_map(|name| Some((name.clone(), hung.clone()?))).collect()
    }

    /// Returns the groups that remain.
    async fn delete_groups(
        &self,
        args: &Args,
        target: &Target,
        hung: &mut Option<ClientError>,
    ) -> BTreeMap<String, ClientError> {
        let mut cluster = None;
        if hung.is_none() && !self.groups.is_empty() {
            let opened = step(Cluster::open(target.servers(), &args.client())).await;
            cluster = opened.map_err(|why| *hung = Some(why)).ok();
        }
        let mut remaining = BTreeMap::new();
        for group in &self.groups {
            let cause = match cluster.as_mut().filter(|_| hung.is_none()) {
                Some(cluster) => delete_group(cluster, group).await.err(),
                None => hung.clone(),
            };
            *hung = hung.take().or(cause.clone().filter(|why| why.code().is_none()));
            remaining.extend(cause.map(|cause| (group.clone(), cause)));
        }
        remaining
    }
}

async fn step<T>(request: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
    let hung = || {
        Err(ErrorKind::TimedOut
            .with(format!("the cluster did not respond within {STEP_TIMEOUT:?}")))
    };
    within(STEP_TIMEOUT, request).await.unwrap_or_else(hung)
}

async fn delete_group(cluster: &mut Cluster, group: &str) -> Result<(), ClientError> {
    let request = DeleteGroupsRequest { groups_names: vec![group.to_owned()] };
    let mut attempts = 1..GROUP_ATTEMPTS;
    loop {
        let address = step(cluster.coordinator_of(group)).await?;
        let response: DeleteGroupsResponse = step(cluster.request_at(&address, &request)).await?;
        let code = response.results.first().map(|result| result.error_code);
        match code.map_or(ErrorCode::UnknownServerError, ErrorCode::from_code) {
            ErrorCode::None | ErrorCode::GroupIdNotFound => return Ok(()),
            error
                if (error == ErrorCode::NonEmptyGroup || error.is_retriable())
                    && attempts.next().is_some() =>
            {
                sleep(GROUP_RETRY).await;
            }
            error => return Err(ClientError::from(error).context("DeleteGroups")),
        }
    }
}

fn note(((kind, cause), names): (&(&str, String), &Vec<String>)) -> String {
    let listed = match names.split_at_checked(NAMES_MAX) {
        Some((first, rest @ [_, ..])) => {
            format!("{} and {} more with such names", first.join(", "), rest.len())
        }
        _ => names.join(", "),
    };
    format!("{} of this run may remain ({listed}): {cause}", counted(names.len() as f64, kind))
}
