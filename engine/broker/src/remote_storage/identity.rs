//! Finds the store id, the random id that marks an object store as this cluster's, for a broker
//! that has not recorded one.
//!
//! The broker takes the id from another broker, or from a store that has one of its topics. Only
//! the broker with the lowest id creates a store id in an empty location, and only if no broker
//! knows of another store id. It first proposes the id to the other brokers, so that the cluster
//! still recognizes the id if that broker loses its disk.

use crate::cluster::peers;
use crate::shard::shard::Shard;
use crate::shard::store_identity::{Claim, NOTE, missing, taken};
use model::TopicId;
use remote_storage::failure::Failure;
use remote_storage::objects::Archive;
use remote_storage::snapshot_format::MetadataEntry;
use remote_storage::snapshot_slot::{metadata_key, read_entries};
use remote_storage::{Fenced, Identity, PartitionKey};
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage::directory::notes;
use wire::messages::{ASKS_FOR_STORE_ID, ApiVersionsRequest, ApiVersionsResponse};

/// A broker that waits for the metadata or for another broker tries again after this time.
const RETRY: Duration = Duration::from_millis(200);
/// A broker that still waits for the object store's id after this time reports a failure.
const PATIENCE: Duration = Duration::from_secs(30);
/// A broker waits at most this long for another broker to record its proposal, because the others
/// may be unable to reach the store.
const PROPOSAL_WAIT: Duration = Duration::from_secs(2);

/// The paths of the online log directories, in which the broker can record the object store's id.
pub(super) fn directories(shard: &Shard) -> Vec<&Path> {
    shard.node.dirs.iter().filter(|dir| !dir.health.is_offline()).map(|dir| &*dir.path).collect()
}

/// Determines the random id that marks the object store as this cluster's, and records it in the
/// log directories. Runs on shard 0, and retries until the id is confirmed.
pub(super) async fn establish(shard: Rc<Shard>) {
    let (identity, interval) =
        (&shard.node.remote.identity, shard.node.config.remote.task_interval);
    let mut noted = Vec::new();
    for dir in directories(&shard) {
        let text = notes::noted(&[dir], NOTE).await.ok().flatten().unwrap_or_default();
        let is_own = text.split_once('\n').is_some_and(|(_, id)| id == shard.node.cluster_id());
        noted.push(if is_own { Claim::parse(&text) } else { Claim::None });
    }
    let claim = noted.iter().copied().max().unwrap_or_default();
    identity.set_claim(claim);
    if let Claim::Confirmed(_) = claim {
        if noted.iter().any(|other| *other != claim) {
            // One log directory with the store id is enough; the next start retries the others.
            let _ = record(&shard, claim).await;
        }
        return;
    }
    let (mut refused_at, mut proposed_at, started) = (None, None, clock::now());
    while !shard.is_stopping() {
        let as_of = shard.node.cluster.metadata_as_of_ns.load(Relaxed);
        let mut pause = RETRY.min(interval);
        match Box::pin(attempt(&shard, &mut proposed_at)).await {
            Ok(true) => return,
            Ok(false) if clock::now() < started + PATIENCE => {}
            Ok(false) => {
                let why = "the store has no identity yet; check the log of the broker with the lowest id, which creates it";
                identity.set_failure(Failure::Local(why.to_owned()));
                pause = interval;
            }
            // The metadata may not show yet the broker that has just created the identity.
            Err(Failure::Foreign(_))
                if shard.node.is_in_cluster()
                    && as_of <= refused_at.get_or_insert_with(clock::now).0 => {}
            Err(failure) => {
                identity.set_failure(failure);
                pause = interval;
            }
        }
        timer::sleep(pause).await;
    }
}

async fn record(shard: &Shard, claim: Claim) -> Result<(), Failure> {
    notes::put(&directories(shard), NOTE, &claim.note(shard.node.cluster_id())).await?;
    shard.node.remote.identity.set_claim(claim);
    Ok(())
}

/// The object store ids, proposed or confirmed, that this broker and the other unfenced brokers
/// with an object store report.
struct Claims {
    /// This broker's claim comes first.
    all: Vec<Claim>,
    /// Whether this broker may create the object store's id: it is unfenced, every other broker has
    /// responded, and none of them has a lower broker id.
    may_create: bool,
}

impl Claims {
    /// Records another broker's proposal, if this broker has none.
    async fn adopt_proposal(&mut self, shard: &Shard) -> Result<(), Failure> {
        if let (Claim::None, Some(&proposed @ Claim::Proposed(_))) =
            (self.all[0], self.all.iter().max())
        {
            record(shard, proposed).await?;
            self.all[0] = proposed;
        }
        Ok(())
    }

    /// Whether no other broker has recorded the proposal of `id`, and one of them still can.
    fn awaits_adoption(&self, id: TopicId) -> bool {
        let others = &self.all[1..];
        others.contains(&Claim::None) && !others.contains(&Claim::Proposed(id))
    }
}

