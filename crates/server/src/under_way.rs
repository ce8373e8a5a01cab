//! Room for what is under way between clients and this node: requests that have not come to their end, and answers that nobody
//! reads. Both may stay so for as long as their connection stands. What is done in between takes [turns](crate::processors).

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use dwell_consensus::proposer::Party;
use dwell_shares::{Share, Shares};
use futures::FutureExt;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::BodyExt;
use prometheus::{IntCounter, IntCounterVec, Opts, PullingGauge, Registry};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::asker::{Asker, on_behalf_of};
use crate::encoded::PREFIX_BYTES;
use crate::processors::Processors;
use crate::status::{crowded, unavailable};

/// What is no larger needs no share: the connections that it could come by are counted.
const SMALL_BYTES: usize = 16 * 1024;
/// An answer is handed to its connection in such pieces.
const PIECE_BYTES: usize = 64 * 1024;
/// A page of messages is smaller, unless one of them is huge.
const PAGE_BYTES: usize = 4 * 1024 * 1024;
/// Looks at what queues hold that wait for the state machine, which applies nothing meanwhile: each takes it some milliseconds.
const LOOKS_MAX: usize = 4;
/// What an open call counts for in the room for them, in bytes. It takes some 10 KiB, and one user has half of the room.
const CALL_BYTES: usize = 4 * 1024;
/// Open calls that need no login. They have room of their own, so that no number of strangers takes that of users.
const PUBLIC_CALLS_MAX: usize = 1024;

/// Room for requests and for answers, shared out between those who ask. Cheap to clone.
#[derive(Clone)]
pub struct UnderWay {
    requests: Shares<Asker>,
    answers: Shares<Asker>,
    calls: Shares<Asker>,
    public_calls: Shares<Asker>,
    looks: Shares<Party>,
    processors: Processors,
    refused: IntCounterVec,
    refused_requests: IntCounter,
    refused_answers: IntCounter,
}

impl UnderWay {
    /// Creates the limits for partly received requests and for unread responses.
    pub fn new(
        request_bytes: usize,
        response_bytes: usize,
        registry: &Registry,
    ) -> Result<UnderWay, prometheus::Error> {
        let refused = IntCounterVec::new(
            Opts::new(
                "dwell_shares_refused_total",
                "Requests that were refused because their user had as much as is left for others.",
            ),
            &["of"],
        )?;
        let refused_answers = IntCounter::new(
            "dwell_answers_refused_total",
            "Answers that were dropped because too many others of their user wait to be read.",
        )?;
        registry.register(Box::new(refused.clone()))?;
        registry.register(Box::new(refused_answers.clone()))?;
        let under_way = UnderWay {
            requests: Shares::new(request_bytes),
            answers: Shares::new(response_bytes),
            calls: Shares::new(request_bytes / CALL_BYTES),
            public_calls: Shares::new(PUBLIC_CALLS_MAX),
            looks: Shares::new(LOOKS_MAX),
            processors: Processors::new(registry)?,
            refused_requests: refused.with_label_values(&["requests"]),
            refused,
            refused_answers,
        };
        for (name, help, shares) in [
            ("dwell_request_bytes_under_way", "Bytes of requests of which a part has come.", &under_way.requests),
            ("dwell_answer_bytes_under_way", "Bytes of answers that wait to be read.", &under_way.answers),
        ] {
            let shares = shares.clone();
            registry.register(Box::new(PullingGauge::new(name, help, Box::new(move || shares.taken() as f64))?))?;
        }
        Ok(under_way)
    }

    /// Counts that somebody has no more of something that is shared out elsewhere.
    pub fn count_refusal(&self, of: &str) {
        self.refused.with_label_values(&[of]).inc();
    }

