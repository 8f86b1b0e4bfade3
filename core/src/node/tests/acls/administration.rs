//! Creating, validating and deleting ACLs.

use super::*;

#[test]
fn acls_are_created_once_and_survive_a_restart_until_deleted() {
    let (mut world, _, topic) = world_with_topic();
    let acls = [
        on_topic(ALLOW, Write, "t"),
        on_topic(DENY, Write, "t"),
        on_topic(DENY, Write, "t"),
    ];
    create(&mut world, &acls);
    create(&mut world, &acls);
    world.restart();
    let conn = world.connect();
    assert_eq!(
        world.call(conn, 3, &describe_all()).resources[0].acls.len(),
        2
    );
    let produce = clients::produce(1, topic, 0, &["a"]);
    assert_eq!(produced(&world.call(conn, 13, &produce)).error_code, TOPIC);
    assert_eq!(
        world.call(conn, 3, &delete_denials()).filter_results[0]
            .matching_acls
            .len(),
        1
    );
    assert_eq!(produced(&world.call(conn, 13, &produce)).base_offset, 0);
}

#[test]
fn invalid_acls_are_rejected_one_by_one() {
    let (mut world, conn, _) = world_with_topic();
    let valid = on_topic(ALLOW, Read, "t");
    let creations = vec![
        AclCreation {
            host: "10.0.0.0/8".into(),
            ..valid.clone()
        },
        AclCreation {
            host: "10.0.0.0/33".into(),
            ..valid.clone()
        },
        AclCreation {
            principal: "alice".into(),
            ..valid.clone()
        },
        AclCreation {
            resource_pattern_type: 2,
            ..valid.clone()
        },
        AclCreation {
            operation: 1,
            ..valid
        },
        on_topic(ALLOW, Read, ""),
        rule(ALLOW, Alter, ResourceType::Cluster, "other"),
    ];
    let results = world
        .call(
            conn,
            3,
            &m!(CreateAclsRequest {
                creations: creations
            }),
        )
        .results;
    assert_eq!(results[0].error_code, Code::NONE);
    assert!(
        results[1..]
            .iter()
            .all(|result| result.error_code == Code::INVALID_REQUEST)
    );
    assert_eq!(world.node.image().acls.len(), 1);
}
