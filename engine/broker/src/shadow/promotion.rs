//! Completes `weir promote` at the broker's first start as a writable one.

use crate::metadata::topics;
use crate::shard::shard::Shard;
use config::logging::warning;
use metadata::deletion_rules;
use std::rc::Rc;
use storage::directory::notes::{self, PROMOTED};

/// Protects the topics whose effective settings the shadow has not stored, as a shadow of 0.4.0 did
/// not, and removes the mark of the promotion.
///
/// # Errors
/// The catalog or the file `losses` cannot be written, so the broker must not serve.
pub(crate) async fn finish(shard: &Rc<Shard>) -> Result<(), String> {
    let dirs = Vec::from_iter(shard.node.dirs.iter().map(|dir| dir.path.as_path()));
    if !notes::noted(&dirs, PROMOTED).await.is_ok_and(|text| text.is_some()) {
        return Ok(());
    }
    let failed =
        |why: String| format!("cannot complete the promotion: {why}; start the broker again");
    let image = shard.image();
    let stored = image.by_name.values().filter(|topic| !topic.is_internal());
    let mut incomplete = Vec::from_iter(stored.map(|topic| topic.stored()));
    incomplete.retain_mut(|topic| deletion_rules::keep_all(&mut topic.settings));
    for topic in &incomplete {
        warning!(
            "The shadow did not store the defaults that the source gave this topic, so it now has \
             cleanup.policy=delete and unlimited retention unless it set its own. Use `weir config set topic` to change that.",
            topic = topic.name
        );
    }
    let refused = topics::follow(shard, incomplete).await.map_err(|(_, why)| failed(why))?;
    if let Some((topic, (_, why))) = refused.into_iter().next() {
        return Err(failed(format!("topic {topic}: {why}")));
    }
    if !shard.store_losses().await {
        return Err(failed("no log directory is writable".to_owned()));
    }
    for dir in dirs {
        notes::remove(dir, PROMOTED).await.map_err(|error| failed(error.to_string()))?;
    }
    Ok(())
}
