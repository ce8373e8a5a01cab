//! Tests policies.

use dwell_proto::v1;
use dwell_proto::v1::policies_client::PoliciesClient;
use tonic::Code;

use crate::api::cluster::{bodies_of, client_of_a_follower, message};

fn retry_policy() -> v1::Policy {
    let settings = Some(v1::PolicySettings {
        message_ttl_ms: Some(1),
        dead_letter_exchange: Some(String::new()),
        dead_letter_routing_key: Some("work".into()),
        ..Default::default()
    });
    let apply_to = v1::PolicyTarget::Queues.into();
    v1::Policy { name: "retry".into(), pattern: "^wait".into(), priority: -1, apply_to, settings, operator: false }
}

fn set(policy: v1::Policy) -> v1::SetPolicyRequest {
    v1::SetPolicyRequest { policy: Some(policy) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_applies_to_a_later_queue_until_it_is_deleted() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let mut policies = PoliciesClient::new(client.channel.clone());
    client.declare("work", v1::QueueSettings::default()).await;
    policies.set_policy(set(retry_policy())).await.unwrap();
    let list = policies.list_policies(v1::ListPoliciesRequest::default()).await.unwrap().into_inner();
    assert_eq!((list.policies, list.applying), (vec![retry_policy()], false));

    client.declare("wait", v1::QueueSettings::default()).await;
    client.publish(vec![message("wait", "job")]).await.unwrap();
    assert_eq!(bodies_of(&client.receive("work", 1).await), [b"job"]);
    let with = client.describe("wait").await;
    assert_eq!((with.policy.as_str(), with.settings.unwrap().message_ttl_ms), ("retry", 1));

    let delete = v1::DeletePolicyRequest { policy: "retry".into(), ..Default::default() };
    policies.delete_policy(delete.clone()).await.unwrap();
    let without = client.describe("wait").await;
    assert_eq!((without.policy.as_str(), without.settings), ("", with.own_settings));
    assert_eq!(policies.delete_policy(delete).await.unwrap_err().code(), Code::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_policy_is_rejected_with_the_name_of_the_field() {
    let (_cluster, client) = client_of_a_follower().await;
    let mut policies = PoliciesClient::new(client.channel.clone());
    let settings = Some(v1::PolicySettings { idle_ttl_ms: Some(0), ..Default::default() });
    for (field, policy) in [
        ("policy.name", v1::Policy::default()),
        ("policy.pattern", v1::Policy { pattern: "(".into(), ..retry_policy() }),
        ("policy.apply_to", v1::Policy { apply_to: 99, ..retry_policy() }),
        ("policy.settings.idle_ttl_ms", v1::Policy { settings, ..retry_policy() }),
        ("policy.settings.dead_letter_exchange", v1::Policy { operator: true, ..retry_policy() }),
    ] {
        let status = policies.set_policy(set(policy)).await.unwrap_err();
        assert!(status.code() == Code::InvalidArgument && status.message().contains(field), "{field}: {status}");
    }
}
