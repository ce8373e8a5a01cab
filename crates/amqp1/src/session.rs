//! A session: its links, and the deliveries that they have not settled.

use std::collections::BTreeMap;
use std::task::Context as TaskContext;

use dwell_amqp::Code;
use dwell_amqp::common::{BODY_TIMEOUT, Unacked, UnackedDelivery};
use futures::future::join_all;
use tokio::time::Instant;

use crate::codec::descriptor::{ACCEPTED, DETACH, REJECTED, RELEASED};
use crate::codec::performative::{Begin, Disposition, Flow, State};
use crate::context::Context;
use crate::error::Error;
use crate::link::{Departure, Link, Wire};
use crate::output::Output;
use crate::requests::{LinkId, Verdict};
use crate::window::{self, Window};

/// The maximum number of links on a connection.
pub const LINKS_MAX: usize = 1024;

/// A link that has failed, and must be detached.
pub type Failed = (LinkId, Error);

/// The use of a handle.
struct Slot {
    id: LinkId,
    /// The link, or `None` if the gateway has closed it and the client has not answered yet.
    link: Option<Link>,
}

pub struct Session {
    pub window: Window,
    unacked: Unacked,
    slots: BTreeMap<u32, Slot>,
    /// The IDs of the first and the last of consecutive deliveries whose acceptance has not been written yet.
    accepted: Option<(u32, u32)>,
}

impl Session {
    /// Answers the client's `begin`.
    pub fn begin(channel: u16, begin: Begin, output: &mut Output) -> Session {
        let window = Window::begin(channel, begin, LINKS_MAX as u32 - 1, output);
        Session { window, unacked: Unacked::default(), slots: BTreeMap::new(), accepted: None }
    }

    /// Returns the number of handles in use.
    pub fn handles(&self) -> usize {
        self.slots.len()
    }

    pub fn has_handle(&self, handle: u32) -> bool {
        self.slots.contains_key(&handle)
    }

    /// Returns the number of deliveries that the client has not settled.
    pub fn unsettled(&self) -> usize {
        self.unacked.count()
    }

    /// Occupies a handle, with a link or with its refusal.
    pub fn insert(&mut self, id: LinkId, link: Option<Link>) {
        self.slots.insert(id.handle, Slot { id, link });
    }

    pub fn links(&self) -> impl Iterator<Item = (LinkId, &Link)> {
        self.slots.values().filter_map(|slot| Some((slot.id, slot.link.as_ref()?)))
    }

    /// Returns a link unless it has been detached.
    pub fn link(&mut self, id: LinkId) -> Option<&mut Link> {
        self.slots.get_mut(&id.handle).filter(|slot| slot.id == id)?.link.as_mut()
    }

    /// Returns the link that a frame names, or `None` if the gateway has detached it.
    ///
    /// # Errors
    ///
    /// Fails if the handle is not in use.
    pub fn link_with_handle(&mut self, handle: u32) -> Result<Option<&mut Link>, Error> {
        let slot = self.slots.get_mut(&handle).ok_or_else(|| unattached(handle))?;
        Ok(slot.link.as_mut().filter(|link| !link.is_detaching()))
    }

    pub fn on_flow(&mut self, flow: &Flow, output: &mut Output) -> Result<(), Error> {
        self.window.update(flow);
        let state = match flow.handle.map(|handle| self.link_with_handle(handle)).transpose()? {
            None => None,
            Some(None) => return Ok(()),
            Some(Some(Link::Incoming(link))) => {
                link.update(flow);
                Some(link.state())
            }
            Some(Some(Link::Outgoing(link))) => {
                link.update(flow);
                Some(link.state())
            }
        };

        // A drain is answered when it has ended.
        if flow.echo && !state.is_some_and(|state| state.drain) {
            self.window.write_flow(output, state);
        }
        Ok(())
    }

