//! Recall, reschedule, expire now.

use std::pin::Pin;
use std::task::{Context, Poll};

use dwell_proto::v1;
use futures::{Stream, StreamExt};
use tokio::time::Instant;
use tonic::{Response, Status, Streaming};

use super::inventory;
use super::selection::{NewTime, Selection, Target};
use crate::call::{Outcome, Policy};
use crate::client::Client;
use crate::connections::Channel;
use crate::error::{Error, is_transient};

/// What became of the messages that a revision named.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Revision {
    /// One for each message named, in order; by message id one for each message that the queue holds, or else for each
    /// that it remembers, the oldest first, or else one whose outcome is [`RevisionOutcome::Unknown`].
    pub revised: Vec<Revised>,
    /// There are more messages with this message id: call again, with [`Target::after`] the last of these.
    pub has_more: bool,
}

/// What became of one message that was to be revised.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Revised {
    /// Names the message; empty if none is known by the message id.
    pub handle: v1::Handle,
    /// What became of it.
    pub outcome: RevisionOutcome,
}

/// See [`Revised`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RevisionOutcome {
    /// It is recalled, rescheduled or expired now. Who recalls a message and gets this answer can rely on it: nobody
    /// will see the message.
    Done,
    /// A consumer has it, and it was left alone.
    Leased,
    /// It is gone, and the queue does not remember how.
    Gone,
    /// No message ever had this sequence; or the queue neither holds nor remembers one with this message id.
    Unknown,
    /// It was recalled before, and not by this call.
    Recalled,
    /// A consumer has acknowledged it.
    Acknowledged,
    /// It expired before, and not by this call.
    Expired,
    /// It was rejected, came back too often, or had to make room.
    Discarded,
    /// It is gone. The answer to an earlier attempt of this call was lost: that attempt may have done it, or the message
    /// was gone before. Only while a server of the cluster is too old to know which.
    DoneOrGone,
}

/// Changing plans for messages that no consumer has. A call whose answer is lost is repeated under its number, and gets the
/// first answer.
impl Client {
    /// Withdraws messages: nobody will see those whose outcome is [`RevisionOutcome::Done`]. Errors:
    /// [`Error::NotFound`] for the queue; [`Error::Timeout`]: it may be done. [`Error::Unknown`] only while a server of
    /// the cluster is too old to repeat its answer.
    pub async fn recall(&self, target: Target) -> Result<Revision, Error> {
        let message = v1::RecallRequest {
            namespace: self.core.scope.field(),
            target: Some(target.into_proto(&self.core.scope)?),
            producer: None,
        };
        let attempt = |channel, producer| {
            let request = v1::RecallRequest { producer, ..message.clone() };
            async move { inventory(channel).recall(request).await }
        };
        self.revise(attempt).await
    }

    /// Gives messages another due time. Errors: as [`Client::recall`].
    pub async fn reschedule(&self, target: Target, time: NewTime) -> Result<Revision, Error> {
        let message = v1::RescheduleRequest {
            namespace: self.core.scope.field(),
            target: Some(target.into_proto(&self.core.scope)?),
            time: Some(time.into_proto()),
            producer: None,
        };
        let attempt = |channel, producer| {
            let request = v1::RescheduleRequest { producer, ..message.clone() };
            async move { inventory(channel).reschedule(request).await }
        };
        self.revise(attempt).await
    }

    /// Lets messages expire at once. Errors: as [`Client::recall`].
    pub async fn expire_now(&self, target: Target) -> Result<Revision, Error> {
        let message = v1::ExpireNowRequest {
            namespace: self.core.scope.field(),
            target: Some(target.into_proto(&self.core.scope)?),
            producer: None,
        };
        let attempt = |channel, producer| {
            let request = v1::ExpireNowRequest { producer, ..message.clone() };
            async move { inventory(channel).expire_now(request).await }
        };
        self.revise(attempt).await
    }

    /// Makes a call under a number of its own, so that a repetition is answered as the first time.
    async fn revise<A>(&self, attempt: impl Fn(Channel, Option<v1::ProducerSequence>) -> A) -> Result<Revision, Error>
    where
        A: Future<Output = Result<Response<v1::ReviseResponse>, Status>>,
    {
        let mut producer = self.producers.take(Instant::now());
        producer.sequence += 1;
        let numbered = self.core.call(Policy::WRITE, |channel| attempt(channel, Some(producer.clone()))).await;
        match &numbered.result {
            // A member is too old for numbers. Or the number is out of step, which says the same: nothing was done now.
            Err(Error::FailedPrecondition(reason)) => {
                tracing::debug!(reason, "a revision is sent without a number");
                let mut outcome = self.core.call(Policy::WRITE, |channel| attempt(channel, None)).await;
                outcome.repeated |= numbered.repeated;
                revision(outcome)
            }
            result => {
                if result.is_ok() {
                    self.producers.give_back(producer, Instant::now());
                }
                revision(numbered)
            }
        }
    }

