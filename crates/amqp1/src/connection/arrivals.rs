//! Turns the messages that a client sends into requests, and answers them.

use bytes::Bytes;
use dwell_amqp::Code;
use dwell_amqp::common::Operation;

use super::state::{Connection, End};
use crate::address::Address;
use crate::error::Error;
use crate::link::{Arrival, Destination, Link, Source};
use crate::message::{Sections, inbound};
use crate::requests::{Completion, LinkId, Mutation, Origin, ReplyTo, Request, Verdict};

/// The maximum size of the replies that wait for credit on one connection.
const REPLY_BYTES_MAX: usize = 512 * 1024;

impl Connection {
    /// Starts the request in a message, or rejects it.
    pub(super) fn submit(&mut self, Arrival { origin, message }: Arrival, destination: Destination) {
        if let Err(error) = message.and_then(|message| self.try_to_submit(origin, message, destination)) {
            self.completed.push(Completion::new(origin, Verdict::Rejected(error)));
        }
    }

    /// Sends the outcomes of the requests that have ended, and their replies.
    pub(super) fn answer_completed(&mut self) -> Result<(), End> {
        for Completion { origin, verdict, reply } in std::mem::take(&mut self.completed) {
            if let Some((id, reply)) = reply {
                self.push_reply(id, reply);
            }

            self.stalled_since.take_if(|_| !matches!(verdict, Verdict::Rejected(_)));
            let is_attached = self.count_answer(origin.link);
            match (verdict, origin.delivery_id) {
                (Verdict::Rejected(error), _) if error.ends_connection() => return Err(error.into()),
                (verdict, Some(delivery_id)) => {
                    if let Some(session) = self.sessions.get_mut(&origin.link.channel).filter(|_| is_attached) {
                        session.answer(delivery_id, &verdict, &mut self.output);
                    }
                }
                // The client expects no outcome, so only the end of the link can tell it that a message is lost.
                (Verdict::Rejected(error), None) if is_attached => self.failed.push((origin.link, error)),
                (Verdict::Rejected(error), None) => self.unreported = Some(error),
                (Verdict::Accepted | Verdict::Released, None) => {}
            }
        }
        Ok(())
    }

    fn push_reply(&mut self, id: LinkId, reply: Bytes) {
        let outgoing =
            self.links().filter_map(|(_, link)| if let Link::Outgoing(link) = link { Some(link) } else { None });
        let waiting_bytes: usize = outgoing.map(|link| link.reply_bytes()).sum();
        if waiting_bytes >= REPLY_BYTES_MAX {
            let reason = format!("{waiting_bytes} bytes of replies wait on this connection; grant their links credit");
            self.failed.push((id, Error::new(Code::ResourceError, reason)));
        } else if let Some(Link::Outgoing(link)) = self.link(id) {
            link.push_reply(reply);
        }
    }

    /// Returns false if the link has been detached.
    fn count_answer(&mut self, id: LinkId) -> bool {
        let Some(Link::Incoming(link)) = self.link(id) else { return false };
        link.count_answer();
        true
    }

    fn try_to_submit(&mut self, origin: Origin, message: Bytes, destination: Destination) -> Result<(), Error> {
        let sections = Sections::read(&message)?;
        let address = match destination {
            Destination::Fixed(address) => address,
            Destination::Anonymous => inbound::destination(&sections)?,
            Destination::Management(name) => {
                let reply_link = self.management_link(origin.link.channel, &name)?;
                self.requests.manage(origin, message, reply_link);
                return Ok(());
            }
        };

        let request = match Operation::of_exchange(&address.exchange) {
            Some(operation) => Request::Mutation(Box::new(Mutation {
                operation,
                queue: address.routing_key,
                headers: inbound::mutation_headers(&message, &sections)?,
                reply_to: sections.properties.reply_to.map(|address| self.reply_to(address)).transpose()?,
                reply_id: inbound::reply_id(&sections)?.to_vec(),
            })),
            None => {
                let publication = inbound::publication(&message, &sections, &address, &self.context.account.user)?;
                self.check_size(publication.message().body.len())?;
                Request::Publish(publication.client_address(self.context.client_address.as_str()), address.exchange)
            }
        };
        self.requests.push(origin, request, message.len());
        Ok(())
    }

    fn check_size(&self, bytes: usize) -> Result<(), Error> {
        let bytes_max = self.context.body_bytes_max();
        if bytes > bytes_max {
            return Err(Error::too_large(format!("a body must be at most {bytes_max} bytes (got {bytes})")));
        }
        Ok(())
    }

    /// Returns the link for the replies to a management link: the one with its name, or else any on its session.
    fn management_link(&self, channel: u16, name: &str) -> Result<LinkId, Error> {
        let links = self.sessions.get(&channel).into_iter().flat_map(|session| session.links());
        let candidates = links.filter_map(|(id, link)| match link {
            Link::Outgoing(link) if let Source::Management(its_name) = &link.source => Some((its_name == name, id)),
            _ => None,
        });

        let missing = || Error::not_allowed("attach a receiver to /management before sending a request");
        candidates.max_by_key(|(has_name, _)| *has_name).map(|(_, id)| id).ok_or_else(missing)
    }

    fn reply_to(&self, address: &str) -> Result<ReplyTo, Error> {
        let address = Address::parse(address)?;
        let is_its_link = |link: &Link| match link {
            Link::Outgoing(link) if let Source::Dynamic(queue) = &link.source => address.queue() == Some(queue),
            _ => false,
        };
        let link = self.links().find(|(_, link)| is_its_link(link));
        Ok(link.map_or(ReplyTo::Address(address), |(id, _)| ReplyTo::Link(id)))
    }
}
