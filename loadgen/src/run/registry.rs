//! A schema registry, told of what the values are (`--schema-registry`).

use crate::exit::Failure;
use crate::load::payload::PayloadKind;
use crate::options::args::Args;
use client::Settings;
use model::text::redacted;

/// Registers the schema of the payload for these topics, as a producer's serializer does; its id.
pub(super) async fn register(args: &Args, topics: &[String]) -> Result<Option<u32>, Failure> {
    let (Some(url), PayloadKind::Document(format)) = (&args.schema_registry, &args.payload) else {
        return Ok(None);
    };
    let (url, user) = without_user(url);
    let settings: Settings = args.client();
    let mut id = None;
    for topic in topics {
        let subject = format!("{}/subjects/{topic}-value/versions", url.trim_end_matches('/'));
        let named = |why: String| {
            Failure::unreachable(format!("--schema-registry {}: {why}", redacted(&subject)))
        };
        let answer =
            settings.security.post_json(&subject, user.as_deref(), &format.registration()).await;
        let answer = answer.map_err(named)?;
        let read: Option<serde_json::Value> = serde_json::from_str(&answer).ok();
        let found = read.and_then(|answer| u32::try_from(answer["id"].as_u64()?).ok());
        id = Some(found.ok_or_else(|| named("the response has no schema id".to_owned()))?);
    }
    Ok(id)
}

/// `https://USER:PASSWORD@HOST` without its user, and the user.
fn without_user(url: &str) -> (String, Option<String>) {
    let Some((scheme, rest)) = url.split_once("://") else { return (url.to_owned(), None) };
    let host = rest.split('/').next().unwrap_or_default();
    match host.rsplit_once('@') {
        None => (url.to_owned(), None),
        Some((user, _)) => {
            (format!("{scheme}://{}", &rest[user.len() + 1..]), Some(user.to_owned()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_in_the_url_is_not_part_of_it() {
        let user = |url| without_user(url);
        assert_eq!(user("http://h:8081/x@y"), ("http://h:8081/x@y".to_owned(), None));
        assert_eq!(
            user("https://a:p@ss@h/p"),
            ("https://h/p".to_owned(), Some("a:p@ss".to_owned()))
        );
    }
}