    /// Withdraws the messages of a queue that match, in steps: answers the progress after each. Dropping the stream
    /// ends it after the step under way. With [`Selection::count_only`] it only counts them. Errors: [`Error::NotFound`];
    /// [`Error::InvalidArgument`] if there is no condition, and the selection is not of all.
    pub async fn recall_matching(&self, selection: Selection) -> Result<Revising, Error> {
        let (selection, count_only) = selection.into_proto();
        let message = v1::RecallMatchingRequest { namespace: self.core.scope.field(), selection, count_only };
        let outcome = self.core.call(Policy::WRITE, |channel| {
            let request = message.clone();
            async move { inventory(channel).recall_matching(request).await }
        });
        outcome.await.result.map(Revising::new)
    }

    /// Gives the messages of a queue that match another due time, as [`Client::recall_matching`] withdraws them.
    pub async fn reschedule_matching(&self, selection: Selection, time: NewTime) -> Result<Revising, Error> {
        let (selection, count_only) = selection.into_proto();
        let time = Some(time.into_proto());
        let message = v1::RescheduleMatchingRequest { namespace: self.core.scope.field(), selection, time, count_only };
        let outcome = self.core.call(Policy::WRITE, |channel| {
            let request = message.clone();
            async move { inventory(channel).reschedule_matching(request).await }
        });
        outcome.await.result.map(Revising::new)
    }

    /// Lets the messages of a queue that match expire at once, as [`Client::recall_matching`] withdraws them.
    pub async fn expire_matching(&self, selection: Selection) -> Result<Revising, Error> {
        let (selection, count_only) = selection.into_proto();
        let message = v1::ExpireMatchingRequest { namespace: self.core.scope.field(), selection, count_only };
        let outcome = self.core.call(Policy::WRITE, |channel| {
            let request = message.clone();
            async move { inventory(channel).expire_matching(request).await }
        });
        outcome.await.result.map(Revising::new)
    }
}

/// The way back from a queue of dead letters.
impl Client {
    /// Moves the ready messages of a queue that match (or those of the states that the filter names) each to the queue that it
    /// died in last, or all to another one, in steps as [`Client::recall_matching`] withdraws them. They keep content, priority,
    /// group and history, and their attempts count anew. Those that cannot go stay, and are counted in
    /// [`ReviseProgress`](crate::ReviseProgress) by the reason. With [`Selection::count_only`] it only counts them. Errors: as
    /// [`Client::recall_matching`]; [`Error::NotFound`] for `to` as well; [`Error::FailedPrecondition`] while a server of the
    /// cluster is too old for it.
    pub async fn redrive_matching(&self, selection: Selection, to: Option<&str>) -> Result<Revising, Error> {
        let (selection, count_only) = selection.into_proto();
        let to_queue = to.unwrap_or_default().to_owned();
        let message =
            v1::RedriveMatchingRequest { namespace: self.core.scope.field(), selection, count_only, to_queue };
        let outcome = self.core.call(Policy::WRITE, |channel| {
            let request = message.clone();
            async move { inventory(channel).redrive_matching(request).await }
        });
        outcome.await.result.map(Revising::new)
    }
}

/// What a call came to.
fn revision(outcome: Outcome<v1::ReviseResponse>) -> Result<Revision, Error> {
    let response = outcome.result?;
    // An attempt before this answer may have done what this one finds done, unless it would have been told so.
    let is_in_doubt = outcome.repeated && !response.numbered;
    // By message id, what an earlier attempt withdrew is not found any more. A server that knows numbers always names one.
    if outcome.repeated && response.revised.is_empty() {
        let reason = "the connection broke before the answer came, and there is no such message now: it was revised, \
                      or never was";
        return Err(Error::Unknown(reason.into()));
    }
    let revised = response.revised.into_iter().map(|revised| {
        let result = match revised.outcome() {
            v1::RevisionOutcome::Done => RevisionOutcome::Done,
            v1::RevisionOutcome::Leased => RevisionOutcome::Leased,
            v1::RevisionOutcome::Gone | v1::RevisionOutcome::Recalled | v1::RevisionOutcome::Expired if is_in_doubt => {
                RevisionOutcome::DoneOrGone
            }
            v1::RevisionOutcome::Gone => RevisionOutcome::Gone,
            v1::RevisionOutcome::Recalled => RevisionOutcome::Recalled,
            v1::RevisionOutcome::Acknowledged => RevisionOutcome::Acknowledged,
            v1::RevisionOutcome::Expired => RevisionOutcome::Expired,
            v1::RevisionOutcome::Discarded => RevisionOutcome::Discarded,
            v1::RevisionOutcome::Unknown | v1::RevisionOutcome::Unspecified => RevisionOutcome::Unknown,
        };
        Revised { handle: revised.handle.unwrap_or_default(), outcome: result }
    });
    Ok(Revision { revised: revised.collect(), has_more: response.has_more })
}