async fn claims(shard: &Shard) -> Result<Claims, Failure> {
    let (image, me) = (shard.image(), shard.node.id());
    let own = shard.node.remote.identity.claim().unwrap_or_default();
    let mut claims = Claims { all: vec![own], may_create: true };
    if !shard.node.is_in_cluster() {
        return Ok(claims);
    }
    claims.may_create = image.brokers.get(&me).is_some_and(|broker| !broker.is_fenced);
    let client_software_name = ASKS_FOR_STORE_ID.to_owned();
    let request = ApiVersionsRequest {
        client_software_name,
        client_software_version: "1".to_owned(),
        ..Default::default()
    };
    let mut unreachable = None;
    for (id, _) in image.brokers.iter().filter(|(id, broker)| **id != me && !broker.is_fenced) {
        match peers::send::<_, ApiVersionsResponse>(shard, *id, &request, 3).await {
            Ok(ApiVersionsResponse { store_id: None, .. }) => {}
            Ok(ApiVersionsResponse { store_id: Some(text), .. }) => {
                claims.all.push(Claim::parse(&text));
                claims.may_create &= me < *id && !text.is_empty();
            }
            Err(why) => unreachable = Some((*id, why)),
        }
    }
    match unreachable.filter(|_| !claims.all.iter().any(|one| matches!(one, Claim::Confirmed(_)))) {
        Some((id, why)) => Err(Failure::Local(format!(
            "cannot ask broker {id} for the identity of the object store: {why}"
        ))),
        None => Ok(claims),
    }
}

/// Tries once to determine and record the object store's id, and returns whether that id is
/// confirmed. False means that the broker waits for the metadata or for other brokers. `proposed_at`
/// is when an attempt first waited for another broker to record the proposal.
async fn attempt(shard: &Shard, proposed_at: &mut Option<Nanos>) -> Result<bool, Failure> {
    let (node, bucket) = (&shard.node, shard.remote.bucket()?);
    if node.is_in_cluster() && node.cluster.metadata_as_of_ns.load(Relaxed) == 0 {
        return Ok(false);
    }
    let (cluster_id, location) = (node.cluster_id(), node.remote.location());
    // Read the store first: a broker that has written the store id there reports that id by now.
    let archive = Archive::open(Rc::clone(bucket), cluster_id).await;
    let stored = match &archive {
        Ok(Some(archive)) => archive.identity().await?,
        _ => None,
    };
    let mut claims = claims(shard).await?;
    if let Some(confirmed @ Claim::Confirmed(_)) = claims.all.iter().max() {
        return record(shard, *confirmed).await.map(|()| true);
    }
    claims.adopt_proposal(shard).await?;
    let archive = archive?;
    let content = match &archive {
        Some(archive) if archive.is_fenced => return Err(Failure::Fenced(Fenced::Restored)),
        Some(archive) => content_of(shard, archive).await?,
        None => Content::Nothing,
    };
    let has_evicted = node.remote.identity.has_evicted_logs();
    let id = match (stored, content) {
        (Some(Identity { id, .. }), Content::Own) => id,
        (Some(Identity { id, .. }), _) if claims.all.contains(&Claim::Proposed(id)) => id,
        (Some(_), _) | (None, Content::Foreign) => return Err(taken(&location, cluster_id)),
        (None, Content::Nothing) if !claims.may_create && !has_evicted => return Ok(false),
        (None, content) => {
            let id = match claims.all[0] {
                Claim::Proposed(id) => id,
                _ => Identity::random_id(),
            };
            if claims.all[0] == Claim::None {
                record(shard, Claim::Proposed(id)).await?;
            }
            if content == Content::Nothing && has_evicted {
                return Err(missing(&location, cluster_id, id));
            }
            // A store with this cluster's topics is recognized by them.
            if content == Content::Nothing
                && claims.awaits_adoption(id)
                && clock::now() < *proposed_at.get_or_insert_with(clock::now) + PROPOSAL_WAIT
            {
                return Ok(false);
            }
            node.remote.probe(bucket).await?;
            let archive = Archive::create(Rc::clone(bucket), cluster_id).await?;
            if archive.create_identity(id).await?.id != id {
                return Ok(false);
            }
            id
        }
    };
    record(shard, Claim::Confirmed(id)).await.map(|()| true)
}

/// Which cluster's topics a directory of the bucket holds. Topic ids are random, so one matching
/// topic id proves that the directory is this cluster's.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Nothing,
    Own,
    /// The bucket directory has records, and none of this cluster's topics.
    Foreign,
}

async fn content_of(shard: &Shard, archive: &Archive) -> Result<Content, Failure> {
    let Archive { bucket, layout, .. } = archive;
    let names = bucket.list_directories(&layout.prefix()).await?;
    let stored: Vec<TopicId> = names.iter().filter_map(|name| TopicId::parse(name)).collect();
    let entries = match read_entries::<MetadataEntry>(bucket, &metadata_key(layout)).await {
        Ok(None) | Err(Failure::Corrupt(_)) => Vec::new(),
        read => read?.map(|(_, entries, _)| entries).unwrap_or_default(),
    };
    let named = entries.iter().filter_map(|entry| match entry {
        MetadataEntry::Topic(topic) => TopicId::parse(&topic.id),
        _ => None,
    });
    let image = shard.image();
    if named.chain(stored.iter().copied()).any(|id| image.by_id.contains_key(&id)) {
        return Ok(Content::Own);
    }
    for topic in stored {
        let listed = bucket.list(&layout.topic_prefix(topic)).await?;
        if listed
            .iter()
            .any(|one| matches!(layout.parse(&one.key), Some((_, PartitionKey::Object(_)))))
        {
            return Ok(Content::Foreign);
        }
    }
    Ok(Content::Nothing)
}
