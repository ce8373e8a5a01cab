//! Tests the status of outboxes.

use dwell_proto::v1;
use prost::Message as _;
use tonic::{Code, Status};

use crate::api::access::{Caller, add_user, nodes_with};

async fn report(caller: &Caller, name: &str, problem: &str) -> Result<(), Status> {
    let request = v1::ReportOutboxRequest { name: name.into(), lag_ms: 7, failed_rows: 2, problem: problem.into() };
    caller.call("/dwell.v1.Outboxes/ReportOutbox", request.encode_to_vec()).await.map(drop)
}

async fn list(caller: &Caller) -> Vec<v1::Outbox> {
    let response = caller.call("/dwell.v1.Outboxes/ListOutboxes", Vec::new()).await.unwrap();
    v1::ListOutboxesResponse::decode(response).unwrap().outboxes
}

async fn delete(caller: &Caller, user: Option<&str>) -> Result<(), Code> {
    let request = v1::DeleteOutboxRequest { name: "shop".into(), user: user.map(str::to_owned) };
    caller.call("/dwell.v1.Outboxes/DeleteOutbox", request.encode_to_vec()).await.map(drop).map_err(|it| it.code())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordinary_user_cannot_see_overwrite_or_delete_the_outbox_of_another() {
    let directory = tempfile::tempdir().unwrap();
    let (_cluster, address) = nodes_with(None, directory.path()).await;
    let [root, relay, eve, monitor] = ["root", "relay", "eve", "monitor"].map(|user| Caller::new(address, user));
    add_user(&root, "relay", false, ["", "timeouts", ""]).await;
    add_user(&root, "eve", false, ["", "other", ""]).await;
    add_user(&root, "monitor", false, ["", "", ".*"]).await;

    report(&relay, "shop", "2 rows failed").await.unwrap();
    assert_eq!(list(&eve).await, []);
    report(&eve, "shop", "").await.unwrap();
    assert_eq!(delete(&eve, None).await, Ok(()));
    assert_eq!(delete(&eve, None).await, Err(Code::NotFound));
    assert_eq!(delete(&eve, Some("relay")).await, Err(Code::PermissionDenied));

    let expected = [v1::Outbox {
        name: "shop".into(),
        user: "relay".into(),
        lag_ms: Some(7),
        failed_rows: 2,
        problem: "2 rows failed".into(),
        absent_since_ms: None,
        warning: "2 rows failed".into(),
    }];
    for caller in [&root, &relay, &monitor] {
        assert_eq!(list(caller).await, expected);
    }
    assert_eq!(delete(&root, Some("relay")).await, Ok(()));
    assert_eq!(list(&root).await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_is_limited_in_size_but_not_in_its_characters() {
    let directory = tempfile::tempdir().unwrap();
    let (_cluster, address) = nodes_with(None, directory.path()).await;
    let root = Caller::new(address, "root");
    report(&root, &"\n".repeat(255), &"\n".repeat(1024)).await.unwrap();
    for (name, problem) in [(0, 0), (256, 0), (1, 1025)] {
        let status = report(&root, &"n".repeat(name), &"p".repeat(problem)).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument);
    }
}