    /// Applies the client's outcome for the deliveries that the gateway has sent.
    pub fn on_disposition(&mut self, disposition: &Disposition<'_>, failed: &mut Vec<Failed>) -> Result<(), Error> {
        let Disposition { is_receiver, first, last, settled, state } = *disposition;
        match state {
            State::Transactional => return Err(Error::transaction()),
            State::Undecided if !settled => return Ok(()),
            // The gateway has settled the client's own deliveries already.
            _ if !is_receiver => return Ok(()),
            _ => {}
        }

        let tags = window::tags(first, last, self.unacked.last_tag());
        let mut deliveries = tags.map_or_default(|tags| self.unacked.take_where(tags, |_| true));
        while let Some(consumer) = deliveries.first().map(|held| held.consumer) {
            let of_link = deliveries.extract_if(.., |held| held.consumer == consumer).collect();
            if let Some(Slot { id, link: Some(Link::Outgoing(link)) }) =
                consumer.and_then(|handle| self.slots.get_mut(&(handle as u32)))
                && let Some(subscription) = &mut link.subscription
                && let Err(error) = subscription.conclude(of_link, state, settled)
            {
                failed.push((*id, error));
            }
        }
        Ok(())
    }

    /// Reports the outcome of a delivery from the client. [`Self::flush`] must follow.
    pub fn answer(&mut self, delivery_id: u32, verdict: &Verdict, output: &mut Output) {
        if let (Verdict::Accepted, Some((_, last))) = (verdict, &mut self.accepted)
            && delivery_id == last.wrapping_add(1)
            && delivery_id != 0
        {
            *last = delivery_id;
            return;
        }

        self.flush(output);
        let ids = (delivery_id, delivery_id);
        match verdict {
            Verdict::Accepted => self.accepted = Some(ids),
            Verdict::Released => {
                self.window.write_disposition(output, true, ids, |it| _ = it.descriptor(RELEASED).list(|_| {}));
            }
            Verdict::Rejected(error) => self.window.write_disposition(output, true, ids, |state| {
                state.descriptor(REJECTED).list(|fields| error.write(fields));
            }),
        }
    }

    /// Writes the acceptances that have been collected.
    pub fn flush(&mut self, output: &mut Output) {
        if let Some(ids) = self.accepted.take() {
            self.window.write_disposition(output, true, ids, |it| _ = it.descriptor(ACCEPTED).list(|_| {}));
        }
    }

    /// Gives credit to the client's senders unless publishing `is_blocked`, and to the consumers if they `may_lease`.
    pub async fn update_credit(&mut self, output: &mut Output, is_blocked: bool, may_lease: bool) {
        self.flush(output);
        let may_lease = may_lease && self.window.frames_left() > 0;
        for link in self.slots.values_mut().filter_map(|slot| slot.link.as_mut()) {
            match link {
                Link::Outgoing(link) => link.update_credit(may_lease).await,
                Link::Incoming(link) => {
                    if link.renew_credit(is_blocked) {
                        self.window.write_flow(output, Some(link.state()));
                    }
                }
            }
        }
    }

    /// Drives the outgoing links. Returns whether anything changed.
    pub fn poll(
        &mut self,
        task: &mut TaskContext<'_>,
        (context, output): (&Context, &mut Output),
        may_send: bool,
        failed: &mut Vec<Failed>,
    ) -> bool {
        let mut wire = Wire { context, output, window: &mut self.window, unacked: &mut self.unacked };
        let mut is_changed = false;
        for slot in self.slots.values_mut() {
            let Some(Link::Outgoing(link)) = &mut slot.link else { continue };
            is_changed |= link.poll(task, &mut wire, may_send).unwrap_or_else(|error| {
                failed.push((slot.id, error));
                true
            });
        }
        is_changed
    }

    /// Returns true if [`Self::check_timeouts`] may find one in the future.
    pub fn has_timeouts(&self) -> bool {
        self.unacked.has_deadlines() || self.links().any(|(_, link)| link.deadline().is_some())
    }

