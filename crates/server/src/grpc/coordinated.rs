//! Writes the responses in which a coordinator delivers messages.

use std::time::Duration;

use bytes::Bytes;
use dwell_partitions::Link;
use dwell_proto::api::MessageStream;
use futures::{StreamExt as _, stream};
use http_body::Frame;
use prost::Message;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::body::Body;

use super::codec::response_body;
use crate::broker::output::encode;
use crate::router::admit::holding;
use crate::status::unavailable;

/// The maximum number of responses that share one write.
const JOINED_RESPONSES_MAX: usize = 16;
/// The size of the pieces in which larger responses are passed on.
const PIECE_BYTES: usize = 64 * 1024;
/// The time in which a client must read another piece while its responses hold memory. Unlike a leader, a coordinator
/// cannot drop a delivery and load it again, so it ends the call.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

type Pieces = mpsc::Sender<Result<Bytes, Status>>;

/// Encodes the responses, and reports to `link` how far they have come.
pub fn body<M: Message + 'static>(responses: MessageStream<M>, link: Link) -> Body {
    let (pieces, receiver) = mpsc::channel(1);
    let progress = link.progress.clone();
    let open = link.closed.clone().drop_guard();
    tokio::spawn(async move {
        if link.closed.run_until_cancelled(write(responses, &link, &pieces)).await == Some(None) {
            link.closed.cancel();
        }
    });

    let frame_of = move |piece: Result<Bytes, Status>| piece.map(|mut data| Frame::data(progress.take(&mut data)));
    let stalled = || Err(unavailable("the client has stopped reading its deliveries"));
    let frames = ReceiverStream::new(receiver).map(frame_of).chain(stream::once(async move { stalled() }));
    response_body(holding(until_first_error(frames), open))
}

/// Sends the responses and their final status. Returns `None` if the client has gone or stalled.
async fn write<M: Message + 'static>(responses: MessageStream<M>, link: &Link, pieces: &Pieces) -> Option<()> {
    let mut joined = responses.ready_chunks(JOINED_RESPONSES_MAX);
    while let Some(results) = joined.next().await {
        let error = results.iter().find_map(|result| result.as_ref().err().cloned());
        let data = encode(&results.into_iter().map_while(Result::ok).collect::<Vec<_>>());
        for piece in data.chunks(PIECE_BYTES) {
            // A slice would keep all of the data in memory for as long as the connection has it.
            let piece = if piece.len() == data.len() { data.clone() } else { Bytes::copy_from_slice(piece) };
            send(pieces, link, Ok(piece)).await?;
        }
        if let Some(error) = error {
            return send(pieces, link, Err(error)).await;
        }
    }
    send(pieces, link, Err(Status::ok(""))).await
}

async fn send(pieces: &Pieces, link: &Link, piece: Result<Bytes, Status>) -> Option<()> {
    loop {
        match timeout(STALL_TIMEOUT, pieces.reserve()).await {
            Ok(permit) => return permit.ok().map(|permit| permit.send(piece)),
            Err(_) if link.holds_memory() => return None,
            Err(_) => {}
        }
    }
}

/// Ends a stream after its first error, which becomes the trailers.
fn until_first_error<T>(
    items: impl stream::Stream<Item = Result<T, Status>>,
) -> impl stream::Stream<Item = Result<T, Status>> {
    items.scan(false, |has_ended, item| {
        let is_open = !std::mem::replace(has_ended, item.is_err());
        std::future::ready(is_open.then_some(item))
    })
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stalls_loses_its_call_only_if_it_holds_memory() {
        for (reserved_bytes, status) in [(0, "0"), (PIECE_BYTES, "14")] {
            let link = Link::new(|_| Ok(()));
            let _memory = link.reserve(reserved_bytes).unwrap();
            let body = body(MessageStream::new(stream::iter([Ok(vec![1_u8; 4 * PIECE_BYTES])])), link.clone());

            tokio::time::sleep(2 * STALL_TIMEOUT).await;
            assert_eq!(link.closed.is_cancelled(), reserved_bytes > 0);
            assert_eq!(body.collect().await.unwrap().trailers().unwrap()["grpc-status"], status);
        }
    }
}
