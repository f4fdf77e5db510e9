//! Checks that the comparison reports wrong responses. It sends an ordinary request for every API
//! to Weir, and compares the response with every copy that has one fault.

use super::Side;
use super::answer::{IGNORED_FIELDS, Node, differences};
use super::exceptions::{Exceptions, Pass, facts};
use super::requests::Generator;
use crate::common::{BrokerExt, start_broker};
use std::collections::BTreeSet;

/// Faults that must be among those that are tried and reported.
const REQUIRED: [&str; 4] = [
    r#"Metadata .topics["orders"]: there | absent"#,
    r#"OffsetFetch .groups["billing"].topics["orders"]: there | absent"#,
    r#"ListGroups .groups["billing"]: there | absent"#,
    "ShareFetch .error_code: 0 | 122",
];
/// The differences that Kafka shows in ordinary requests too, as the API and a part of the line.
const EXPECTED: [(&str, &str); 6] = [
    ("CreateTopics", "configs[\"weir."),
    ("CreateTopics", "configs[\"message.format.version\"]: absent | there"),
    ("DescribeQuorum", ".log_end_offset: "),
    ("DescribeQuorum", ".high_watermark: "),
    ("AddRaftVoter", ".error_code: 35 | 42"),
    ("RemoveRaftVoter", ".error_code: 35 | 42"),
];

/// Returns each copy of `node` that lacks one element, has an extra one, or has one changed value.
/// `values` are the replacements that are tried besides an arbitrary one.
fn faulty(node: &Node, values: &[String]) -> Vec<Node> {
    let value = |text: &str| Node::Value(text.to_owned());
    match node {
        Node::Value(text) => {
            let next = text.parse::<i64>().map(|number| number.wrapping_add(2).to_string());
            let other = next.unwrap_or_else(|_| "AAAA-other".to_owned());
            values.iter().chain([&other]).filter(|new| *new != text).map(|new| value(new)).collect()
        }
        Node::Fields(fields) => {
            let mut all = Vec::new();
            for (at, (name, field)) in fields.iter().enumerate() {
                // All unknown topic IDs are equal, so only the zero ID can replace one.
                let values = if name == "topic_id" { &[] } else { values };
                if !IGNORED_FIELDS.contains(&name.as_str()) {
                    all.extend(faulty(field, values).into_iter().map(|changed| {
                        let mut fields = fields.clone();
                        fields[at].1 = changed;
                        Node::Fields(fields)
                    }));
                }
            }
            all
        }
        Node::Items(items) => {
            let with = |at: usize, new: &[Node]| {
                Node::Items([&items[..at], new, items.get(at + 1..).unwrap_or_default()].concat())
            };
            let mut all = vec![with(items.len(), &[value("\"extra\"")])];
            for (at, item) in items.iter().enumerate() {
                all.extend([with(at, &[]), with(at, &[item.clone(), item.clone()])]);
                // The first and the last element stand for all in a long list.
                if at == 0 || at + 1 == items.len() {
                    all.extend(faulty(item, values).into_iter().map(|new| with(at, &[new])));
                }
            }
            all
        }
    }
}

#[test]
fn wrong_response_to_an_ordinary_request_is_reported_for_every_api() {
    let broker = start_broker(&[
        "--group.initial.rebalance.delay.ms=0",
        "--group.streams.initial.rebalance.delay.ms=0",
        "--authorizer.class.name=StandardAuthorizer",
        "--super.users=User:ANONYMOUS",
    ]);
    let mut side = Side::new(&broker.address, 1, 1);
    side.client = broker.client();
    side.create_fixed_topics();
    let versions = side.versions();
    let mut exceptions = Exceptions::of(Pass::Acls);
    let (mut reported, mut accepted) = (BTreeSet::new(), BTreeSet::new());
    for request in Generator::new(0, &versions, &versions).ordinary() {
        side.refresh_topics();
        side.refresh_groups();
        let mut before = side.share_offsets(request.api);
        let (api, exchange, specifics) =
            (request.api.api().name, (request.send)(&mut side), side.specifics(request.api));
        before.extend(side.facts(request.version, &specifics.normalize(&exchange.request)));
        let response = specifics.parse(&exchange.response);
        let right = specifics.fields(&response);
        assert_eq!(right[""], "there", "{api} has no response");
        let mut wrong =
            faulty(&response, &[exceptions.values(api), vec!["122".to_owned()]].concat());
        wrong.push(Node::Value("closed".to_owned()));
        for wrong in wrong.iter().map(|wrong| specifics.fields(wrong)) {
            for (kafka, weir) in [(&right, &wrong), (&wrong, &right)] {
                let found = differences(kafka, weir);
                assert!(!found.is_empty(), "{api}: a fault is invisible in {wrong:#?}");
                let facts = [before.clone(), facts("kafka", kafka), facts("weir", weir)].concat();
                let unlisted = exceptions.unlisted(api, found.clone(), &facts);
                if unlisted.is_empty() {
                    accepted.extend(found.into_iter().map(|line| (api, line)));
                }
                reported.extend(unlisted.iter().map(|line| format!("{api} {line}")));
            }
        }
    }
    accepted
        .retain(|(api, line)| !EXPECTED.iter().any(|(of, part)| of == api && line.contains(part)));
    assert!(accepted.is_empty(), "these wrong responses pass: {accepted:#?}");
    for fault in REQUIRED {
        assert!(reported.contains(fault), "{fault} was not tried");
    }
    for api in wire::api_key::APIS.iter().map(|api| api.name) {
        let is_tried = reported.contains(&format!("{api} response: there | closed"));
        assert!(is_tried, "add a request for {api} to `Generator::ordinary`");
    }
}