    /// A place among the calls that clients have open here, to be kept until the end of its answer.
    pub fn open_call(&self, asker: Asker, is_public: bool) -> Result<Share<Asker>, Status> {
        let calls = if is_public { &self.public_calls } else { &self.calls };
        calls.take(asker, 1).ok_or_else(|| {
            self.count_refusal("calls");
            let whole = calls.whole();
            crowded(format!(
                "a node has {whole} such calls open at a time, and of nobody more than are left for others"
            ))
        })
    }

    /// Turns at the processors.
    pub fn processors(&self) -> &Processors {
        &self.processors
    }

    /// Has a service answer a call, [on behalf of](on_behalf_of) who asks and in his turns.
    pub async fn call<B, E>(
        &self,
        asker: &Asker,
        deadline: Option<Instant>,
        call: impl Future<Output = Result<Response<B>, E>>,
    ) -> Result<Response<B>, E> {
        let party = Party::named(asker);
        self.processors
            .answer(party, deadline, on_behalf_of(party, call), |answer| answer.as_ref().is_ok_and(is_refusal))
            .await
    }

    /// The same of what goes on in a task of its own.
    pub fn work<F: Future>(&self, party: Party, work: F) -> impl Future<Output = F::Output> + use<F> {
        self.processors.in_turns(party, on_behalf_of(party, work))
    }

    /// Waits for a turn at looking at what queues hold.
    pub async fn look(&self, party: Party) -> Share<Party> {
        self.looks.wait_for(party, 1).await
    }

    /// Refuses a call for messages before any is read, if there would be no room for a page of them.
    pub fn check_room(&self, asker: Asker) -> Result<(), Status> {
        self.room(asker, PAGE_BYTES.min(self.answers.whole() / 4)).map(drop)
    }

    fn room(&self, asker: Asker, bytes: usize) -> Result<Share<Asker>, Status> {
        self.answers.take(asker, bytes).ok_or_else(|| {
            self.refused_answers.inc();
            Status::resource_exhausted(format!(
                "the answer needs room for {bytes} bytes, and too many others wait to be read: a node keeps {} for all, and for \
                 nobody more than are left",
                self.answers.whole()
            ))
        })
    }

    /// Requests as they come. Its service finds who asks among the request's extensions.
    ///
    /// Whoever has as many bytes of them under way as are left for others is refused the next ones. They cannot wait: unread, they would
    /// fill the window of their connection, and those that they wait for would never come to their end.
    pub fn receive(&self, asker: Asker, is_stream: bool, mut request: Request<Body>) -> Request<Received> {
        request.extensions_mut().insert(asker.clone());
        let (requests, refused) = (self.requests.clone(), self.refused_requests.clone());
        request.map(|body| Received {
            body,
            messages: Messages::default(),
            requests,
            refused,
            asker,
            is_stream,
            share: None,
        })
    }

    /// An answer, with the room that it takes until it is read. Those of a stream that is silent yet pass as they are.
    pub fn answer(&self, asker: Asker, response: Response<Body>) -> Response<Body> {
        let (parts, mut body) = response.into_parts();
        let Some(first) = body.frame().now_or_never() else { return Response::from_parts(parts, body) };
        let data = match first.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(data))) => data,
            Some(Ok(Err(last))) => return Response::from_parts(parts, Body::new(Answer::last(last, body))),
            Some(Err(status)) => return status.into_http(),
            None => return Response::from_parts(parts, Body::empty()),
        };
        let data = match (data.len() > SMALL_BYTES).then(|| self.room(asker, data.len())).transpose() {
            Ok(Some(share)) => dwell_flow::guarded(data, share),
            Ok(None) => data,
            Err(status) => return status.into_http(),
        };
        Response::from_parts(parts, Body::new(Answer { data, last: None, rest: body }))
    }
}

/// True if a request is malformed, forbidden or too much. Not for failures, such as the want of a leader, which nobody can ask for; nor
/// for what is not there, which is often all that a client wants to know.
fn is_refusal<B>(response: &Response<B>) -> bool {
    let code = response.headers().get(Status::GRPC_STATUS).map(|code| Code::from_bytes(code.as_bytes()));
    matches!(code, Some(Code::InvalidArgument | Code::OutOfRange | Code::PermissionDenied | Code::ResourceExhausted))
}

