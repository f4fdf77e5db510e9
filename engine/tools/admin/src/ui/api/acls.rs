//! `/api/acls`: the ACLs of the cluster, as `weir acl list` shows them.

use super::commands::command;
use crate::acl::{self, Resources};
use crate::ui::http::{Failure, Request};
use crate::ui::state::Console;
use client::Cluster;
use serde_json::{Value, json};

/// A cluster that has no authorizer or denies the request gives `acls_error`, never an empty list.
pub(super) async fn list(console: &Console, request: &Request) -> Result<Value, Failure> {
    request.allow_only(&[])?;
    let listed = async {
        let mut cluster = Cluster::open_first(&console.servers(), &console.settings).await?;
        acl::list(&mut cluster, None, Resources::default()).await
    };
    let listed = listed.await;
    Ok(json!({
        "acls": listed.as_ref().ok().map(|view| view.json()),
        "acls_error": listed.err(),
        "commands": [command(console, &["acl", "list"], &[])],
    }))
}