    /// Restarts the timeouts for incomplete messages, after the gateway has not been reading.
    pub fn restart_timeouts(&mut self) {
        for slot in self.slots.values_mut() {
            if let Some(Link::Incoming(link)) = &mut slot.link {
                link.restart_timeout();
            }
        }
    }

    /// Finds the links whose client has taken too long to settle a delivery, to finish sending one, or to detach.
    pub fn check_timeouts(&self, failed: &mut Vec<Failed>) {
        if let Some(held) = self.unacked.overdue()
            && let Some(slot) = held.consumer.and_then(|handle| self.slots.get(&(handle as u32)))
        {
            let timeout = held.source.timeout.unwrap_or_default();
            let reason = format!("a delivery was not settled within {timeout:?}; settle sooner, or raise the timeout");
            failed.push((slot.id, Error::new(Code::PreconditionFailed, reason)));
        }

        for (id, link) in self.links().filter(|(_, link)| is_past(link.deadline())) {
            let reason = match link {
                Link::Incoming(_) => format!("timed out after {BODY_TIMEOUT:?} waiting for the rest of a message"),
                Link::Outgoing(_) => "timed out waiting for the answer to a detach".to_owned(),
            };
            failed.push((id, Error::new(Code::ResourceError, reason)));
        }
    }

    /// Answers the client's `detach`, once the link's messages are back in their queue.
    pub async fn on_detach(
        &mut self,
        (handle, closed): (u32, bool),
        context: &Context,
        output: &mut Output,
    ) -> Result<(), Error> {
        let slot = self.slots.remove(&handle).ok_or_else(|| unattached(handle))?;
        let Some(mut link) = slot.link else { return Ok(()) };
        if let Link::Outgoing(link) = &mut link
            && let Some(subscription) = &mut link.subscription
        {
            for confirmation in subscription.last_confirmations().await {
                confirmation.write(&self.window, output);
            }
        }

        let is_answer = link.is_detaching();
        self.close_link(handle, link, context).await;
        if !is_answer {
            output.write(self.window.channel, DETACH, |fields| _ = fields.uint(handle).boolean(closed));
        }
        Ok(())
    }

    /// Ends a link that has failed. Returns false if it was detached already.
    pub async fn end_failed(&mut self, id: LinkId, context: &Context, unsettled: usize) -> bool {
        let Some(slot) = self.slots.get_mut(&id.handle).filter(|slot| slot.id == id) else { return false };
        let was_attached = slot.link.as_ref().is_some_and(|link| !link.is_detaching());

        if was_attached && let Some(Link::Outgoing(link)) = &mut slot.link {
            let is_overdue = |held: &UnackedDelivery| held.consumer == Some(id.handle.into()) && is_past(held.deadline);
            link.start_detaching(self.unacked.take_where(.., is_overdue), unsettled);
        } else if let Some(link) = slot.link.take_if(|link| was_attached || is_past(link.deadline())) {
            self.close_link(id.handle, link, context).await;
        }
        was_attached
    }

    /// Closes all links.
    pub async fn close(mut self, context: &Context, departure: Departure) {
        let links = self.slots.into_iter().filter_map(|(handle, slot)| Some((handle, slot.link?)));
        let closing = links.map(|(handle, link)| {
            link.close(context, self.unacked.take_where(.., |held| held.consumer == Some(handle.into())), departure)
        });
        join_all(closing).await;
    }

    async fn close_link(&mut self, handle: u32, link: Link, context: &Context) {
        let unsettled = self.unacked.take_where(.., |held| held.consumer == Some(handle.into()));
        link.close(context, unsettled, Departure::Orderly).await;
    }
}

fn is_past(deadline: Option<Instant>) -> bool {
    deadline.is_some_and(|at| at <= Instant::now())
}

fn unattached(handle: u32) -> Error {
    Error::not_allowed(format!("handle {handle} is not attached")).with_condition("amqp:session:unattached-handle")
}