/// See [`UnderWay::receive`].
pub struct Received {
    body: Body,
    messages: Messages,
    requests: Shares<Asker>,
    refused: IntCounter,
    asker: Asker,
    is_stream: bool,
    /// Of the message that has begun.
    share: Option<Share<Asker>>,
}

impl Received {
    fn refuse(&self, bytes: usize) -> Status {
        self.refused.inc();
        let told = format!(
            "the request needs room for {bytes} bytes, and too many others have come in part: a node keeps {} for all, and for nobody \
             more than are left",
            self.requests.whole()
        );
        // What a stream has brought before may be stored or not, as when it breaks.
        if self.is_stream { unavailable(told) } else { crowded(told) }
    }
}

impl http_body::Body for Received {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let frame = match ready!(Pin::new(&mut this.body).poll_frame(context)) {
            Some(Ok(frame)) => frame,
            end => return Poll::Ready(end),
        };
        let begun = frame.data_ref().and_then(|data| this.messages.follow(data));
        if begun.is_some() || this.messages.missing == 0 {
            this.share = None;
        }
        // What is larger than all of it is refused by its length.
        if let Some(bytes) = begun.filter(|bytes| (SMALL_BYTES..=this.requests.whole()).contains(bytes)) {
            this.share = Some(this.requests.take(this.asker.clone(), bytes).ok_or_else(|| this.refuse(bytes))?);
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}

/// Where one message ends and the next begins.
#[derive(Default)]
struct Messages {
    prefix: [u8; PREFIX_BYTES],
    /// Of the prefix, how much has come.
    prefix_bytes: usize,
    /// Of the message, how much is still to come.
    missing: usize,
}

impl Messages {
    /// Goes on with what has come. If a message begins there and does not end there: its length.
    fn follow(&mut self, mut data: &[u8]) -> Option<usize> {
        let mut begun = None;
        while !data.is_empty() {
            if self.missing > 0 {
                let part = self.missing.min(data.len());
                self.missing -= part;
                data = &data[part..];
                continue;
            }
            let part = (PREFIX_BYTES - self.prefix_bytes).min(data.len());
            self.prefix[self.prefix_bytes..][..part].copy_from_slice(&data[..part]);
            self.prefix_bytes += part;
            data = &data[part..];
            if self.prefix_bytes == PREFIX_BYTES {
                let [_, length @ ..] = self.prefix;
                self.missing = u32::from_be_bytes(length) as usize;
                self.prefix_bytes = 0;
                begun = Some(self.missing);
            }
        }
        begun.filter(|_| self.missing > 0)
    }
}

/// An answer in pieces.
struct Answer {
    data: Bytes,
    /// What came in place of data.
    last: Option<Frame<Bytes>>,
    rest: Body,
}

impl Answer {
    fn last(last: Frame<Bytes>, rest: Body) -> Answer {
        Answer { data: Bytes::new(), last: Some(last), rest }
    }
}

impl http_body::Body for Answer {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !self.data.is_empty() {
            let piece = self.data.len().min(PIECE_BYTES);
            return Poll::Ready(Some(Ok(Frame::data(self.data.split_to(piece)))));
        }
        match self.last.take() {
            Some(last) => Poll::Ready(Some(Ok(last))),
            None => Pin::new(&mut self.rest).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.data.is_empty() && self.last.is_none() && self.rest.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::StreamBody;

    use super::*;

    fn asker(name: &str) -> Asker {
        Asker::User(name.into())
    }

    fn message(bytes: usize) -> Vec<u8> {
        [&[0][..], &u32::try_from(bytes).unwrap().to_be_bytes(), &vec![7; bytes]].concat()
    }

    fn pieces(pieces: Vec<Vec<u8>>) -> impl http_body::Body<Data = Bytes, Error = Status> + Unpin {
        StreamBody::new(futures::stream::iter(pieces.into_iter().map(|piece| Ok(Frame::data(piece.into())))))
    }

    #[test]
    fn messages_are_told_apart_however_they_are_cut() {
        let sent = [message(10), message(0), message(300)].concat();
        for cut in 1..sent.len() {
            let mut messages = Messages::default();
            let begun: Vec<usize> = sent.chunks(cut).filter_map(|piece| messages.follow(piece)).collect();
            assert!(begun.iter().all(|bytes| [10, 300].contains(bytes)), "{cut}: {begun:?}");
            assert_eq!((messages.missing, messages.prefix_bytes), (0, 0), "{cut}");
        }
        assert_eq!(Messages::default().follow(&message(300)[..100]), Some(300));
        assert_eq!(Messages::default().follow(&message(300)), None, "it is there");
    }

    #[tokio::test]
    async fn a_request_that_does_not_end_takes_its_users_room_and_nobody_elses() {
        const BYTES: usize = 60_000;
        let under_way = UnderWay::new(2 * BYTES, 2 * BYTES, &Registry::new()).unwrap();
        let begin = async |name, is_stream| {
            let request = Request::new(Body::new(pieces(vec![message(BYTES)[..100].to_vec()])));
            let mut begun = under_way.receive(asker(name), is_stream, request).into_body();
            begun.frame().await.unwrap().map(|_| begun).map_err(|status| status.code())
        };
        let first = begin("ada", false).await.unwrap();
        assert_eq!(begin("ada", false).await.err(), Some(tonic::Code::ResourceExhausted));
        assert_eq!(begin("ada", true).await.err(), Some(tonic::Code::Unavailable));
        assert!(begin("bob", false).await.is_ok());
        assert_eq!(under_way.refused_requests.get(), 2);
        drop(first);
        let whole = Request::new(Body::new(pieces(message(BYTES).chunks(10_000).map(<[u8]>::to_vec).collect())));
        let whole = under_way.receive(asker("ada"), false, whole).into_body();
        assert_eq!(whole.collect().await.unwrap().to_bytes(), message(BYTES));
        assert_eq!(under_way.requests.taken(), 0);
    }

    #[tokio::test]
    async fn who_looks_at_many_pages_waits_for_himself() {
        let under_way = UnderWay::new(1, 1, &Registry::new()).unwrap();
        let (ada, bob) = (Party::named("ada"), Party::named("bob"));
        let looks = [under_way.look(ada).await, under_way.look(ada).await];
        assert!(under_way.look(ada).now_or_never().is_none());
        assert!(under_way.look(bob).now_or_never().is_some());
        drop(looks);
        assert!(under_way.look(ada).now_or_never().is_some());
    }

    #[tokio::test]
    async fn answers_that_are_not_read_take_their_users_room_and_nobody_elses() {
        const BYTES: usize = 100_000;
        let under_way = UnderWay::new(5 * BYTES / 2, 5 * BYTES / 2, &Registry::new()).unwrap();
        let answer = |name| under_way.answer(asker(name), Response::new(Body::new(pieces(vec![vec![7; BYTES]]))));
        let unread = answer("ada");
        assert_eq!(under_way.answers.taken(), BYTES);
        assert!(under_way.check_room(asker("ada")).is_err() && under_way.check_room(asker("bob")).is_ok());
        let refused = answer("ada");
        assert_eq!(Status::from_header_map(refused.headers()).unwrap().code(), tonic::Code::ResourceExhausted);
        assert_eq!(answer("bob").into_body().collect().await.unwrap().to_bytes().len(), BYTES);
        assert_eq!(unread.into_body().collect().await.unwrap().to_bytes().len(), BYTES);
        assert_eq!(under_way.answers.taken(), 0);
    }
}
