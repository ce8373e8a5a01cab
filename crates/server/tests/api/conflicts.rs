//! Tests of publishing with `on_conflict`.

use dwell_proto::v1;
use dwell_proto::v1::ConflictAction::{Keep, Replace, ReplaceBody, ReplaceDueTime, Unspecified};
use dwell_proto::v1::ConflictOutcome::{Inserted, Kept, Replaced, Rescheduled, Successor};
use tonic::Code;

use crate::api::cluster::{bodies_of, client_with_queue, upsert};

const HOUR_MS: i64 = 3_600_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_publish_reports_how_it_resolved_the_conflict() {
    let (_cluster, mut client) = client_with_queue(v1::QueueSettings::default()).await;
    let refused = client.publish(vec![upsert(Keep, "a", 0), upsert(Unspecified, "a", 0)]).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert!(refused.message().contains("`messages[1].on_conflict.action`"), "{refused}");

    let messages = vec![
        upsert(Keep, "a", HOUR_MS),
        upsert(Keep, "b", 0),
        upsert(Replace, "c", 2 * HOUR_MS),
        upsert(ReplaceBody, "d", 0),
        upsert(ReplaceDueTime, "e", 0),
    ];
    let results = client.publish(messages).await.unwrap();
    assert!(results.iter().all(|result| result.outcome() == v1::PublishOutcome::Stored && !result.duplicate));
    let conflicts = [0, 1, 2, 3, 4].map(|position| results[position].conflict.unwrap());
    assert_eq!(conflicts.map(|it| it.outcome()), [Inserted, Kept, Replaced, Replaced, Rescheduled]);
    assert_eq!(conflicts[3].due_at_ms, conflicts[0].due_at_ms + HOUR_MS);
    assert_eq!(results[0].handle, results[1].handle);
    assert_eq!(client.describe("q").await.totals.unwrap().replaced, 2);

    assert_eq!(bodies_of(&client.receive("q", 10).await), [b"d"]);
    let results = client.publish(vec![upsert(Replace, "f", 0)]).await.unwrap();
    assert_eq!(results[0].conflict.unwrap().outcome(), Successor);
}
