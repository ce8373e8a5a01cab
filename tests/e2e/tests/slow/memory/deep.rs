//! Load tests that only `make -C tests deep` runs. They cannot be smaller, because a node refuses a much lower limit.

use super::publishers::{Role, many_publishers};
use super::{Fixture, LIMIT_BYTES, MIB, Method};

/// The environment variable that sets the number of messages for each of the 500 consumers. A value of 100 fills every
/// prefetch window, and makes the test transfer 50 GiB for each `Method`.
const MESSAGES_VARIABLE: &str = "DWELL_TEST_MESSAGES_PER_CONSUMER";

async fn five_hundred_consumers(method: Method) {
    let messages = std::env::var(MESSAGES_VARIABLE).map_or(2, |count| count.parse().unwrap());
    let fixture = Fixture::start(500, &vec![MIB; messages]).await;
    fixture.drain(&[method]).await;
    let peaks = fixture.limited.assert_within_limit();
    assert!(peaks.iter().all(|peak| peak << 20 < LIMIT_BYTES / 4 * 3), "memory reached the watermark: {peaks:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_hundred_grpc_consumers_stay_within_the_limit() {
    five_hundred_consumers(Method::Grpc).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_hundred_amqp_consumers_stay_within_the_limit() {
    five_hundred_consumers(Method::Amqp).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_grpc_publishers_stay_within_the_limit_of_a_leader() {
    many_publishers(Method::Grpc, Role::Leader).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_amqp_publishers_stay_within_the_limit_of_a_follower() {
    many_publishers(Method::Amqp, Role::Follower).await;
}