/// A revision by filter under way: yields the progress so far after each step, and ends after the one that is `done`.
///
/// An error is the last thing it yields. What was done stays done; to call again does the rest.
#[derive(Debug)]
#[must_use = "dropping it ends the revision"]
pub struct Revising {
    /// None after the end.
    steps: Option<Streaming<v1::ReviseProgress>>,
}

impl Revising {
    /// Waits for the end, and answers the progress in total.
    pub async fn finish(mut self) -> Result<v1::ReviseProgress, Error> {
        let mut last = v1::ReviseProgress::default();
        while let Some(progress) = self.next().await {
            last = progress?;
        }
        Ok(last)
    }

    fn new(steps: Streaming<v1::ReviseProgress>) -> Revising {
        Revising { steps: Some(steps) }
    }
}

impl Stream for Revising {
    type Item = Result<v1::ReviseProgress, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(steps) = &mut self.steps else { return Poll::Ready(None) };
        let step = std::task::ready!(steps.poll_next_unpin(context));
        let item = match step {
            Some(Ok(progress)) => {
                if progress.done {
                    self.steps = None;
                }
                return Poll::Ready(Some(Ok(progress)));
            }
            Some(Err(status)) if is_transient(&status) => {
                Error::Unknown(format!("the revision broke off, and can be called again: {}", status.message()))
            }
            Some(Err(status)) => Error::from_status(&status),
            None => Error::Unknown("the revision broke off, and can be called again: the server ended it".into()),
        };
        self.steps = None;
        Poll::Ready(Some(Err(item)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(outcomes: &[v1::RevisionOutcome], repeated: bool) -> Result<Revision, Error> {
        let revised = |outcome: &v1::RevisionOutcome| v1::Revised { handle: None, outcome: (*outcome).into() };
        let revised = outcomes.iter().map(revised).collect();
        answered(revised, repeated, false)
    }

    fn answered(revised: Vec<v1::Revised>, repeated: bool, numbered: bool) -> Result<Revision, Error> {
        let response = v1::ReviseResponse { revised, numbered, ..Default::default() };
        revision(Outcome { result: Ok(response), repeated })
    }

    #[test]
    fn under_a_number_there_is_no_doubt_of_who_recalled_a_message() {
        let outcome = |outcome: v1::RevisionOutcome, numbered| {
            let revised = vec![v1::Revised { handle: None, outcome: outcome.into() }];
            answered(revised, true, numbered).unwrap().revised[0].outcome
        };
        use v1::RevisionOutcome::{Acknowledged, Done, Gone, Recalled};
        assert_eq!(outcome(Done, true), RevisionOutcome::Done);
        assert_eq!(outcome(Gone, true), RevisionOutcome::Gone, "so it was when the first attempt came");
        assert_eq!(outcome(Recalled, true), RevisionOutcome::Recalled, "by somebody else");
        assert_eq!(outcome(Recalled, false), RevisionOutcome::DoneOrGone);
        assert_eq!(outcome(Acknowledged, false), RevisionOutcome::Acknowledged);
    }

    #[test]
    fn a_message_that_is_gone_when_the_call_is_repeated_may_have_been_recalled_by_it() {
        let outcomes = [v1::RevisionOutcome::Done, v1::RevisionOutcome::Gone];
        let outcome = |repeated| answer(&outcomes, repeated).unwrap().revised[1].outcome;
        assert_eq!(outcome(false), RevisionOutcome::Gone);
        assert_eq!(outcome(true), RevisionOutcome::DoneOrGone);
    }

    #[test]
    fn finding_nothing_is_an_answer_only_if_it_is_the_first() {
        assert_eq!(answer(&[], false).unwrap().revised, []);
        assert!(matches!(answer(&[], true), Err(Error::Unknown(_))));
    }
}
