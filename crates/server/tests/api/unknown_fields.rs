//! Requests from a client whose schema is newer than the server's.

use dwell_proto::v1;
use prost::Message as _;
use tonic::{Request, Status};

use crate::api::access::Raw;
use crate::api::cluster::{client_with_queue, upsert};

const FIELD_99: [u8; 3] = [0x98, 0x06, 0x00];

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_field_ends_a_call_after_earlier_publishes_are_confirmed() {
    let (_cluster, client) = client_with_queue(v1::QueueSettings::default()).await;
    let publish = v1::PublishRequest { messages: vec![upsert(v1::ConflictAction::Keep, "a", 0)], ..Default::default() };
    let valid = v1::PublishStreamRequest { publish: Some(publish), ..Default::default() }.encode_to_vec();
    for (method, earlier) in [("Publish", None), ("Consume", None), ("PublishStream", Some(valid))] {
        let mut awaits_confirm = earlier.is_some();
        let requests = Request::new(futures::stream::iter(earlier.into_iter().chain([FIELD_99.to_vec()])));
        let mut grpc = tonic::client::Grpc::new(client.channel.clone());
        grpc.ready().await.unwrap();
        let call = async {
            let path = format!("/dwell.v1.Messages/{method}").parse().unwrap();
            let mut responses = grpc.streaming(requests, path, Raw).await?.into_inner();
            while responses.message().await?.is_some() {
                awaits_confirm = false;
            }
            Ok::<(), Status>(())
        };
        assert_eq!(v1::Failure::from(&call.await.unwrap_err()).reason(), v1::ErrorReason::UnknownField, "{method}");
        assert!(!awaits_confirm);
    }
}
