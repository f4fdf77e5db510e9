//! Generates random ACLs for the test user and installs them on both clusters.

use crate::common::Client;
use runtime::random::Random;
use wire::messages::{
    AclCreation, CreateAclsRequest, CreateAclsResponse, DeleteAclsFilter, DeleteAclsRequest,
    DeleteAclsResponse,
};

/// The name and password of the user who is subject to ACLs.
pub(crate) const USER: (&str, &str) = ("some", "s-secret");

const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const CLUSTER: i8 = 4;
const TRANSACTIONAL_ID: i8 = 5;
/// The resources that ACLs can refer to: resource type, name and candidate operations.
const ALL: [(i8, &str, &[i8]); 15] = [
    (TOPIC, "a", &[3, 4, 5, 6, 7, 8, 10, 11]),
    (TOPIC, "b", &[3, 4, 5, 6, 7, 8, 10, 11]),
    (TOPIC, "c", &[2, 3, 4, 8]),
    (TOPIC, "x.y", &[3, 4, 5, 6, 7, 8, 10, 11]),
    (TOPIC, "nosuch", &[3, 4, 5, 8]),
    (TOPIC, "__consumer_offsets", &[3, 4, 8]),
    (TOPIC, "*", &[3, 8, 10]),
    (GROUP, "g", &[3, 6, 8, 10, 11]),
    (GROUP, "h", &[3, 6, 8, 10, 11]),
    (GROUP, "payers", &[3, 8]),
    (GROUP, "rare", &[2]),
    (CLUSTER, "kafka-cluster", &[5, 6, 7, 8, 9, 10, 11, 12]),
    (TRANSACTIONAL_ID, "t1", &[4, 8]),
    (TRANSACTIONAL_ID, "t2", &[4, 8]),
    (TRANSACTIONAL_ID, "*", &[8]),
];

/// Replaces all ACLs on both clusters with the same new random set.
pub(crate) fn replace_acls(random: &mut Random, sides: [&mut Client; 2]) {
    let mut one_in = |bound: u64| random.next_u64().is_multiple_of(bound);
    let mut creations = Vec::new();
    for (resource_type, name, operations) in ALL {
        for operation in operations {
            if !one_in(3) {
                continue;
            }
            let is_prefix = name.len() == 1 && one_in(6);
            creations.push(AclCreation {
                resource_type,
                resource_name: name.to_owned(),
                resource_pattern_type: if is_prefix { 4 } else { 3 },
                principal: if one_in(5) { "User:*".to_owned() } else { format!("User:{}", USER.0) },
                host: if one_in(8) { "10.0.0.1".to_owned() } else { "*".to_owned() },
                operation: *operation,
                permission_type: if one_in(10) { 2 } else { 3 },
            });
        }
    }
    let all = DeleteAclsFilter {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let create = CreateAclsRequest { creations };
    for client in sides {
        let gone: DeleteAclsResponse =
            client.call(&DeleteAclsRequest { filters: vec![all.clone()] }, 3);
        assert_eq!(gone.filter_results[0].error_code, 0);
        let created: CreateAclsResponse = client.call(&create, 3);
        assert!(created.results.iter().all(|result| result.error_code == 0), "{created:?}");
    }
}
